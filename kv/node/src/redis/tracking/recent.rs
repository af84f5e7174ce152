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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_awaited_from_the_end_of_its_write_until_it_is_heard_of() {
        let mut recent = Recent::default();
        let since = recent.now();
        recent.hear(b"before its end");
        for name in ["before its end", "after its end", "never"] {
            recent.expect(name.as_bytes(), since);
        }
        recent.hear(b"after its end");
        assert!(!recent.take_awaited(b"before its end"));
        assert!(!recent.take_awaited(b"after its end"));
        assert!(recent.take_awaited(b"never"));
        assert!(!recent.take_awaited(b"never"));
    }
}
