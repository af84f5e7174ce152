//! The objects of an archive: their names, and calls to the store that seal and repeat.
//!
//! ```text
//!  archive                    empty; its envelope names cluster and key
//!  cuts/NUMBER, bases/NUMBER  indexes
//!  data/NUMBER-ID-PIECE       edits
//!  readers/NUMBER-TIME-ID     leases
//! ```

use super::seal::{Seal, Unopened, cluster_of};
use super::{Data, Entry, Index, Key, MAX_OBJECT, Store};
use crate::backup::BackupError;
use crate::backup::part::COMPRESSION;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use std::path::PathBuf;
use std::time::Duration;
use world::Boxed;
use world::clock::Retry;

pub(super) const CUTS: &str = "cuts";
pub(super) const BASES: &str = "bases";
pub(super) const DATA: &str = "data";
pub(super) const READERS: &str = "readers";
/// Pause before a call to the store is repeated.
const PAUSE: Duration = Duration::from_millis(500);
/// Most short calls that are under way at a time.
const CALLS: usize = 32;
/// A store that has answered once is waited for so many times as long: a restore must finish.
pub(super) const LONGER: u32 = 30;
/// For how long a call is repeated that the work can do without.
const BRIEF: Duration = Duration::from_secs(3);

/// An archive in a store.
#[derive(Clone)]
pub struct Archive<'a> {
    store: &'a dyn Store,
    pub(super) seal: Seal,
    /// For how long a call is repeated after its first failure.
    pub(super) patience: Duration,
    /// What is wrong with its label, if a base has said whose it is.
    pub(super) label_fault: Option<String>,
    /// An object that was read. While it still can be, one that cannot counts as damaged. `None`
    /// for those who write or remove objects: they must not act on an error that may pass.
    pub(super) control: Option<String>,
}

/// The digits keep names in the order of their numbers.
pub(super) fn name(folder: &str, number: u64) -> String {
    format!("{folder}/{number:012}")
}

impl Data {
    pub(super) fn name(&self, piece: u64) -> String {
        format!("{}-{:032x}-{piece}", name(DATA, self.number), self.id)
    }

    /// Those of all its objects.
    pub(super) fn names(self) -> impl Iterator<Item = String> {
        (0..self.objects).map(move |piece| self.name(piece))
    }
}

impl<'a> Archive<'a> {
    /// That of a cluster, whether it exists or not.
    pub(super) fn of(
        store: &'a dyn Store,
        cluster: u128,
        key: Option<Key>,
        patience: Duration,
    ) -> Archive<'a> {
        let seal = Seal { cluster, key };
        Archive {
            store,
            seal,
            patience,
            label_fault: None,
            control: None,
        }
    }

    /// The same, for calls that are repeated only briefly.
    pub(super) fn briefly(&self) -> Archive<'a> {
        let patience = self.patience.min(BRIEF);
        Archive {
            patience,
            ..self.clone()
        }
    }

    /// An [open](Archive::open) one, for work that can as well be begun again.
    pub(super) fn with_first_patience(&self) -> Archive<'a> {
        Archive {
            patience: self.patience / LONGER,
            ..self.clone()
        }
    }

    /// The same, for calls that are not repeated.
    pub(super) fn once(&self) -> Archive<'a> {
        let patience = Duration::ZERO;
        Archive {
            patience,
            ..self.clone()
        }
    }

    /// One for temporary objects, with the same key.
    pub(super) fn aside(&self, store: &'a dyn Store) -> Archive<'a> {
        Archive {
            store,
            control: None,
            ..self.once()
        }
    }

    /// The id of its cluster.
    pub fn cluster(&self) -> u128 {
        self.seal.cluster
    }

    /// What people call it.
    pub(super) fn url(&self) -> String {
        self.store.url()
    }

    /// The bytes for which its store has room, if that can tell.
    pub(super) async fn free(&self) -> Option<u64> {
        self.store.free().await
    }

    /// The cluster that an object names, if the key opens it. `None`: there is no such object.
    pub(super) async fn owner_of(&self, name: &str) -> Result<Option<u128>, BackupError> {
        let Some(object) = self.patiently(|| self.store.get(name)).await? else {
            return Ok(None);
        };
        let mut own = self.clone();
        own.seal.cluster = cluster_of(&object).map_err(|why| self.unopened(name, why))?;
        own.unseal(name, &object).map(|_| Some(own.seal.cluster))
    }

    /// The time of the first attempt does not count, so a call that has hung is repeated too.
    async fn patiently<'b, T>(
        &self,
        call: impl Fn() -> Boxed<'b, Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        let mut retry = None;
        loop {
            let result = call().await;
            let retry = retry.get_or_insert_with(|| Retry::every(PAUSE).within(self.patience));
            if !result.as_ref().is_err_and(BackupError::can_pass) || !retry.again().await {
                return result;
            }
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("{}/{name}", self.url()).into()
    }

    pub(super) fn damaged(&self, name: &str, reason: impl Into<String>) -> BackupError {
        BackupError::Damaged {
            path: self.path(name),
            reason: reason.into(),
        }
    }

    /// Whether an error is the damage of one of some edits' objects.
    pub(super) fn is_damage_of(&self, error: &BackupError, data: Data) -> bool {
        let BackupError::Damaged { path, .. } = error else {
            return false;
        };
        data.names().any(|name| self.path(&name) == *path)
    }

    /// Whether retention has removed the base of this number.
    pub(super) async fn has_removed(&self, base: u64) -> Result<bool, BackupError> {
        Ok(self.numbers(BASES, 0).await?.first() > Some(&base))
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
    pub(super) async fn create(&self, name: &str, plain: &[u8]) -> Result<bool, BackupError> {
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

    /// Fetches an object. It is damaged if that fails both before and after another is fetched.
    async fn get(&self, name: &str) -> Result<Option<Bytes>, BackupError> {
        let fetched = self.patiently(|| self.store.get(name)).await;
        let (Err(_), Some(control)) = (&fetched, &self.control) else {
            return fetched;
        };
        let briefly = self.briefly();
        if briefly.patiently(|| self.store.get(control)).await.is_err() {
            return fetched;
        }
        let again = briefly.patiently(|| self.store.get(name)).await;
        again.map_err(|error| match error {
            BackupError::Damaged { .. } => error,
            _ => self.damaged(name, format!("it cannot be read: {error}")),
        })
    }

    /// The content of an object, and its length in the store.
    pub(super) async fn read(&self, name: &str) -> Result<(Bytes, u64), BackupError> {
        let object = self.get(name).await?;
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

    /// The index of a cut, or else that of its base, which has the same times.
    pub(super) async fn cut(&self, number: u64) -> Result<Index, BackupError> {
        match self.index(CUTS, number).await {
            Err(error @ BackupError::Damaged { .. }) => {
                BackupError::unless_damaged(self.index(BASES, number).await)?.ok_or(error)
            }
            read => read,
        }
    }

    /// The index of a base, or else that of its cut, if that has every shard whole.
    pub(super) async fn base(&self, number: u64) -> Result<Index, BackupError> {
        match self.index(BASES, number).await {
            Err(error @ BackupError::Damaged { .. }) => self.whole_cut(number).await?.ok_or(error),
            read => read,
        }
    }

    /// The index of a cut that can be read and needs no other.
    pub(super) async fn whole_cut(&self, number: u64) -> Result<Option<Index>, BackupError> {
        Ok(BackupError::unless_damaged(self.index(CUTS, number).await)?.filter(Index::is_whole))
    }

    /// The numbers of the bases, and those of the cuts from the first base on. A first cut that is
    /// whole counts as a base, also if the index of that is lost.
    pub(super) async fn bases_and_cuts(&self) -> Result<(Vec<u64>, Vec<u64>), BackupError> {
        let (mut bases, mut cuts) = (self.numbers(BASES, 0).await?, self.numbers(CUTS, 0).await?);
        let oldest = bases.first().copied().unwrap_or(u64::MAX);
        match cuts.first().copied().filter(|first| *first < oldest) {
            Some(first) if self.whole_cut(first).await?.is_some() => bases.insert(0, first),
            _ => cuts.retain(|number| *number >= oldest),
        }
        Ok((bases, cuts))
    }

    /// Whether all objects of some edits can be read.
    pub(super) async fn is_intact(&self, data: Data) -> Result<bool, BackupError> {
        for name in data.names() {
            if BackupError::unless_damaged(self.read(&name).await)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The indexes with these numbers, in their order.
    pub(super) fn indexes<'b>(
        &'b self,
        folder: &'b str,
        numbers: Vec<u64>,
    ) -> impl Stream<Item = Result<Index, BackupError>> + Send + Unpin + 'b {
        let read = move |number| -> Boxed<'b, _> {
            match folder {
                BASES => Box::pin(self.base(number)),
                _ => Box::pin(self.index(folder, number)),
            }
        };
        stream::iter(numbers).map(read).buffered(CALLS)
    }

    /// Adds an index. False: that of another cut has its number.
    pub(super) async fn add_index(&self, folder: &str, index: &Index) -> Result<bool, BackupError> {
        let (name, json) = (name(folder, index.number), serde_json::to_vec(index));
        if self.create(&name, &json.expect("plain data")).await? {
            return Ok(true);
        }
        let is_own = self.index(folder, index.number).await?.manifest.id == index.manifest.id;
        if is_own {
            world::mark!("archive: an index that is refused is the archiver's own");
        }
        Ok(is_own)
    }

    /// The objects in a folder from a number on, each with its number and its length, in order.
    pub(super) async fn entries(
        &self,
        folder: &str,
        first: u64,
    ) -> Result<Vec<(u64, String, u64)>, BackupError> {
        let after = format!("{:012}", first.saturating_sub(1));
        let after = if first == 0 { "" } else { &after };
        let names = self.patiently(|| self.store.list(folder, after)).await?;
        // What people or their tools put there is left alone.
        let own = |Entry { name: found, bytes }| {
            let (number, rest) = found.split_at_checked(12)?;
            let number = number.parse().ok().filter(|number| *number >= first)?;
            let is_own = match folder {
                DATA | READERS => rest.starts_with('-') && !rest.contains(['.', '/', ' ']),
                _ => rest.is_empty(),
            };
            is_own.then(|| (number, format!("{folder}/{found}"), bytes))
        };
        let mut names = Vec::from_iter(names.into_iter().filter_map(own));
        names.sort();
        Ok(names)
    }

    /// Those objects without their lengths.
    pub(super) async fn names(
        &self,
        folder: &str,
        first: u64,
    ) -> Result<Vec<(u64, String)>, BackupError> {
        let entries = self.entries(folder, first).await?.into_iter();
        Ok(entries.map(|(number, name, _)| (number, name)).collect())
    }

    /// Their numbers.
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
        self.delete(data.names().collect()).await
    }
}
