//! The code that a server has seen lately. What it lacks is read from the [library], linearizably:
//! a pool loads through one server, and calls through another.

use super::library::{self, FUNCTIONS, Function, SCRIPTS};
use crate::redis::store::{Store, Unread};
use bytes::Bytes;
use kv_redis::{Op, Reply};
use kv_script::Code;
use lru::LruCache;
use std::sync::{Arc, Mutex};
use world::sync::lock;

const MAX_BYTES: usize = 16 << 20;

/// By their digests, with the sum of their weights.
pub(super) struct Cache(Mutex<(LruCache<String, Arc<Code>>, usize)>);

impl Default for Cache {
    fn default() -> Cache {
        Cache(Mutex::new((LruCache::unbounded(), 0)))
    }
}

fn weight(code: &Code) -> usize {
    256 + code.source.len()
}

impl Cache {
    pub(super) fn add(&self, code: Code) -> Arc<Code> {
        let ((all, bytes), code) = (&mut *lock(&self.0), Arc::new(code));
        if all.put(code.digest.clone(), code.clone()).is_none() {
            *bytes += weight(&code);
        }
        while *bytes > MAX_BYTES
            && let Some((_, oldest)) = all.pop_lru()
        {
            *bytes -= weight(&oldest);
        }
        code
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.0).0.len()
    }

    pub(super) fn clear(&self) {
        *lock(&self.0) = (LruCache::unbounded(), 0);
    }

    fn get(&self, digest: &str) -> Option<Arc<Code>> {
        lock(&self.0).0.get(digest).cloned()
    }

    pub(super) async fn script(
        &self,
        store: &Store,
        digest: &str,
    ) -> Result<Option<Arc<Code>>, Reply> {
        if let Some(known) = self.get(digest) {
            return Ok(known.name.is_none().then_some(known));
        }
        let source = field(store, SCRIPTS, digest.to_owned().into()).await?;
        source
            .map(|source| Ok(self.add(Code::script(&source)?)))
            .transpose()
    }

    /// Whether a function writes, and its library. Each call asks: it may have been replaced.
    pub(super) async fn function(
        &self,
        store: &Store,
        name: &str,
    ) -> Result<Option<(bool, Arc<Code>)>, Reply> {
        let mut last = None;
        loop {
            let stored = field(store, FUNCTIONS, library::function_field(name)).await?;
            let Some(function) = stored.as_deref().and_then(world::codec::decode::<Function>)
            else {
                return Ok(None);
            };
            if let Some(known) = self.get(&function.digest) {
                return Ok(Some((function.writes, known)));
            } else if std::mem::replace(&mut last, stored.clone()) == stored {
                return Err(store.unavailable("the library of the function is being replaced"));
            }
            if let Some(source) =
                field(store, FUNCTIONS, library::library_field(&function.library)).await?
            {
                self.add(Code::library(&source)?);
            }
        }
    }
}

async fn field(store: &Store, hash: &'static str, field: Bytes) -> Result<Option<Bytes>, Reply> {
    let Op::Read(read) = library::op("hget", hash, &[field])? else {
        unreachable!("HGET only reads");
    };
    match Box::pin(store.read(read, true, usize::MAX)).await {
        Ok(Reply::Bulk(value)) => Ok(Some(value)),
        Ok(error @ Reply::Error(_)) | Err(Unread::Error(error)) => Err(error),
        _ => Ok(None),
    }
}
