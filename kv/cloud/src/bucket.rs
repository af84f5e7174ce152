//! A bucket of a cloud as the store of an archive.
//!
//! A slow link must not fail a call. So a read ends only after a silence, and the limit of a write
//! follows the time that the last one has taken.

use crate::connect::{Client, EXPECTED};
use crate::errors;
use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;
use kv_admin::archive::{Entry, MAX_OBJECT, Store};
use kv_admin::backup::BackupError;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::Boxed;
use world::clock::{Instant, now, timeout};
use world::sync::lock;

/// A call that has brought nothing for this time has hung.
const SILENCE: Duration = Duration::from_secs(10);
/// An object of up to so many bytes is sent within that time on any link.
const SHORT: usize = 64 << 10;
/// The longest time for sending a longer one.
const LONGEST_PUT: Duration = Duration::from_secs(1200);
/// A later page of a list is asked for again so many times.
const PAGE_TRIES: u32 = 8;
/// After a failure the client is made anew, with renewed files, but at most this often.
const RENEWAL: Duration = Duration::from_secs(10);

/// The objects under a prefix.
pub struct Bucket {
    url: String,
    /// The scheme of that, and the name of the bucket.
    names: (String, String),
    prefix: Path,
    /// With the time at which it was made.
    client: Mutex<(Arc<Client>, Instant)>,
    /// The time for sending an object that is not [`SHORT`].
    put_limit: Mutex<Duration>,
}

impl Bucket {
    /// Sends nothing yet.
    pub fn open(url: &str) -> Result<Bucket, String> {
        let (scheme, rest) = url.split_once("://").ok_or(EXPECTED)?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        // The URL is not shown: it may have a password.
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        if bucket.is_empty() || rest.contains('?') || !bucket.chars().all(is_name) {
            return Err(format!(
                "{EXPECTED}; an endpoint and credentials go into variables"
            ));
        }
        Ok(Bucket {
            url: url.trim_end_matches('/').to_owned(),
            names: (scheme.to_owned(), bucket.to_owned()),
            prefix: Path::parse(prefix).map_err(|error| format!("{url}: {error}"))?,
            client: Mutex::new((Client::new(scheme, bucket)?.into(), now())),
            put_limit: Mutex::new(2 * SILENCE),
        })
    }

    fn client(&self) -> Arc<Client> {
        lock(&self.client).0.clone()
    }

    fn path(&self, name: &str) -> Path {
        let own = name.split('/').map(Into::into);
        self.prefix.parts().chain(own).collect()
    }

    fn failed(&self, error: &Error) -> BackupError {
        let mut client = lock(&self.client);
        if client.1.elapsed() >= RENEWAL
            && let Ok(new) = Client::new(&self.names.0, &self.names.1)
        {
            *client = (new.into(), now());
        }
        errors::of(&self.url, error)
    }

    /// Awaits one step of a call for the object or folder `name`.
    async fn within<T>(
        &self,
        name: &str,
        limit: Duration,
        step: impl Future<Output = T>,
    ) -> Result<T, BackupError> {
        timeout(limit, step).await.map_err(|_| {
            let (url, seconds) = (&self.url, limit.as_secs());
            BackupError::Unavailable(format!("{url}/{name}: no answer within {seconds} s"))
        })
    }
}

impl Store for Bucket {
    fn url(&self) -> String {
        self.url.clone()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Boxed<'a, Result<bool, BackupError>> {
        Box::pin(async move {
            let (client, path, began) = (self.client(), self.path(name), now());
            let is_long = bytes.len() > SHORT;
            let limit = if is_long {
                *lock(&self.put_limit)
            } else {
                SILENCE
            };
            let put = (client.objects).put_opts(&path, bytes.into(), PutMode::Create.into());
            let put = self.within(name, limit, put).await;
            if is_long && !matches!(put, Ok(Err(_))) {
                let next = (3 * began.elapsed()).max(limit * 3 / 4);
                *lock(&self.put_limit) = next.clamp(2 * SILENCE, LONGEST_PUT);
            }
            match put? {
                Ok(_) => Ok(true),
                // S3 says the same while another call for this name is under way, which may fail.
                Err(Error::AlreadyExists { .. }) => {
                    let found = self.within(name, SILENCE, client.objects.head(&path));
                    let passing = |error| BackupError::Unavailable(self.failed(&error).to_string());
                    found.await?.map(|_| false).map_err(passing)
                }
                Err(error) => Err(self.failed(&error)),
            }
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<Option<Bytes>, BackupError>> {
        Box::pin(async move {
            let (client, path) = (self.client(), self.path(name));
            let found = match self
                .within(name, SILENCE, client.objects.get(&path))
                .await?
            {
                Ok(found) if found.meta.size > MAX_OBJECT as u64 => {
                    return Err(BackupError::Damaged {
                        path: format!("{}/{name}", self.url).into(),
                        reason: format!("it has more than {MAX_OBJECT} bytes"),
                    });
                }
                Ok(found) => found,
                Err(Error::NotFound { .. }) => return Ok(None),
                Err(error) => return Err(self.failed(&error)),
            };
            let mut bytes = BytesMut::with_capacity(found.meta.size as usize);
            let mut pieces = found.into_stream();
            loop {
                let piece = self.within(name, SILENCE, pieces.try_next()).await?;
                match piece.map_err(|error| self.failed(&error))? {
                    Some(piece) => bytes.extend_from_slice(&piece),
                    None => return Ok(Some(bytes.freeze())),
                }
            }
        })
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        after: &'a str,
    ) -> Boxed<'a, Result<Vec<Entry>, BackupError>> {
        Box::pin(async move {
            let (client, place, mut names) = (self.client(), self.path(folder), Vec::new());
            let mut offset = (!after.is_empty()).then(|| self.path(&format!("{folder}/{after}")));
            // A long list has many pages. After one has failed, it goes on behind the last name.
            let begin = |offset: &Option<Path>| match offset {
                None => client.objects.list(Some(&place)),
                Some(offset) => client.objects.list_with_offset(Some(&place), offset),
            };
            let (mut found, mut failures) = (begin(&offset), 0);
            loop {
                let next = self.within(folder, 2 * SILENCE, found.try_next()).await;
                match next.and_then(|next| next.map_err(|error| self.failed(&error))) {
                    Ok(None) => return Ok(names),
                    Ok(Some(object)) => {
                        let name = object.location.as_ref().get(place.as_ref().len() + 1..);
                        let (name, bytes) = (name.unwrap_or("").to_owned(), object.size);
                        names.push(Entry { name, bytes });
                        (offset, failures) = (Some(object.location), 0);
                    }
                    Err(BackupError::Unavailable(_))
                        if !names.is_empty() && failures < PAGE_TRIES =>
                    {
                        (found, failures) = (begin(&offset), failures + 1);
                    }
                    Err(error) => return Err(error),
                }
            }
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<(), BackupError>> {
        Box::pin(async move {
            let (client, path) = (self.client(), self.path(name));
            match self.within(name, SILENCE, client.delete(&path)).await? {
                Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.failed(&error)),
            }
        })
    }
}
