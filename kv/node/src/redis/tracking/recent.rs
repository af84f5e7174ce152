//! What has lately happened to names, by their hashes. A collision costs a needless invalidation,
//! or a needless wait.

use xxhash_rust::xxh3::xxh3_64;

const BUCKETS: usize = 16 << 10;

/// A point in the order in which a server hears of changes.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(in crate::redis) struct Moment(u64);

#[derive(Clone, Copy, Default)]
struct Bucket {
    heard: Moment,
    /// A write through this server has ended, and its change has yet to be heard of.
    is_awaited: bool,
}

#[derive(Default)]
pub(super) struct Recent {
    now: Moment,
    /// When any name may last have changed unheard.
    doubted: Moment,
    /// Empty until the first name comes.
    buckets: Vec<Bucket>,
}

impl Recent {
    fn bucket(&mut self, name: &[u8]) -> &mut Bucket {
        self.buckets.resize(BUCKETS, Bucket::default());
        &mut self.buckets[xxh3_64(name) as usize % BUCKETS]
    }

    pub(super) fn now(&self) -> Moment {
        self.now
    }

    pub(super) fn hear(&mut self, name: &[u8]) {
        self.now.0 += 1;
        *self.bucket(name) = Bucket {
            heard: self.now,
            is_awaited: false,
        };
    }

    pub(super) fn doubt(&mut self) {
        self.now.0 += 1;
        self.doubted = self.now;
    }

    pub(super) fn may_have_changed(&mut self, name: &[u8], since: Moment) -> bool {
        self.doubted > since || self.bucket(name).heard > since
    }

    /// Takes in the end of a write that began at `since`.
    pub(super) fn expect(&mut self, name: &[u8], since: Moment) {
        let bucket = self.bucket(name);
        bucket.is_awaited |= bucket.heard <= since;
    }

    /// Whether a change is awaited. The write may have made none, so only one caller is told.
    pub(super) fn take_awaited(&mut self, name: &[u8]) -> bool {
        std::mem::take(&mut self.bucket(name).is_awaited)
    }
}
