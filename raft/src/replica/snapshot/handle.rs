//! What the rest of the replica knows of snapshot transfers.

use super::outgrown::Outgrown;
use raft_protocol::{Index, MAX_MEMBERS, NodeId};
use std::collections::BTreeMap;
use std::sync::Mutex;
use world::clock::{Instant, now};
use world::sync::lock;

/// Tells whether the receivers of this member's snapshots answer, and whether it has space for
/// those of others.
#[derive(Default)]
pub(crate) struct Transfers {
    receiver_heard: Mutex<Option<Instant>>,
    /// The chunks of its latest snapshot that each follower has. The oldest members are forgotten.
    chunks: Mutex<BTreeMap<NodeId, u64>>,
    outgrown: Mutex<Outgrown>,
}

impl Transfers {
    /// When a follower last answered while a snapshot was sent to it.
    pub(crate) fn receiver_heard(&self) -> Option<Instant> {
        *lock(&self.receiver_heard)
    }

    pub(super) fn note_answer(&self) {
        *lock(&self.receiver_heard) = Some(now());
    }

    /// The chunks of its latest snapshot that a follower has.
    pub(crate) fn chunks(&self, of: NodeId) -> u64 {
        lock(&self.chunks).get(&of).copied().unwrap_or(0)
    }

    pub(super) fn note_chunks(&self, of: NodeId, count: u64) {
        let mut chunks = lock(&self.chunks);
        if chunks.insert(of, count).is_none() && chunks.len() > MAX_MEMBERS {
            chunks.pop_first();
        }
    }

    /// What an operator has to know, if this disk is too small for the state.
    pub(crate) fn outgrown(&self, applied: Index) -> Option<String> {
        lock(&self.outgrown).advice(applied)
    }

    /// Takes in that a snapshot at `index` with `bytes` bytes did not fit. Returns what to log, if
    /// that is due.
    pub(super) fn note_no_space(&self, index: Index, bytes: u64, applied: Index) -> Option<String> {
        let mut outgrown = lock(&self.outgrown);
        let is_due = outgrown.refused(index, bytes, applied, now());
        is_due.then(|| outgrown.advice(applied))?
    }
}
