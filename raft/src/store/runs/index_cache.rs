//! The cache of the index pages and filter pages of all runs of a store.
//!
//! Each run has a slot for each of its pages, so a hit takes no shared lock and no hash table. The
//! CLOCK algorithm evicts: the oldest page goes, unless it was used since it was last the oldest.

use crate::measure::StoreMeasures;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use world::sync::lock;

/// A page.
pub(super) trait Weighed: Send + Sync + 'static {
    /// Bytes of memory.
    fn memory(&self) -> usize;
}

pub(super) struct IndexCache {
    /// Most bytes of the pages, together with what the runs always keep in memory.
    limit: usize,
    /// The slots that have pages, oldest first, and those of runs that were dropped since.
    clock: Mutex<VecDeque<(Weak<dyn Evict>, usize)>>,
    pages: AtomicUsize,
    measures: Arc<StoreMeasures>,
}

/// The slots for the pages of one kind of one run. Dropping the value frees its pages.
pub(super) struct Slots<T: Weighed> {
    slots: Box<[Slot<T>]>,
    /// The bytes that count against the cache whether any page is there or not.
    fixed: usize,
    cache: Arc<IndexCache>,
}

struct Slot<T> {
    page: Mutex<Option<Arc<T>>>,
    is_used: AtomicBool,
}

/// [`Slots`] of any kind of page.
trait Evict: Send + Sync {
    /// Removes the page of a slot. `false`: it stays, because it was used since the last call.
    fn evict(&self, slot: usize) -> bool;
}

impl IndexCache {
    pub(super) fn new(limit: usize, measures: Arc<StoreMeasures>) -> Arc<IndexCache> {
        measures.index_limit.set(limit as u64);
        Arc::new(IndexCache {
            limit,
            clock: Mutex::default(),
            pages: AtomicUsize::new(0),
            measures,
        })
    }

    /// Empty slots for so many pages, whose owner keeps `kept` further bytes in memory.
    pub(super) fn slots<T: Weighed>(self: &Arc<Self>, pages: usize, kept: usize) -> Arc<Slots<T>> {
        let empty = |_| Slot {
            page: Mutex::new(None),
            is_used: AtomicBool::new(false),
        };
        let fixed = kept + pages * size_of::<Slot<T>>();
        self.measures.index_bytes.add(fixed as u64);
        Arc::new(Slots {
            slots: (0..pages).map(empty).collect(),
            fixed,
            cache: self.clone(),
        })
    }

    /// Whether so many more bytes would evict no page.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.measures.index_bytes.get() as usize + bytes <= self.limit
    }

    fn admit(&self, slots: Weak<dyn Evict>, slot: usize) {
        let mut clock = lock(&self.clock);
        if clock.len() > 2 * self.pages.load(Relaxed) {
            clock.retain(|(slots, _)| slots.strong_count() > 0);
        }
        clock.push_back((slots, slot));
        while !self.has_room_for(0)
            && let Some((slots, slot)) = clock.pop_front()
        {
            if slots.upgrade().is_some_and(|slots| !slots.evict(slot)) {
                clock.push_back((slots, slot));
            }
        }
    }

    fn release(&self, page: &impl Weighed) {
        self.pages.fetch_sub(1, Relaxed);
        self.measures.index_bytes.subtract(page.memory() as u64);
    }
}

impl<T: Weighed> Slots<T> {
    /// Lends a page to `read`, if it is there. `read` must be short.
    pub(super) fn with<R>(&self, number: usize, read: impl FnOnce(&Arc<T>) -> R) -> Option<R> {
        let Slot { page, is_used } = &self.slots[number];
        let found = lock(page).as_ref().map(read)?;
        is_used.store(true, Relaxed);
        self.cache.measures.index_hits.add(1);
        Some(found)
    }

    pub(super) fn has(&self, number: usize) -> bool {
        lock(&self.slots[number].page).is_some()
    }

    /// Adds a page. The caller can use it, however soon it is evicted.
    pub(super) fn insert(self: &Arc<Self>, number: usize, page: T) -> Arc<T> {
        let page = {
            let mut slot = lock(&self.slots[number].page);
            if let Some(same) = &*slot {
                return same.clone();
            }
            self.cache.pages.fetch_add(1, Relaxed);
            self.cache.measures.index_bytes.add(page.memory() as u64);
            slot.insert(Arc::new(page)).clone()
        };
        self.cache.admit(Arc::<Self>::downgrade(self), number);
        page
    }
}

impl<T: Weighed> Evict for Slots<T> {
    fn evict(&self, slot: usize) -> bool {
        let Slot { page, is_used } = &self.slots[slot];
        if is_used.swap(false, Relaxed) {
            return false;
        }
        if let Some(page) = lock(page).take() {
            world::mark!("store: a page of an index is evicted");
            self.cache.release(&*page);
        }
        true
    }
}

impl<T: Weighed> Drop for Slots<T> {
    fn drop(&mut self) {
        for page in self.slots.iter().filter_map(|slot| lock(&slot.page).take()) {
            self.cache.release(&*page);
        }
        self.cache.measures.index_bytes.subtract(self.fixed as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Page;

    impl Weighed for Page {
        fn memory(&self) -> usize {
            1000
        }
    }

    #[test]
    fn a_page_that_is_used_outlasts_those_that_are_not() {
        let cache = IndexCache::new(3900, Arc::default());
        let slots = cache.slots(10, 0);
        for number in 0..10 {
            slots.insert(number, Page);
            assert_eq!(slots.with(0, |_| ()), Some(()));
        }
        assert_eq!(Vec::from_iter((0..10).filter(|n| slots.has(*n))), [0, 8, 9]);
    }

    #[test]
    fn runs_that_are_dropped_leave_nothing_behind() {
        let cache = IndexCache::new(usize::MAX, Arc::default());
        for _ in 0..100 {
            cache.slots(1, 50).insert(0, Page);
        }
        assert_eq!(cache.measures.index_bytes.get(), 0);
        assert!(lock(&cache.clock).len() <= 3);
    }
}
