//! Loads the cold rows of committed entries side by side, before the entries are applied.
//!
//! `apply` cannot step aside as a query does. It would read such rows one after the other, and stop
//! its thread for each. Finding them costs a second decoding of the entry and a second lookup. So
//! each cold block pays for a number of rows, and the search ends when few of them are cold.

use super::events::Committed;
use super::reads::MAX_LOADS;
use super::{Applier, Turn};
use crate::machine::Machine;
use crate::replica::net::wire::unwrap;
use crate::store::{Cold, Key};
use raft_protocol::Body;
use std::collections::BTreeSet;

/// Finding so many rows in memory takes about as long as a fast disk needs for one block.
pub(super) const ROWS_PER_BLOCK: usize = 256;
/// A lookup shows one cold block at a time, and a key may be sought in several runs.
const ROUNDS: usize = 3;
/// Most rows of one batch that are loaded, and most that earlier blocks may have paid for.
const MAX_ROWS: usize = 16 << 10;

impl<M: Machine> Applier<M> {
    pub(super) async fn prefetch(&mut self, batch: &[Committed], turn: &mut Turn) {
        if self.store.rows_mut().has_waited() {
            self.expect_cold(1);
        } else if self.prefetch_rows == 0 {
            return;
        }
        let commands = batch.iter().filter_map(|one| match &one.entry.body {
            Body::Command(payload) => unwrap(&payload.0),
            _ => None,
        });
        let keys = commands.flat_map(|(_, command)| self.machine.rows_of(command));
        let mut keys: Vec<Key> = keys.take(MAX_ROWS).collect();
        let cost = keys.len().max(batch.len());
        self.prefetch_rows = self.prefetch_rows.saturating_sub(cost);
        for _ in 0..ROUNDS {
            let mut blocks = BTreeSet::new();
            for key in std::mem::take(&mut keys) {
                turn.share().await;
                // Any other error shows again when the entry is applied.
                let found = self.store.without_waiting(|rows| rows.get(&key));
                if let Some(block) = found.err().and_then(|error| error.cold()) {
                    blocks.insert(block);
                    keys.push(key);
                }
            }
            if blocks.is_empty() {
                return;
            }
            world::mark!("apply: cold rows are loaded first");
            self.expect_cold(blocks.len());
            self.load_all(Vec::from_iter(blocks)).await;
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
