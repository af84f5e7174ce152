//! Keeps the [index caches](kv_search::cache) of a leader, as far as its memory allows.
//!
//! A background task loads the stored entries of each large index, and a [`Watch`] reports those
//! that are stored later. So a cache is a copy of the stored index, and like that it is out of date
//! for due keys. No result depends on a cache: without one, a search scans the stored index.

use crate::server::service::KvService;
use ctrler_client::config::GroupId;
use kv_machine::index_query::{Batch, Census, Cursor, DocumentState, IndexQuery};
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_machine::searches::{Watch, Watched};
use kv_search::cache::{Cache, Stored};
use kv_search::{Definition, Entry, IndexId};
use kv_thresholds::Threshold;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::{aside, lock};

/// The time between two checks of which indexes should have a cache.
const REVIEW: Duration = Duration::from_millis(500);
/// An index that was searched within this time takes the memory of those that were not.
const RECENT: Duration = Duration::from_secs(60);
/// The most bytes of a segment, if the memory is ample.
const SEGMENT_BYTES: usize = 16 << 20;
/// After a load, the next load of that index waits this many times as long. Each shard that moves
/// invalidates all caches.
const PAUSE: u32 = 3;

/// The cache of one index.
pub(super) struct Cached {
    watch: Arc<Watch>,
    cache: Arc<tokio::sync::Mutex<Cache>>,
    bytes: AtomicUsize,
}

/// What a leader knows about one of its indexes.
#[derive(Default)]
struct Slot {
    cached: Option<Arc<Cached>>,
    searched: Option<Instant>,
    /// No load begins before this time.
    paused_until: Option<Instant>,
    /// The bytes of a document in the last load.
    document_bytes: usize,
    /// Whether the last cache had to go for lack of memory.
    lacks_room: bool,
    /// Whether the log has said so.
    is_reported: bool,
}

/// The caches of one server.
pub(super) struct Caches {
    slots: Mutex<BTreeMap<IndexId, Slot>>,
    /// The most bytes of all caches.
    limit: usize,
}

fn stored<'a>(key: &'a [u8], state: &'a DocumentState) -> Stored<'a> {
    let document = match state {
        DocumentState::Document(document) => Some(document),
        _ => None,
    };
    Stored {
        key,
        entry: Entry(document.and_then(|of| of.entry.as_deref()).unwrap_or(&[])),
        deadline: document.and_then(|of| of.deadline),
        until: document.and_then(|of| of.until),
    }
}

impl Cached {
    /// Adds some entries that a load has read, and then all that were stored since the last call.
    /// Returns a snapshot of the cache, or `None` if its watch is lost.
    pub(super) async fn update(self: &Arc<Cached>, read: Option<Box<Batch>>) -> Option<Cache> {
        let (mut cache, this) = (self.cache.clone().lock_owned().await, self.clone());
        if self.watch.bytes()? == 0 && read.is_none() {
            return Some(cache.clone());
        }
        // The changes are taken and applied on the other thread, so a caller that is cancelled
        // loses none.
        aside(move || {
            let changes = this.watch.take(u64::MAX)?;
            let read = read.iter().flat_map(|batch| &batch.states);
            let later = changes.iter().map(|of| stored(&of.key, &of.state));
            cache.update(read.map(|(key, state)| stored(key, state)).chain(later));
            this.bytes.store(cache.size(), Relaxed);
            Some(cache.clone())
        })
        .await
    }
}

impl Slot {
    fn bytes(&self) -> usize {
        (self.cached.as_ref()).map_or(0, |cached| cached.bytes.load(Relaxed))
    }

    fn is_recent(&self) -> bool {
        self.searched.is_some_and(|at| at.elapsed() < RECENT)
    }

    /// Whether a cache should be loaded now. Warns once if a searched index has no room for one.
    fn is_wanted(
        &mut self,
        of: &Definition,
        documents: usize,
        room: usize,
        group: GroupId,
    ) -> bool {
        let needed = self.document_bytes * documents;
        // The margin keeps a cache near the limit from being loaded again and again.
        let is_fitting = !self.lacks_room || needed <= room - room / 4;
        if !is_fitting && self.is_recent() && !std::mem::replace(&mut self.is_reported, true) {
            let (needed, room) = (needed >> 20, room >> 20);
            tracing::warn!(
                group,
                prefixes = ?of.prefixes,
                "searches of an index with {documents} documents are slower than they could be: its \
                 cache needs about {needed} MiB, and {room} MiB are left for it. Raise --memory"
            );
        }
        self.cached.is_none() && is_fitting && self.paused_until.is_none_or(|end| end <= now())
    }
}

impl Caches {
    pub(super) fn new(limit: usize) -> Caches {
        let slots = Mutex::default();
        Caches { slots, limit }
    }

    /// Notes that an index is being searched, and returns its cache if it has one.
    pub(super) fn for_search(&self, id: IndexId) -> Option<Arc<Cached>> {
        let mut slots = lock(&self.slots);
        let slot = slots.get_mut(&id)?;
        slot.searched = Some(now());
        slot.cached.clone()
    }

    /// The bytes that a new cache of an index may take.
    fn room(&self, id: IndexId) -> usize {
        let slots = lock(&self.slots);
        let is_recent = slots.get(&id).is_some_and(Slot::is_recent);
        let staying = slots.values().filter(|of| !is_recent || of.is_recent());
        self.limit.saturating_sub(staying.map(Slot::bytes).sum())
    }

    /// Updates the caches whose watches are filling up. Drops those whose watches are lost, and the
    /// least recently searched ones until the others leave `free` bytes.
    async fn maintain(&self, free: usize) {
        let each = |slot: &Slot| slot.cached.clone();
        let all = Vec::from_iter(lock(&self.slots).values().filter_map(each));
        for cached in all {
            if cached.watch.bytes() > Some(Threshold::WatchedBytes.get() / 8) {
                cached.update(None).await;
            }
        }
        let mut slots = lock(&self.slots);
        let (mut slots, mut bytes) = (Vec::from_iter(slots.values_mut()), free);
        slots.sort_by_key(|slot| Reverse(slot.searched));
        for slot in slots {
            slot.cached.take_if(|cached| cached.watch.bytes().is_none());
            match bytes + slot.bytes() {
                sum if sum <= self.limit || slot.cached.is_none() => bytes = sum,
                _ => (slot.cached, slot.lacks_room) = (None, true),
            }
        }
    }

    /// Loads the caches that are missing and likely to fit.
    async fn review(&self, service: &KvService, census: Census) {
        lock(&self.slots).retain(|id, _| census.sums.contains_key(id));
        for (id, definition) in census.definitions {
            let (documents, room) = (census.sums[&id].documents as usize, self.room(id));
            let is_wanted =
                |slot: &mut Slot| slot.is_wanted(&definition, documents, room, service.group);
            if documents < Threshold::CachedDocuments.get()
                || !is_wanted(lock(&self.slots).entry(id).or_default())
            {
                continue;
            }
            let began = now();
            let loaded = self.load(service, id, definition).await;
            let mut slots = lock(&self.slots);
            let slot = slots.entry(id).or_default();
            slot.paused_until = Some(now() + PAUSE * began.elapsed());
            let Some((cached, cache, is_whole)) = loaded else {
                continue;
            };
            slot.document_bytes = cache.size().div_ceil(cache.documents().max(1));
            (slot.lacks_room, slot.is_reported) = (!is_whole, false);
            if is_whole {
                world::mark!("search: a leader has loaded an index into its cache");
                slot.cached = Some(cached);
            }
        }
    }

    /// Reads the entries of an index until they end or fill the room. Returns the cache, its last
    /// snapshot, and whether it has all entries. `None`: the load was disturbed.
    async fn load(
        &self,
        service: &KvService,
        id: IndexId,
        definition: Arc<Definition>,
    ) -> Option<(Arc<Cached>, Cache, bool)> {
        let cache = Cache::new(definition, SEGMENT_BYTES.min(self.limit / 8));
        let cached = Arc::new(Cached {
            watch: service.shared.searches().watch(id, Watched::Entries),
            cache: Arc::new(cache.into()),
            bytes: AtomicUsize::new(0),
        });
        let mut cursor = Cursor::default();
        loop {
            let query = Query::Index(IndexQuery::Entries(id, cursor).into());
            let query = service.replica.is_leader().then_some(query)?;
            let mut batch: Box<Batch> = inspect(&service.replica, query).await?;
            let next = batch.next.take();
            let cache = cached.update(Some(batch)).await?;
            if cache.size() > self.room(id) {
                return Some((cached, cache, false));
            }
            self.maintain(cache.size()).await;
            match next {
                Some(next) => cursor = next,
                None => return Some((cached, cache, true)),
            }
        }
    }
}

/// Keeps the caches while this member leads.
pub(super) async fn run(service: &KvService) -> Infallible {
    let (caches, searches) = (&service.searcher.caches, service.shared.searches());
    let mut reviewed = now();
    loop {
        let _ = timeout(REVIEW, searches.next_progress()).await;
        if !service.replica.is_leader() || searches.indexes() == 0 {
            lock(&caches.slots).clear();
            continue;
        }
        caches.maintain(0).await;
        if reviewed.elapsed() >= REVIEW {
            let census = Query::Index(IndexQuery::Census.into());
            if let Some(census) = inspect(&service.replica, census).await {
                caches.review(service, census).await;
            }
            reviewed = now();
        }
    }
}
