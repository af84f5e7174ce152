//! What a group remembers of a key that was popped from, for the [returns](kv_redis::returns) of
//! those pops. From level 6 on.
//!
//! Stamps come from the clocks of many servers. So a cancellation names the highest stamp before
//! it, and a later pop with a lower stamp weakens it. No return of a later pop is ever cancelled.

use kv_redis::{Deadline, Now};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Most removed elements that are remembered of a key.
pub(crate) const MOST_REMOVED: usize = 32;

/// Which key of which copy of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) shard: u32,
    pub(crate) incarnation: u64,
    pub(crate) database: u8,
    pub(crate) key_hash: u64,
}

/// The pops from one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pops {
    pub(crate) source: Source,
    /// Their highest stamp.
    latest: u64,
    /// The returns up to this stamp are cancelled.
    cancelled: u64,
    /// The hashes of removed elements, each with the stamp up to which it does not go back.
    removed: Vec<(u64, u64)>,
    /// The deadline that the key has, or would have if no pop had emptied it.
    deadline: Option<(u64, Option<u64>)>,
}

super::row::row!(Pops, "the row of a key's pops");

impl Pops {
    pub(crate) fn new(source: Source) -> Pops {
        Pops {
            source,
            ..Pops::default()
        }
    }

    /// Takes in a pop with a stamp.
    pub(crate) fn pop(&mut self, stamp: u64) {
        self.latest = self.latest.max(stamp);
        let limits = self.removed.iter_mut().map(|(_, limit)| limit);
        for limit in limits.chain([&mut self.cancelled]) {
            *limit = (*limit).min(stamp.saturating_sub(1));
        }
    }

    /// Cancels the returns of all pops so far.
    pub(crate) fn cancel(&mut self) {
        (self.cancelled, self.removed, self.deadline) = (self.latest, Vec::new(), None);
    }

    /// Cancels the returns of one element.
    pub(crate) fn remove(&mut self, element: &[u8]) {
        let hash = xxh3_64(element);
        self.removed.retain(|(other, _)| *other != hash);
        if self.removed.len() == MOST_REMOVED {
            self.removed.remove(0);
        }
        self.removed.push((hash, self.latest));
    }

    /// Cancels all returns if the key has expired.
    pub(crate) fn expire(&mut self, now: Now) {
        if self.deadline().is_some_and(|at| at.remaining(now) == 0) {
            self.cancel();
        }
    }

    pub(crate) fn deadline(&self) -> Option<Deadline> {
        let (log_ms, unix_ms) = self.deadline?;
        Some(Deadline { log_ms, unix_ms })
    }

    pub(crate) fn set_deadline(&mut self, deadline: Option<Deadline>) {
        self.deadline = deadline.map(|at| (at.log_ms, at.unix_ms));
    }

    /// Whether an element of the pop with a stamp goes back.
    pub(crate) fn takes_back(&self, stamp: u64, element: &[u8]) -> bool {
        let is_removed = |(hash, limit): &(u64, u64)| stamp <= *limit && *hash == xxh3_64(element);
        stamp > self.cancelled && !self.removed.iter().any(is_removed)
    }
}

#[test]
fn a_cancellation_concerns_only_earlier_pops_whatever_their_clocks_show() {
    for cancel in [Pops::cancel, |pops: &mut Pops| pops.remove(b"a")] {
        let mut pops = Pops::default();
        [10, 90].into_iter().for_each(|stamp| pops.pop(stamp));
        cancel(&mut pops);
        assert!(!pops.takes_back(10, b"a") && !pops.takes_back(90, b"a"));
        pops.pop(50);
        assert!(pops.takes_back(50, b"a") && !pops.takes_back(10, b"a"));
    }
}

#[test]
fn golden_row_of_pops() {
    use super::row::Row;
    let mut pops = Pops::new(Source {
        shard: 1,
        incarnation: 2,
        database: 3,
        key_hash: 300,
    });
    pops.pop(4);
    pops.cancel();
    pops.pop(5);
    pops.remove(b"a");
    pops.set_deadline(Some(Deadline {
        log_ms: 6,
        unix_ms: Some(7),
    }));
    #[rustfmt::skip]
    let golden = [
        0, 1, 2, 3, 0xac, 2, // version, source
        5, 4, // latest, cancelled
        1, 0x9f, 0x9c, 0xd9, 0xf4, 0xe1, 0xd6, 0x8c, 0xe3, 0xe6, 0x01, 5, // removed
        1, 6, 1, 7, // deadline
    ];
    assert_eq!(super::keys::pops(0x0102), [0x0c, 1, 2]);
    assert_eq!(pops.to_row(), golden);
    assert_eq!(Pops::from_row(&golden).ok(), Some(pops));
}
