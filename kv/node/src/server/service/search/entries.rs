//! Makes the entries of due documents. The indexer and all searches share that work.

use bytes::Bytes;
use kv_machine::index_query::DocumentState;
use kv_search::{Definition, Document, IndexId};
use lru::LruCache;
use rustc_hash::FxBuildHasher;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use world::sync::{aside, lock};

/// Work on more bytes of documents is done on another thread.
pub(super) const LIGHT: usize = 32 << 10;
/// What an entry counts besides its bytes and those of its key.
const OVERHEAD: usize = 160;

/// An entry, or why there is none.
pub(super) type EntryResult = Result<Bytes, String>;

/// A document that needs an entry.
pub(super) struct Source {
    pub(super) index: (IndexId, Arc<Definition>),
    pub(super) key: Bytes,
    /// That of the key. `None`: it does not tell what the document holds, because fields expire.
    pub(super) version: Option<u64>,
    pub(super) document: Document,
}

struct Cache {
    all: LruCache<(IndexId, Bytes), (u64, EntryResult), FxBuildHasher>,
    bytes: usize,
}

pub(super) struct Entries {
    cache: Mutex<Cache>,
    limit: usize,
    /// One computation is heavy at a time: parsed JSON takes many times its bytes.
    heavy: Arc<Semaphore>,
}

fn size(key: &Bytes, made: &EntryResult) -> usize {
    OVERHEAD + key.len() + made.as_ref().map_or(0, Bytes::len)
}

impl Entries {
    /// It keeps so many bytes of the latest ones.
    pub(super) fn new(limit: usize) -> Entries {
        let all = LruCache::unbounded_with_hasher(FxBuildHasher);
        Entries {
            cache: Mutex::new(Cache { all, bytes: 0 }),
            limit,
            heavy: Semaphore::new(1).into(),
        }
    }

    /// Computes something, on another thread if it `is_heavy`.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        is_heavy: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if !is_heavy {
            return work();
        }
        let turn = self.heavy.clone().acquire_owned().await;
        aside(move || (work(), drop(turn)).0).await
    }

    fn known(&self, source: &Source) -> Option<EntryResult> {
        let mut cache = lock(&self.cache);
        let (version, made) = cache.all.get(&(source.index.0, source.key.clone()))?;
        (Some(*version) == source.version).then(|| made.clone())
    }

    fn keep(&self, source: &Source, made: &EntryResult) {
        let (Some(version), Cache { all, bytes }) = (source.version, &mut *lock(&self.cache))
        else {
            return;
        };
        let name = (source.index.0, Bytes::copy_from_slice(&source.key));
        *bytes += size(&name.1, made);
        let mut gone = all.push(name, (version, made.clone()));
        while let Some(((_, key), (_, made))) = gone
            .take()
            .or_else(|| (*bytes > self.limit).then(|| all.pop_lru())?)
        {
            *bytes -= size(&key, &made);
        }
    }

    /// Those of some documents.
    pub(super) async fn make(&self, sources: Vec<Source>) -> Vec<EntryResult> {
        let mut all = Vec::from_iter(sources.iter().map(|source| self.known(source)));
        let lacking = sources
            .into_iter()
            .enumerate()
            .filter(|(at, _)| all[*at].is_none());
        let lacking = Vec::from_iter(lacking);
        let bytes: usize = lacking.iter().map(|(_, own)| own.document.size()).sum();
        let make = |(at, own): (usize, Source)| (at, own.index.1.entry(&own.document), own);
        let work = move || Vec::from_iter(lacking.into_iter().map(make));
        for (at, made, source) in self.compute(bytes > LIGHT, work).await {
            self.keep(&source, &made);
            all[at] = Some(made);
        }
        all.into_iter().flatten().collect()
    }

    /// Gives each of these documents its entry.
    pub(super) async fn complete(
        &self,
        index: (IndexId, Arc<Definition>),
        mut all: Vec<(Bytes, DocumentState)>,
    ) -> Vec<(Bytes, DocumentState)> {
        let (mut places, mut sources) = (Vec::new(), Vec::new());
        for (key, found) in &mut all {
            if let DocumentState::Document(stock) = found
                && let (None, Some(document)) = (&stock.entry, &stock.content)
            {
                sources.push(Source {
                    index: index.clone(),
                    key: key.clone(),
                    version: stock.until.is_none().then_some(stock.version),
                    document: document.clone(),
                });
                places.push(&mut stock.entry);
            }
        }
        for (place, made) in places.into_iter().zip(self.make(sources).await) {
            *place = Some(made.unwrap_or_default());
        }
        all
    }
}
