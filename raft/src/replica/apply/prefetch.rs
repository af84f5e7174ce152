//! Loads the cold rows of committed entries side by side, before the entries are applied.
//!
//! `apply` cannot step aside as a query does. It would read such rows one after the other, and stop
//! its thread for each. Finding them costs a second decoding of the entry and a second lookup, so
//! it is paid for with [`Credit`]. The machine's own chores are always searched, because their rows
//! are often cold and many.

use super::events::{Apply, Committed};
use super::loads::{Loader, Misses};
use super::{Applier, Turn};
use crate::machine::Machine;
use crate::replica::net::wire::unwrap;
use raft_protocol::{Body, Entry, Index};
use std::collections::{BTreeMap, VecDeque};
use world::clock::{Duration, Instant, now};
use world::disk::Disk;

/// Finding so many rows in memory takes about as long as a fast disk needs for one block.
const ROWS_PER_BLOCK: isize = 256;
/// Most rows that earlier blocks may have paid for.
const MAX_ROWS: isize = 16 << 10;
/// This much time pays for one row, up to [`ROWS_PER_BLOCK`] rows. So at a low rate of writes even
/// the first cold row is found, and at a high one the search takes about a hundredth of the time.
const TIME_PER_ROW: Duration = Duration::from_micros(500);
/// After so many rounds an entry is applied although some of its rows are cold. A lookup shows one
/// cold piece at a time, and a range needs several rounds for each run.
const MAX_ROUNDS: usize = 128;

/// The rows that may be looked up before their entries are applied. It may be overdrawn.
pub(super) struct Credit {
    rows: isize,
    /// The time up to which it has been paid for.
    paid_until: Instant,
}

impl Credit {
    fn is_left(&self) -> bool {
        self.rows > 0
    }

    /// Takes in that so many blocks were cold. More will be, then.
    pub(super) fn earn_for_blocks(&mut self, blocks: usize) {
        let earned = (blocks as isize).saturating_mul(ROWS_PER_BLOCK);
        self.rows = MAX_ROWS.min(self.rows.max(0).saturating_add(earned));
    }

    fn earn_for_time(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(self.paid_until);
        let earned = (passed.as_micros() / TIME_PER_ROW.as_micros()) as isize;
        if earned > 0 {
            self.rows = self.rows.max(ROWS_PER_BLOCK.min(self.rows + earned));
            self.paid_until = now;
        }
    }
}

/// How far the search for cold rows has come.
pub(super) struct Prefetch {
    pub(super) credit: Credit,
    /// The last entry that was searched.
    searched: Index,
    /// The entries whose rows are being loaded.
    loading: BTreeMap<Index, Misses>,
    /// It is not that of the queries, of which thousands may wait.
    loader: Loader,
}

impl Prefetch {
    pub(super) fn new(disk: &Disk) -> Prefetch {
        Prefetch {
            credit: Credit {
                rows: 0,
                paid_until: now(),
            },
            searched: 0,
            loading: BTreeMap::new(),
            loader: Loader::new(disk),
        }
    }

    pub(super) fn is_loading(&self, index: Index) -> bool {
        self.loading.contains_key(&index)
    }
}

/// The log time and the command of an entry.
pub(super) fn command_of(entry: &Entry) -> Option<(u64, &[u8])> {
    match &entry.body {
        Body::Command(payload) => unwrap(&payload.0),
        _ => None,
    }
}

/// The first entry after an index, among some that are in the order of the log.
pub(super) fn entry_after(entries: &VecDeque<Committed>, index: Index) -> Option<&Entry> {
    let place = entries.partition_point(|committed| committed.entry.index <= index);
    entries.get(place).map(|committed| &committed.entry)
}

impl<M: Machine> Applier<M> {
    /// Lets time pay for the search, if any rows are on the disk.
    pub(super) fn earn_credit(&mut self) {
        if self.store.bytes() > 0 {
            self.prefetch.credit.earn_for_time(now());
        }
    }

    /// Begins to load the cold rows of the entry that is applied next, and of those after it.
    pub(super) async fn prefetch_from(&mut self, index: Index, is_chore: bool, turn: &mut Turn) {
        if self.store.has_waited() {
            self.prefetch.credit.earn_for_blocks(1);
        }
        // What a chore needs depends on the entries before it, so an earlier search does not count.
        if is_chore && !self.prefetch.is_loading(index) {
            self.search(index, Misses::default());
            self.prefetch.searched = self.prefetch.searched.max(index);
        }
        self.prefetch_further(turn).await;
    }

    /// Searches the entries that have not been searched, as far as the credit goes.
    pub(super) async fn prefetch_further(&mut self, turn: &mut Turn) {
        while self.prefetch.credit.is_left()
            && let after = self.prefetch.searched.max(self.store.applied_index())
            && let Some(index) = entry_after(&self.committed, after).map(|entry| entry.index)
        {
            turn.share().await;
            self.prefetch.searched = index;
            self.search(index, Misses::default());
        }
    }

    /// Takes in that a round of loads for an entry has ended. Its rows may lead to further ones.
    pub(super) fn loaded(&mut self, index: Index) {
        if let Some(misses) = self.prefetch.loading.remove(&index) {
            self.search(index, misses);
        }
    }

    /// Begins a round of loads for an entry, unless it needs none.
    fn search(&mut self, index: Index, mut misses: Misses) {
        let command = entry_after(&self.committed, index - 1).and_then(command_of);
        let Some((time_ms, command)) = command else {
            return;
        };
        let (machine, time_ms) = (&self.machine, time_ms.max(self.time_ms));
        let ((), prefetched) = self.store.without_waiting(|rows| {
            let digest = rows.digest();
            machine.look_ahead(rows, time_ms, command);
            assert!(rows.digest() == digest, "a look ahead has changed rows");
        });
        if misses.rounds == 0 {
            self.prefetch.credit.rows -= prefetched.reads.max(1) as isize;
        }
        let pieces = misses.next_round(prefetched.cold);
        if pieces.is_empty() || misses.repeated_rounds > 0 || misses.rounds > MAX_ROUNDS {
            return;
        }
        world::mark!("apply: cold rows are loaded first");
        self.prefetch.credit.earn_for_blocks(pieces.len());
        self.prefetch.loading.insert(index, misses);
        let loads = self.prefetch.loader.load(&self.store, &pieces);
        let shared = self.shared.clone();
        world::sync::spawn(async move {
            loads.await;
            shared.apply.send(Apply::Loaded(index));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_pays_for_few_rows_and_cold_blocks_for_many() {
        let (rows, paid_until) = (-1000, now());
        let mut credit = Credit { rows, paid_until };
        let mut after = |ms| {
            credit.earn_for_time(paid_until + Duration::from_millis(ms));
            credit.rows
        };
        assert_eq!([100, 510, 9000].map(&mut after), [-800, 20, ROWS_PER_BLOCK]);
        credit.earn_for_blocks(3);
        credit.earn_for_time(paid_until + Duration::from_secs(20));
        assert_eq!(credit.rows, 4 * ROWS_PER_BLOCK);
        credit.rows = -1000;
        credit.earn_for_blocks(1);
        assert_eq!(credit.rows, ROWS_PER_BLOCK);
        credit.earn_for_blocks(1 << 20);
        assert_eq!(credit.rows, MAX_ROWS);
    }
}
