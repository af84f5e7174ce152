//! A store of objects in memory, which is slow and fails as a real one may.

use super::faults::between;
use bytes::Bytes;
use kv_admin::archive::{Entry, Store};
use kv_admin::backup::BackupError;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::Boxed;
use world::random::random_u64;
use world::sync::lock;

/// One way to some objects. A clone leads to the same ones.
#[derive(Clone, Default)]
pub struct Bucket {
    /// By their names.
    pub objects: Arc<Mutex<BTreeMap<String, Bytes>>>,
    /// The names of the objects that were deleted, each with the time of that, microseconds.
    pub deleted: Arc<Mutex<Vec<(String, u64)>>>,
    /// How this way behaves, and its clones.
    pub faults: Arc<Mutex<Faults>>,
}

/// What goes wrong.
#[derive(Default)]
pub struct Faults {
    /// Calls that fail. Of those that add an object, a third takes effect at once, and a third
    /// later. At 100 the store is down, and none does.
    pub percent: u64,
    /// Calls that add an object whose name begins with this do not return, while it is set.
    pub stalls: Option<&'static str>,
    /// It ignores that an object is only to be created.
    pub overwrites: bool,
    /// Calls that add an object fail, also if its name is taken, as if it were full, or its
    /// credentials were for reading.
    pub adds_nothing: bool,
    /// The same for the names that begin with this.
    pub refuses: Option<&'static str>,
    /// Objects whose names begin with this are stored with a wrong bit.
    pub spoils: Option<&'static str>,
    /// Reads fail for the objects whose names begin with this.
    pub unreadable: Option<String>,
    /// It accepts no credentials.
    pub denies: bool,
    /// It deletes no object.
    pub deletes_nothing: bool,
    /// Each call takes so much longer.
    pub delay: Duration,
    late: Vec<(String, Bytes)>,
}

/// An object of the same length whose last bit is wrong.
pub fn flipped(object: &[u8]) -> Bytes {
    let mut changed = object.to_vec();
    changed[object.len() - 1] ^= 1;
    changed.into()
}

impl Bucket {
    /// Another way to the same objects, without faults.
    pub fn sound(&self) -> Bucket {
        Bucket {
            objects: self.objects.clone(),
            deleted: self.deleted.clone(),
            faults: Arc::default(),
        }
    }

    /// The names in a folder.
    pub fn names(&self, folder: &str) -> Vec<String> {
        let mut names = Vec::from_iter(lock(&self.objects).keys().cloned());
        names.retain(|name| name.starts_with(folder));
        names
    }

    /// Takes the time of a call, and may fail it.
    async fn call(&self) -> Result<(), BackupError> {
        let delay = lock(&self.faults).delay;
        sleep(between(1, 8) + delay).await;
        let mut faults = lock(&self.faults);
        if let Some((name, bytes)) = faults.late.pop_if(|_| random_u64().is_multiple_of(8)) {
            lock(&self.objects).entry(name).or_insert(bytes);
        }
        match random_u64() % 100 < faults.percent {
            _ if faults.denies => Err(BackupError::Denied("the token has expired".to_owned())),
            true => Err(BackupError::Unavailable("the store has failed".to_owned())),
            false => Ok(()),
        }
    }
}

impl Store for Bucket {
    fn url(&self) -> String {
        "bucket".to_owned()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Boxed<'a, Result<bool, BackupError>> {
        Box::pin(async move {
            while lock(&self.faults)
                .stalls
                .is_some_and(|stalls| name.starts_with(stalls))
            {
                sleep(between(50, 100)).await;
            }
            let called = self.call().await;
            let (mut faults, mut objects) = (lock(&self.faults), lock(&self.objects));
            let is_new = faults.overwrites || !objects.contains_key(name);
            let is_among = |start: Option<&str>| start.is_some_and(|start| name.starts_with(start));
            if faults.adds_nothing || is_among(faults.refuses) {
                return Err(BackupError::Unavailable("the store is full".to_owned()));
            }
            let bytes = match is_among(faults.spoils) {
                true => flipped(&bytes),
                false => bytes,
            };
            match (&called, random_u64() % 3) {
                (Err(_), _) if faults.percent == 100 || faults.denies => {}
                (Ok(()), _) | (_, 0) if is_new => drop(objects.insert(name.to_owned(), bytes)),
                (Err(_), 1) => faults.late.push((name.to_owned(), bytes)),
                _ => {}
            }
            called.map(|()| is_new)
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<Option<Bytes>, BackupError>> {
        Box::pin(async move {
            self.call().await?;
            match &lock(&self.faults).unreadable {
                Some(start) if name.starts_with(start) => {
                    Err(BackupError::Unavailable("input/output error".to_owned()))
                }
                _ => Ok(lock(&self.objects).get(name).cloned()),
            }
        })
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        after: &'a str,
    ) -> Boxed<'a, Result<Vec<Entry>, BackupError>> {
        Box::pin(async move {
            self.call().await?;
            let names = self.names(&format!("{folder}/")).into_iter().rev();
            let objects = lock(&self.objects);
            let entries = names.map(|name| Entry {
                bytes: objects[&name].len() as u64,
                name: name[folder.len() + 1..].to_owned(),
            });
            Ok(entries.filter(|entry| *entry.name > *after).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<(), BackupError>> {
        Box::pin(async move {
            self.call().await?;
            if lock(&self.faults).deletes_nothing {
                return Err(BackupError::Unavailable("deleting is denied".to_owned()));
            } else if lock(&self.objects).remove(name).is_some() {
                lock(&self.deleted).push((name.to_owned(), super::trace::now_us()));
            }
            Ok(())
        })
    }
}
