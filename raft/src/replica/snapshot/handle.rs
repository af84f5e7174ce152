//! What the rest of the replica knows of snapshot transfers.

use super::outgrown::Outgrown;
use raft_api::Transfer;
use raft_protocol::{Index, MAX_MEMBERS, NodeId};
use std::collections::BTreeMap;
use std::sync::Mutex;
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// A transfer counts as under way for this long after its receiver has asked for a chunk.
const LATELY: Duration = Duration::from_secs(5);

/// How far a follower is with a snapshot.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    /// The chunks that it has, and the number of all.
    pub(super) chunks: u64,
    pub(super) all_chunks: u64,
    /// The length of all chunks.
    pub(super) bytes: u64,
    /// When this transfer began, and the chunks that the follower had from earlier ones.
    pub(super) began: (Instant, u64),
    pub(super) heard: Instant,
}

/// Tells whether the receivers of this member's snapshots answer, and whether it has space for
/// those of others.
#[derive(Default)]
pub(crate) struct Transfers {
    receiver_heard: Mutex<Option<Instant>>,
    /// The latest transfer to each follower. The oldest members are forgotten.
    sent: Mutex<BTreeMap<NodeId, Sent>>,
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
        lock(&self.sent).get(&of).map_or(0, |sent| sent.chunks)
    }

    pub(super) fn note_sent(&self, to: NodeId, sent: Sent) {
        let mut all = lock(&self.sent);
        if all.insert(to, sent).is_none() && all.len() > MAX_MEMBERS {
            all.pop_first();
        }
    }

    /// The transfers that have advanced lately.
    pub(crate) fn under_way(&self) -> Vec<Transfer> {
        let describe = |(node, sent): (&NodeId, &Sent)| {
            let bytes_of = |chunks| (sent.bytes / sent.all_chunks.max(1)).saturating_mul(chunks);
            let (began, chunks_before) = sent.began;
            let since = bytes_of(sent.chunks.saturating_sub(chunks_before));
            (sent.heard.elapsed() < LATELY).then(|| Transfer {
                node: *node,
                sent: bytes_of(sent.chunks),
                bytes: sent.bytes,
                bytes_per_second: (since as f64 / began.elapsed().as_secs_f64().max(1e-3)) as u64,
            })
        };
        lock(&self.sent).iter().filter_map(describe).collect()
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
