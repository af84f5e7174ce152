//! What a shard remembers of a key that was popped from, for the [returns](kv_redis::returns) of
//! those pops. From level 6 on.
//!
//! Stamps come from the clocks of many servers. So a cancellation names the highest stamp before
//! it, and a later pop with a lower stamp weakens it. No return of a later pop is ever cancelled.

use super::keys::{self, COPY_LEN, POPS};
use super::row::Row;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::popped::{self, MOST_REMOVED, PopEvent};
use kv_redis::{Deadline, Now, database};
use raft::store::{Key, Rows, StoreError};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// A key is forgotten so long after its last pop. A server awaits the outcome of a pop for an
/// hour, and tries its return for another.
const RECENT_MS: u64 = 2 * 3600 * 1000;

/// What stands for a key: its database and its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) database: u8,
    hash: u64,
}

impl Name {
    pub(crate) fn of(key: &[u8]) -> Name {
        let (database, hash) = (database::of(key), xxh3_64(key));
        Name { database, hash }
    }

    /// The name in the key of a row, which is without the prefix of the copy.
    pub(crate) fn in_row(row: &[u8]) -> Option<Name> {
        let (&database, hash) = row.strip_prefix(&[POPS])?.split_first()?;
        let hash = u64::from_be_bytes(hash.try_into().ok()?);
        Some(Name { database, hash })
    }

    /// The key of its row in a copy.
    pub(crate) fn row(self, copy: &[u8; COPY_LEN]) -> Key {
        let mut row = Key::from(copy);
        row.extend_from_slice_copy(&[POPS, self.database]);
        row.extend_from_slice_copy(&self.hash.to_be_bytes());
        row
    }
}

/// The range of the rows of a copy: first key, and end (exclusive).
pub(crate) fn range(shard: ShardId, incarnation: ConfigNum) -> [Key; 2] {
    [POPS, POPS + 1].map(|kind| keys::numbered(shard, incarnation, kind, &[]))
}

/// Whether a copy has such rows.
pub(crate) fn has_rows(
    rows: &Rows,
    shard: ShardId,
    incarnation: ConfigNum,
) -> Result<bool, StoreError> {
    let [from, to] = range(shard, incarnation);
    Ok(!rows.range(&from, &to, 1, 1)?.is_empty())
}

/// Whether a row that another group sends can be read. `key` is without the prefix of the copy.
pub(crate) fn is_sound(key: &[u8], value: &[u8]) -> bool {
    let fits = |pops: Pops| pops.removed.len() <= MOST_REMOVED;
    Name::in_row(key).is_some() && Pops::from_row(value).is_ok_and(fits)
}

/// The pops from one key. Its times are those of its copy, which go on after a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pops {
    /// The log time of the last.
    pub(crate) popped_ms: u64,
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
    /// Whether its returns may still come.
    pub(crate) fn is_recent(&self, now: Now) -> bool {
        now.log_ms.saturating_sub(self.popped_ms) < RECENT_MS
    }

    /// Whether they are also not all cancelled.
    pub(crate) fn is_open(&self, now: Now) -> bool {
        self.is_recent(now) && self.cancelled < self.latest
    }

    /// Takes in what happens to its key.
    pub(crate) fn note(&mut self, event: &PopEvent, now: Now) {
        self.expire(now);
        match event {
            PopEvent::Popped(stamp, expiry) => {
                self.pop(*stamp);
                self.popped_ms = self.popped_ms.max(now.log_ms);
                self.set_deadline(expiry.map(|left| left.after(now)));
            }
            PopEvent::Cancelled => self.cancel(),
            PopEvent::Removed(hashes) => {
                (hashes.iter().take(MOST_REMOVED)).for_each(|hash| self.remove(*hash))
            }
            PopEvent::Expires(expiry) => self.set_deadline(expiry.map(|left| left.after(now))),
            PopEvent::Extended(expiry) => {
                let later =
                    |old| std::cmp::max_by_key(old, expiry.after(now), |at| at.remaining(now));
                self.set_deadline(self.deadline().map(later));
            }
        }
    }

    /// Takes in a pop with a stamp.
    fn pop(&mut self, stamp: u64) {
        self.latest = self.latest.max(stamp);
        let limits = self.removed.iter_mut().map(|(_, limit)| limit);
        for limit in limits.chain([&mut self.cancelled]) {
            *limit = (*limit).min(stamp.saturating_sub(1));
        }
    }

    /// Cancels the returns of all pops so far.
    fn cancel(&mut self) {
        (self.cancelled, self.removed, self.deadline) = (self.latest, Vec::new(), None);
    }

    /// Cancels the returns of one element.
    fn remove(&mut self, hash: u64) {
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

    fn set_deadline(&mut self, deadline: Option<Deadline>) {
        self.deadline = deadline.map(|at| (at.log_ms, at.unix_ms));
    }

    /// Whether an element of the pop with a stamp goes back.
    pub(crate) fn takes_back(&self, stamp: u64, element: &[u8]) -> bool {
        let is_removed =
            |(hash, limit): &(u64, u64)| stamp <= *limit && *hash == popped::hash(element);
        stamp > self.cancelled && !self.removed.iter().any(is_removed)
    }
}

#[test]
fn a_cancellation_concerns_only_earlier_pops_whatever_their_clocks_show() {
    for cancel in [Pops::cancel, |pops: &mut Pops| {
        pops.remove(popped::hash(b"a"))
    }] {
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
    let mut pops = Pops {
        popped_ms: 300,
        ..Pops::default()
    };
    pops.pop(4);
    pops.cancel();
    pops.pop(5);
    pops.remove(popped::hash(b"a"));
    pops.set_deadline(Some(Deadline {
        log_ms: 6,
        unix_ms: Some(7),
    }));
    #[rustfmt::skip]
    let golden = [
        0, 0xac, 2, // version, time of the last pop
        5, 4, // latest, cancelled
        1, 0x9f, 0x9c, 0xd9, 0xf4, 0xe1, 0xd6, 0x8c, 0xe3, 0xe6, 0x01, 5, // removed
        1, 6, 1, 7, // deadline
    ];
    let name = Name {
        database: 3,
        hash: 0x0102,
    };
    let row = name.row(&keys::copy(1, 2));
    assert_eq!(row[COPY_LEN..], [0x79, 3, 0, 0, 0, 0, 0, 0, 1, 2]);
    assert_eq!(Name::in_row(&row[COPY_LEN..]), Some(name));
    assert_eq!(pops.to_row(), golden);
    assert_eq!(Pops::from_row(&golden).ok(), Some(pops));
}
