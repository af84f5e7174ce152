//! Computes the index entries of due documents, whose stored entries are missing or out of date. An
//! *entry* here is never one of the log: it has all that a search needs to match, score and sort
//! one document.
//!
//! The [indexer](super::indexer), a task of the leader, gets them from [`Entries::make`] and stores
//! them through the Raft log. Until then, every search gets them from [`Entries::fill_in`]. An LRU
//! cache lets them all share the work. Heavy computations run on another thread, so that they do
//! not stall the server.

use bytes::Bytes;
use kv_machine::index_query::DocumentState;
use kv_search::{Definition, Document, IndexId};
use lru::LruCache;
use rustc_hash::FxBuildHasher;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use world::sync::{aside, lock};

/// Work on more bytes of documents than this is *heavy*, and is done on another thread. This is
/// unrelated to the work budget of transactions.
pub(super) const LIGHT: usize = 32 << 10;
/// The bytes that a cached entry counts besides its own and those of its key.
const OVERHEAD: usize = 160;

/// An encoded entry, or the reason why the document cannot be indexed.
pub(super) type EntryResult = Result<Bytes, String>;

/// A document that needs an entry.
pub(super) struct Source {
    /// The id is the hash of the definition, so a changed definition finds no old entry.
    pub(super) index: (IndexId, Arc<Definition>),
    pub(super) key: Bytes,
    /// The version of the key, under which the entry is cached. It rises with every change, even
    /// across a deletion. It is `None` if the hash has fields with a TTL. The version then does not
    /// determine the content, and the entry is not cached.
    pub(super) version: Option<u64>,
    pub(super) document: Document,
}

struct Cache {
    /// For an index and a key: the key's version, and the entry of that version.
    entries: LruCache<(IndexId, Bytes), (u64, EntryResult), FxBuildHasher>,
    bytes: usize,
}

/// Computes entries for one server, and caches the most recently used ones.
pub(super) struct Entries {
    cache: Mutex<Cache>,
    /// The most bytes in the cache.
    limit: usize,
    /// Allows one heavy computation at a time, because parsed JSON takes many times its bytes.
    heavy: Arc<Semaphore>,
}

/// The bytes that an entry counts in the cache. The text of an error is not counted.
fn size(key: &Bytes, entry: &EntryResult) -> usize {
    OVERHEAD + key.len() + entry.as_ref().map_or(0, Bytes::len)
}

impl Entries {
    /// Creates an empty cache of at most `limit` bytes.
    pub(super) fn new(limit: usize) -> Entries {
        let entries = LruCache::unbounded_with_hasher(FxBuildHasher);
        Entries {
            cache: Mutex::new(Cache { entries, bytes: 0 }),
            limit,
            heavy: Semaphore::new(1).into(),
        }
    }

    /// Executes `work`, on another thread if it `is_heavy`.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        is_heavy: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if !is_heavy {
            return work();
        }
        let turn = self.heavy.clone().acquire_owned().await;
        // `aside` runs the work on the blocking pool. The permit, `turn`, moves to that thread and
        // is dropped after the work, because that goes on even if this future is dropped.
        aside(move || (work(), drop(turn)).0).await
    }

    /// Returns the cached entry of a document, if it is of the same version.
    fn cached(&self, source: &Source) -> Option<EntryResult> {
        let mut cache = lock(&self.cache);
        let (version, entry) = cache.entries.get(&(source.index.0, source.key.clone()))?;
        (Some(*version) == source.version).then(|| entry.clone())
    }

    /// Caches an entry, and evicts the least recently used ones beyond the limit.
    fn add_to_cache(&self, source: &Source, entry: &EntryResult) {
        let (Some(version), Cache { entries, bytes }) = (source.version, &mut *lock(&self.cache))
        else {
            return;
        };
        let name = (source.index.0, Bytes::copy_from_slice(&source.key));
        *bytes += size(&name.1, entry);
        // `push` returns the key's earlier entry, if any. The loop subtracts that first, and then
        // evicts while the cache is over its limit.
        let mut evicted = entries.push(name, (version, entry.clone()));
        while let Some(((_, key), (_, entry))) = evicted
            .take()
            .or_else(|| (*bytes > self.limit).then(|| entries.pop_lru())?)
        {
            *bytes -= size(&key, &entry);
        }
    }

    /// Returns the entries of these documents in the same order, from the cache where possible.
    pub(super) async fn make(&self, sources: Vec<Source>) -> Vec<EntryResult> {
        let mut entries = Vec::from_iter(sources.iter().map(|source| self.cached(source)));
        let missing = sources
            .into_iter()
            .enumerate()
            .filter(|(at, _)| entries[*at].is_none());
        let missing = Vec::from_iter(missing);
        let bytes: usize = missing
            .iter()
            .map(|(_, source)| source.document.size())
            .sum();
        let make =
            |(at, source): (usize, Source)| (at, source.index.1.entry(&source.document), source);
        let work = move || Vec::from_iter(missing.into_iter().map(make));
        for (at, entry, source) in self.compute(bytes > LIGHT, work).await {
            self.add_to_cache(&source, &entry);
            entries[at] = Some(entry);
        }
        entries.into_iter().flatten().collect()
    }

    /// Fills in the entry of each document that has only its content. A document that cannot be
    /// indexed gets an empty entry, which matches nothing. Keys that are no documents of the index,
    /// or were not read, stay as they are.
    pub(super) async fn fill_in(
        &self,
        index: (IndexId, Arc<Definition>),
        mut states: Vec<(Bytes, DocumentState)>,
    ) -> Vec<(Bytes, DocumentState)> {
        let (mut places, mut sources) = (Vec::new(), Vec::new());
        for (key, state) in &mut states {
            if let DocumentState::Document(stored) = state
                && let (None, Some(document)) = (&stored.entry, &stored.content)
            {
                sources.push(Source {
                    index: index.clone(),
                    key: key.clone(),
                    // `until` is when the first field of the hash expires, if any has a TTL.
                    version: stored.until.is_none().then_some(stored.version),
                    document: document.clone(),
                });
                places.push(&mut stored.entry);
            }
        }
        for (place, entry) in places.into_iter().zip(self.make(sources).await) {
            *place = Some(entry.unwrap_or_default());
        }
        states
    }
}
