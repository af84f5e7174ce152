//! What committed entries can change before they are applied, for *early reads*.
//!
//! A read has to see all entries up to its read index. While some of them wait for the disk, it may
//! be answered from the present rows if none of them can change its keys. The answer is then the
//! one that it would get at its index. The replica does not know what a key is: the state machine
//! gives the [`Footprint`] of each command, and judges each query by [`Unapplied`].

use raft_protocol::Index;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// All that a command can change of the answers to early reads.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The hashes of its keys. A collision only makes a read wait.
    keys: Vec<u64>,
    unix_ms: u64,
}

impl Footprint {
    /// That of a command with these keys, which advances the machine's wall clock to `unix_ms`.
    pub fn new<'a>(keys: impl IntoIterator<Item = &'a [u8]>, unix_ms: u64) -> Footprint {
        let keys = keys.into_iter().map(xxh3_64).collect();
        Footprint { keys, unix_ms }
    }
}

/// The times that a state has reached, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Clocks {
    log_ms: u64,
    unix_ms: u64,
}

/// The footprints of consecutive entries, from the first one that is not applied.
#[derive(Debug, Default)]
pub struct Footprints {
    /// The clocks after each entry.
    clocks: BTreeMap<Index, Clocks>,
    /// The hash of each key, with each entry that has it.
    keys: BTreeSet<(u64, Index)>,
}

impl Footprints {
    /// The index of the last entry, or 0 if there is none.
    pub(crate) fn last(&self) -> Index {
        self.clocks.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Adds the next entry, with its log time.
    pub fn push(&mut self, index: Index, log_ms: u64, footprint: Footprint) {
        let before = self.clocks.values().next_back().copied();
        let before = before.unwrap_or_default();
        let clocks = Clocks {
            log_ms: log_ms.max(before.log_ms),
            unix_ms: footprint.unix_ms.max(before.unix_ms),
        };
        self.clocks.insert(index, clocks);
        (self.keys).extend(footprint.keys.into_iter().map(|key| (key, index)));
    }

    /// Removes the entries up to an index, because they are applied.
    pub(crate) fn forget_through(&mut self, applied: Index) {
        self.clocks.retain(|index, _| *index > applied);
        self.keys.retain(|(_, index)| *index > applied);
    }

    /// The entries up to a read index. `None`: some of them are not here.
    pub fn through(&self, index: Index) -> Option<Unapplied<'_>> {
        Some(Unapplied {
            keys: &self.keys,
            index,
            clocks: *self.clocks.get(&index)?,
        })
    }
}

/// The entries that a read has to see, and that are not applied yet.
#[derive(Clone, Copy, Debug)]
pub struct Unapplied<'a> {
    keys: &'a BTreeSet<(u64, Index)>,
    /// The read index.
    index: Index,
    clocks: Clocks,
}

impl Unapplied<'_> {
    /// Whether one of them may change this key.
    pub fn may_change(&self, key: &[u8]) -> bool {
        let key = xxh3_64(key);
        let mut entries = self.keys.range((key, 0)..=(key, self.index));
        entries.next().is_some()
    }

    /// The log time of the last of them.
    pub fn log_ms(&self) -> u64 {
        self.clocks.log_ms
    }

    /// The latest wall-clock time to which one of them advances the machine.
    pub fn unix_ms(&self) -> u64 {
        self.clocks.unix_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_meets_the_entries_between_the_applied_one_and_its_index() {
        let mut all = Footprints::default();
        for (index, key, unix_ms) in [(5, "a", 70), (6, "b", 0), (7, "a", 90)] {
            all.push(index, 10 * index, Footprint::new([key.as_bytes()], unix_ms));
        }
        let seen = |all: &Footprints, index| {
            let unapplied = all.through(index)?;
            let changed = [b"a", b"b"].map(|key| unapplied.may_change(key));
            Some((changed, unapplied.log_ms(), unapplied.unix_ms()))
        };
        assert_eq!(seen(&all, 5), Some(([true, false], 50, 70)));
        assert_eq!(seen(&all, 6), Some(([true, true], 60, 70)));
        assert_eq!(seen(&all, 8), None);
        all.forget_through(5);
        assert_eq!(seen(&all, 6), Some(([false, true], 60, 70)));
        assert_eq!(seen(&all, 7), Some(([true, true], 70, 90)));
    }
}
