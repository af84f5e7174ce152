//! What a node remembers while it leads: its followers, its heartbeat rounds and the reads that
//! wait for them. The handlers are in `leader`, `replication` and `reads`.

use crate::progress::Progress;
use crate::types::{Index, NodeId};
use std::collections::{BTreeMap, VecDeque};

/// The state of a leader. It ends with the leadership.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeaderState {
    /// Everyone who receives entries, except the leader itself. For some time also those who do not
    /// belong to the group any more.
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    /// The index of the no-op that began this term.
    pub(crate) noop_index: Index,
    /// The size of the entries that are not committed, in bytes.
    pub(crate) uncommitted: usize,
    /// The newest heartbeat round.
    pub(crate) round: u64,
    /// Reads that arrived after the newest round.
    pub(crate) queue: Vec<ReadRequest>,
    /// Rounds that serve reads and have no quorum yet, oldest first.
    pub(crate) rounds: VecDeque<Round>,
    /// Ticks since the newest round.
    pub(crate) heartbeat_elapsed: u32,
    /// Ticks since the last check of the quorum.
    pub(crate) quorum_elapsed: u32,
    /// The newest durable write at the last check, and the number of checks in a row that found no
    /// progress although the disk had writes to do.
    pub(crate) disk_stall: (u64, u32),
    /// The transfer of leadership under way.
    pub(crate) transfer: Option<Transfer>,
    /// A follower was told to take over, so the grants of a lease prevent no election any more.
    pub(crate) lease_given_up: bool,
}

/// A transfer under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    /// The target is the last one. The others replace it, from the end, when it refuses.
    pub(crate) targets: Vec<NodeId>,
    /// Ticks until the leader gives up.
    pub(crate) ticks_left: u32,
}

/// A read that waits for a round: the node that asked (the leader itself or a follower), the
/// incarnation of that node, and its id for the read.
pub(crate) type ReadRequest = (NodeId, u64, u64);

/// A heartbeat round that serves reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) number: u64,
    /// The commit index when the round began: the read index of its reads.
    pub(crate) index: Index,
    pub(crate) reads: Vec<ReadRequest>,
}

impl LeaderState {
    pub(crate) fn new(noop_index: Index, uncommitted: usize) -> LeaderState {
        LeaderState {
            progress: BTreeMap::new(),
            noop_index,
            uncommitted,
            round: 0,
            queue: Vec::new(),
            rounds: VecDeque::new(),
            heartbeat_elapsed: 0,
            quorum_elapsed: 0,
            disk_stall: (0, 0),
            transfer: None,
            lease_given_up: false,
        }
    }

    /// Sets clocks and pipelines as if the leader had just been elected and heard from everyone.
    pub(crate) fn rewind(&mut self) {
        self.uncommitted = 0;
        self.heartbeat_elapsed = 0;
        self.quorum_elapsed = 0;
        self.disk_stall = (0, 0);
        // It ends with the next tick.
        if let Some(transfer) = &mut self.transfer {
            transfer.ticks_left = 1;
        }
        self.progress.values_mut().for_each(Progress::rewind);
    }

    /// The match index of each follower.
    pub(crate) fn matched(&self) -> Vec<(NodeId, Index)> {
        self.progress.iter().map(|(n, p)| (*n, p.matched)).collect()
    }
}
