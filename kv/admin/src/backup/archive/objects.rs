//! The objects of an archive: their names, and calls to the store that seal and repeat.
//!
//! ```text
//!  archive                    empty; its envelope names cluster and key
//!  cuts/NUMBER, bases/NUMBER  indexes
//!  data/NUMBER-ID-PIECE       edits
//! ```

use super::seal::{Seal, Unopened, cluster_of};
use super::{Data, Index, Key, MAX_OBJECT, Store};
use crate::backup::BackupError;
use crate::backup::part::COMPRESSION;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use std::time::Duration;
use world::Boxed;
use world::clock::Retry;

const LABEL: &str = "archive";
pub(super) const CUTS: &str = "cuts";
pub(super) const BASES: &str = "bases";
pub(super) const DATA: &str = "data";
/// Pause before a call to the store is repeated.
const PAUSE: Duration = Duration::from_millis(500);
/// Most short calls that are under way at a time.
const CALLS: usize = 32;

/// An archive in a store.
pub struct Archive<'a> {
    store: &'a dyn Store,
    seal: Seal,
    /// For how long a call is repeated.
    patience: Duration,
}

/// The digits keep names in the order of their numbers.
pub(super) fn name(folder: &str, number: u64) -> String {
    format!("{folder}/{number:012}")
}

impl Data {
    pub(super) fn name(&self, piece: u64) -> String {
        format!("{}-{:032x}-{piece}", name(DATA, self.number), self.id)
    }
}

impl<'a> Archive<'a> {
    /// Opens the archive in a store, and checks the key. A call to the store that fails is repeated
    /// for `patience`.
    pub async fn open(
        store: &'a dyn Store,
        key: Option<Key>,
        patience: Duration,
    ) -> Result<Archive<'a>, BackupError> {
        let mut archive = Archive::of(store, (0, key), patience);
        let Some((name, object)) = archive.label().await? else {
            return Err(BackupError::Refused(format!(
                "{} has no archive: expected the place of `kvctl archive run`",
                store.url()
            )));
        };
        archive.seal.cluster = cluster_of(&object).map_err(|why| archive.unopened(&name, why))?;
        archive.unseal(&name, &object)?;
        Ok(archive)
    }

    /// That of a cluster, whether it exists or not.
    pub(super) fn of(
        store: &'a dyn Store,
        (cluster, key): (u128, Option<Key>),
        patience: Duration,
    ) -> Archive<'a> {
        let seal = Seal { cluster, key };
        Archive {
            store,
            seal,
            patience,
        }
    }

    /// One for temporary objects, with the same key.
    pub(super) fn aside(&self, store: &'a dyn Store) -> Archive<'a> {
        let Seal { cluster, key } = self.seal.clone();
        Archive::of(store, (cluster, key), self.patience)
    }

    /// The id of its cluster.
    pub fn cluster(&self) -> u128 {
        self.seal.cluster
    }

    /// An object that says whose archive it is. Any base does if the label is lost.
    async fn label(&self) -> Result<Option<(String, Bytes)>, BackupError> {
        let mut name = LABEL.to_owned();
        let mut found = self.patiently(|| self.store.get(LABEL)).await?;
        if found.is_none()
            && let Some(base) = self.numbers(BASES, 0).await?.pop()
        {
            name = self::name(BASES, base);
            found = self.patiently(|| self.store.get(&name)).await?;
        }
        Ok(found.map(|object| (name, object)))
    }

    /// Begins the archive unless it exists. Fails if it is another's, or if the store overwrites.
    pub(super) async fn claim(&self) -> Result<(), BackupError> {
        let check = async || match self.label().await? {
            Some((name, object)) => self.unseal(&name, &object).map(drop),
            None => Ok(()),
        };
        check().await?;
        if self.create(LABEL, &[]).await? && self.create(LABEL, &[]).await? {
            self.delete(vec![LABEL.to_owned()]).await?;
            return Err(BackupError::Refused(format!(
                "{} overwrites an object that is only to be created, so two archivers could fork \
                 the archive: expected a store with conditional writes",
                self.store.url()
            )));
        }
        // Another archiver may have begun at the same time.
        check().await
    }

    async fn patiently<'b, T>(
        &self,
        call: impl Fn() -> Boxed<'b, Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        let retry = Retry::every(PAUSE).within(self.patience);
        loop {
            let result = call().await;
            if !matches!(result, Err(BackupError::Unavailable(_))) || !retry.again().await {
                return result;
            }
        }
    }

    pub(super) fn damaged(&self, name: &str, reason: impl Into<String>) -> BackupError {
        BackupError::Damaged {
            path: format!("{}/{name}", self.store.url()).into(),
            reason: reason.into(),
        }
    }

    fn unopened(&self, name: &str, why: Unopened) -> BackupError {
        match why {
            Unopened::Damaged(reason) => self.damaged(name, reason),
            Unopened::Other(what) => {
                BackupError::Refused(format!("{}/{name} {what}", self.store.url()))
            }
        }
    }

    fn unseal(&self, name: &str, object: &[u8]) -> Result<Bytes, BackupError> {
        let frame = self.seal.open(name, object);
        let frame = frame.map_err(|why| self.unopened(name, why))?;
        let len = zstd::zstd_safe::get_frame_content_size(&frame)
            .ok()
            .flatten();
        let len = len.unwrap_or(0).min(MAX_OBJECT as u64) as usize;
        let plain = zstd::bulk::decompress(&frame, len);
        Ok((plain.map_err(|error| self.damaged(name, error.to_string()))?).into())
    }

    /// Adds an object. False: there is one, perhaps from a call that seemed to fail.
    async fn create(&self, name: &str, plain: &[u8]) -> Result<bool, BackupError> {
        let object = self.sealed(name, plain)?;
        self.patiently(|| self.store.create(name, object.clone()))
            .await
    }

    fn sealed(&self, name: &str, plain: &[u8]) -> Result<Bytes, BackupError> {
        let object = self
            .seal
            .close(name, &zstd::bulk::compress(plain, COMPRESSION)?);
        match object.len().max(plain.len()) <= MAX_OBJECT {
            true => Ok(object.into()),
            false => Err(BackupError::Refused(format!(
                "{name} would have more than {MAX_OBJECT} bytes"
            ))),
        }
    }

    /// Adds an object whose name nobody else uses, and returns its length.
    pub(super) async fn add(&self, name: &str, plain: &[u8]) -> Result<u64, BackupError> {
        let object = self.sealed(name, plain)?;
        self.patiently(|| self.store.create(name, object.clone()))
            .await?;
        Ok(object.len() as u64)
    }

    /// The content of an object, and its length in the store.
    pub(super) async fn read(&self, name: &str) -> Result<(Bytes, u64), BackupError> {
        let object = self.patiently(|| self.store.get(name)).await?;
        let object = object.ok_or_else(|| self.damaged(name, "it is missing"))?;
        match self.unseal(name, &object) {
            Ok(plain) => Ok((plain, object.len() as u64)),
            // Key and cluster are right, since the archive has opened.
            Err(BackupError::Refused(why)) => {
                Err(self.damaged(name, format!("it is foreign: {why}")))
            }
            Err(error) => Err(error),
        }
    }

    pub(super) async fn index(&self, folder: &str, number: u64) -> Result<Index, BackupError> {
        let name = name(folder, number);
        let index = serde_json::from_slice(&self.read(&name).await?.0);
        index.map_err(|error| self.damaged(&name, error.to_string()))
    }

    /// The indexes with these numbers, in their order.
    pub(super) fn indexes<'b>(
        &'b self,
        folder: &'b str,
        numbers: Vec<u64>,
    ) -> impl Stream<Item = Result<Index, BackupError>> + Send + Unpin + 'b {
        let read = move |number| -> Boxed<'b, _> { Box::pin(self.index(folder, number)) };
        stream::iter(numbers).map(read).buffered(CALLS)
    }

    /// Adds an index. Fails if that of another cut has its number.
    pub(super) async fn add_index(&self, folder: &str, index: &Index) -> Result<(), BackupError> {
        let (name, json) = (name(folder, index.number), serde_json::to_vec(index));
        if self.create(&name, &json.expect("plain data")).await? {
            return Ok(());
        }
        if self.index(folder, index.number).await?.manifest.id == index.manifest.id {
            world::mark!("archive: an index that is refused is the archiver's own");
            return Ok(());
        }
        Err(BackupError::Unavailable(format!(
            "another archiver has written {name}"
        )))
    }

    /// The objects in a folder from a number on, each with its number, in that order.
    pub(super) async fn names(
        &self,
        folder: &str,
        first: u64,
    ) -> Result<Vec<(u64, String)>, BackupError> {
        let after = format!("{:012}", first.saturating_sub(1));
        let after = if first == 0 { "" } else { &after };
        let names = self.patiently(|| self.store.list(folder, after)).await?;
        // What people or their tools put there is left alone.
        let own = |found: String| {
            let (number, rest) = found.split_at_checked(12)?;
            let number = number.parse().ok().filter(|number| *number >= first)?;
            let is_own = match folder {
                DATA => rest.starts_with('-') && !rest.contains(['.', '/', ' ']),
                _ => rest.is_empty(),
            };
            is_own.then(|| (number, format!("{folder}/{found}")))
        };
        let mut names = Vec::from_iter(names.into_iter().filter_map(own));
        names.sort();
        Ok(names)
    }

    /// Those numbers.
    pub(super) async fn numbers(&self, folder: &str, first: u64) -> Result<Vec<u64>, BackupError> {
        let names = self.names(folder, first).await?.into_iter();
        Ok(names.map(|(number, _)| number).collect())
    }

    pub(super) async fn delete(&self, names: Vec<String>) -> Result<(), BackupError> {
        let delete = |name: String| -> Boxed<'_, _> {
            Box::pin(async move { self.patiently(|| self.store.delete(&name)).await })
        };
        let all = stream::iter(names).map(delete).buffer_unordered(CALLS);
        all.try_collect().await
    }

    /// Removes edits that no index names.
    pub(super) async fn discard(&self, data: &Data) -> Result<(), BackupError> {
        let names = (0..data.objects).map(|piece| data.name(piece));
        self.delete(names.collect()).await
    }
}
