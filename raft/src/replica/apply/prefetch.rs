//! Loads the cold rows of committed entries side by side, before the entries are applied.
//!
//! `apply` cannot step aside as a query does. It would read such rows one after the other, and stop
//! its thread for each. Finding them costs a second decoding of the entry and a second lookup. So
//! each cold block pays for a number of rows, and the search ends when few of them are cold. The
//! machine's own chores are always searched, because their rows are often cold and many.

use super::reads::MAX_LOADS;
use super::{Applier, Turn};
use crate::machine::Machine;
use crate::replica::net::wire::unwrap;
use crate::store::{Cold, StoreError};
use raft_protocol::{Body, Entry};
use std::collections::BTreeSet;

/// Finding so many rows in memory takes about as long as a fast disk needs for one block.
pub(super) const ROWS_PER_BLOCK: usize = 256;
/// A lookup shows one cold piece at a time. It may need a filter page in each of several runs, an
/// index page and a block, and the row may lead to further ones.
const ROUNDS: usize = 16;
/// Most rows that earlier blocks may have paid for.
const MAX_ROWS: usize = 16 << 10;

/// The log time and the command of an entry.
pub(super) fn command_of(entry: &Entry) -> Option<(u64, &[u8])> {
    match &entry.body {
        Body::Command(payload) => unwrap(&payload.0),
        _ => None,
    }
}

impl<M: Machine> Applier<M> {
    /// Takes in whether a lookup has had to wait for the disk since the last call. More will, then.
    pub(super) fn note_cold_rows(&mut self) {
        let has_waited = self.store.has_waited();
        self.expect_cold(usize::from(has_waited));
    }

    /// Loads what these commands will probably read. Each comes with its log time.
    pub(super) async fn prefetch(&mut self, mut commands: Vec<(u64, &[u8])>, turn: &mut Turn) {
        let mut loaded = BTreeSet::new();
        for round in 0..ROUNDS {
            let (mut lacking, mut lookups) = (BTreeSet::new(), 0);
            for (time_ms, command) in std::mem::take(&mut commands) {
                turn.share().await;
                let mut is_cold = false;
                // Any other error shows again when the entry is applied.
                let mut note = |result: Result<(), StoreError>| {
                    lookups += 1;
                    if let Some(cold) = result.err().and_then(|error| error.cold()) {
                        is_cold = true;
                        lacking.insert(cold);
                    }
                };
                let (machine, time_ms) = (&self.machine, time_ms.max(self.time_ms));
                self.store.without_waiting(|rows| {
                    let digest = rows.digest();
                    machine.look_ahead(rows, time_ms, command, &mut note);
                    assert!(rows.digest() == digest, "a look ahead has changed rows");
                });
                commands.extend(is_cold.then_some((time_ms, command)));
            }
            if round == 0 {
                self.prefetch_rows = self.prefetch_rows.saturating_sub(lookups.max(1));
            }
            // What is cold again does not stay in the caches.
            lacking.retain(|cold| loaded.insert(*cold));
            if lacking.is_empty() {
                return;
            }
            world::mark!("apply: cold rows are loaded first");
            self.expect_cold(lacking.len());
            self.load_all(Vec::from_iter(lacking)).await;
        }
    }

    /// Takes in that so many blocks were cold.
    fn expect_cold(&mut self, blocks: usize) {
        self.prefetch_rows = MAX_ROWS.min(self.prefetch_rows + blocks * ROWS_PER_BLOCK);
    }

    async fn load_all(&mut self, blocks: Vec<Cold>) {
        let start = |part: &[Cold]| {
            let loads = part.iter().map(|block| self.store.loader(*block, 0));
            let (loads, disk): (Vec<_>, _) = (loads.collect(), self.shared.disk.clone());
            let work = move || loads.into_iter().for_each(|load| load());
            world::sync::spawn(async move { disk.job(work).await })
        };
        let parts = blocks.chunks(blocks.len().div_ceil(MAX_LOADS));
        for job in Vec::from_iter(parts.map(start)) {
            let _ = job.await;
        }
    }
}
