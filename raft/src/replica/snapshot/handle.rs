//! What the rest of the replica knows of snapshot transfers.

use super::outgrown::Outgrown;
use raft_protocol::Index;
use std::sync::Mutex;
use world::clock::{Instant, now};
use world::sync::lock;

/// Tells whether the receivers of this member's snapshots answer, and whether it has space for
/// those of others.
#[derive(Default)]
pub(crate) struct Transfers {
    receiver_heard: Mutex<Option<Instant>>,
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

    /// What an operator has to know, if this disk is too small for the state.
    pub(crate) fn outgrown(&self, applied: Index) -> Option<String> {
        lock(&self.outgrown).advice(applied)
    }

    /// Takes in that a snapshot (its index and bytes) did not fit. Returns what to log, if that is
    /// due.
    pub(super) fn note_no_space(&self, snapshot: (Index, u64), applied: Index) -> Option<String> {
        let mut outgrown = lock(&self.outgrown);
        let is_due = outgrown.refused(snapshot, applied, now());
        is_due.then(|| outgrown.advice(applied))?
    }
}
