//! The leader's view of one follower: how far its log matches, what to send next, and how much may
//! be in flight. The three states are those of etcd's raft.

use crate::types::{Index, Time};
use std::collections::VecDeque;

/// How the leader sends entries to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ProgressState {
    /// The leader looks for the point where the logs match. It sends one append at a time.
    Probe,
    /// The logs match. The leader sends appends without waiting for the answers.
    Replicate,
    /// The follower needs entries that were compacted. The leader waits for the snapshot transfer.
    Snapshot,
}

/// The replication state of one follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Progress {
    /// The follower's log equals the leader's through this index, and is synced that far
    /// (matchIndex, §5.3). It only rises, except in [`Progress::forget`].
    pub(crate) matched: Index,
    /// The next index to send (nextIndex, §5.3).
    pub(crate) next: Index,
    pub(crate) state: ProgressState,
    /// In [`ProgressState::Probe`]: the one append is in flight.
    pub(crate) paused: bool,
    /// The newest heartbeat round when that append was sent.
    pub(crate) paused_round: u64,
    /// Ticks since the follower's last answer. Very high if it has not answered this leader.
    pub(crate) silent: u32,
    /// The highest heartbeat round that the follower answered.
    pub(crate) round: u64,
    /// Until this time of the leader's clock the follower votes for nobody else.
    pub(crate) leased_until: Time,
    /// The oldest heartbeat round since the last change of `state` that has no answer yet, neither
    /// to it nor to a later round, and the last index sent before it. The answer shows whether the
    /// appends before the round were lost.
    ///
    /// It must not be the newest round: if answers take longer than the interval between rounds,
    /// the newest round is never the one that is answered.
    pub(crate) heartbeat: Option<(u64, Index)>,
    /// The commit index in the last message to the follower.
    pub(crate) commit_sent: Index,
    /// The driver is reading the next entries from the disk.
    pub(crate) fetching: bool,
    /// The oldest heartbeat round without an answer, and the commit index when it was sent.
    asked_commit: Option<(u64, Index)>,
    /// The commit index when the last round that the follower answered was sent.
    pub(crate) answered_commit: Option<Index>,
    /// The follower does not belong to the group any more: ticks until it is forgotten.
    pub(crate) leaves: Option<u32>,
    /// It is sent no entries: see [`Supply`](crate::Supply).
    pub(crate) withheld: bool,
    /// How often it was asked to take over, and did not.
    pub(crate) failed_transfers: u32,
    /// How often `matched` was reset because the follower's disk lost acknowledged entries.
    pub(crate) losses: u64,
    /// Appends in flight: the last index and the bytes of each.
    inflight: VecDeque<(Index, usize)>,
    inflight_bytes: usize,
}

impl Progress {
    /// A follower whose log is unknown. The first probe starts at `next`.
    pub(crate) fn new(next: Index) -> Progress {
        Progress {
            matched: 0,
            next,
            state: ProgressState::Probe,
            paused: false,
            paused_round: 0,
            silent: u32::MAX,
            round: 0,
            leased_until: 0,
            heartbeat: None,
            commit_sent: 0,
            fetching: false,
            asked_commit: None,
            answered_commit: None,
            leaves: None,
            withheld: false,
            failed_transfers: 0,
            losses: 0,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
        }
    }

    /// Records that the follower's synced log equals the leader's through `index`. Returns true if
    /// this raised `matched`.
    pub(crate) fn raise(&mut self, index: Index) -> bool {
        while let Some((_, bytes)) = self.inflight.front().filter(|(last, _)| *last <= index) {
            self.inflight_bytes -= bytes;
            self.inflight.pop_front();
        }
        self.next = self.next.max(index + 1);
        if index <= self.matched {
            return false;
        }
        self.matched = index;
        true
    }

    /// Continues from `next`, one append at a time.
    pub(crate) fn probe(&mut self, next: Index) {
        self.state = ProgressState::Probe;
        self.paused = false;
        self.next = next.max(self.matched + 1);
        self.clear_inflight();
    }

    /// Sends nothing more until the follower answers an append, or a heartbeat of a later round
    /// than `round`.
    pub(crate) fn pause(&mut self, round: u64) {
        self.paused = true;
        self.paused_round = round;
    }

    /// A heartbeat of this round is about to be sent.
    pub(crate) fn ask(&mut self, round: u64, commit: Index) {
        self.heartbeat.get_or_insert((round, self.next - 1));
        self.asked_commit.get_or_insert((round, commit));
    }

    /// The follower answers this round.
    pub(crate) fn answered(&mut self, round: u64) {
        self.silent = 0;
        self.round = self.round.max(round);
        if let Some((_, commit)) = self.asked_commit.take_if(|(asked, _)| round >= *asked) {
            self.answered_commit = Some(commit);
        }
    }

    /// Handles the answer to heartbeat `round`: the follower has the leader's log through
    /// `received`, synced or not. Appends that were sent before the round and are not there were
    /// lost. Returns true if that is the case; the follower is then probed.
    pub(crate) fn received(&mut self, received: Index, round: u64) -> bool {
        let heartbeat = self.heartbeat.take_if(|(sent, _)| round >= *sent);
        match self.state {
            // The append arrived. Its acknowledgement waits for the sync.
            ProgressState::Probe if self.paused && received >= self.next => {
                self.replicate(received + 1);
                false
            }
            ProgressState::Probe => {
                self.paused &= round <= self.paused_round;
                false
            }
            ProgressState::Replicate if heartbeat.is_some_and(|(_, sent)| received < sent) => {
                self.probe(received + 1);
                true
            }
            ProgressState::Replicate | ProgressState::Snapshot => false,
        }
    }

    /// Whether the refusal of an append after `prev_index` is out of date.
    pub(crate) fn is_stale_conflict(&self, prev_index: Index) -> bool {
        match self.state {
            ProgressState::Probe => prev_index != self.next - 1,
            ProgressState::Replicate => prev_index <= self.matched,
            ProgressState::Snapshot => true,
        }
    }

    /// Continues from `next` without waiting for answers.
    pub(crate) fn replicate(&mut self, next: Index) {
        self.state = ProgressState::Replicate;
        self.paused = false;
        self.clear_inflight();
        self.next = next.max(self.matched + 1);
    }

    /// Sends nothing until the snapshot transfer ends.
    pub(crate) fn snapshot(&mut self) {
        self.state = ProgressState::Snapshot;
        self.clear_inflight();
    }

    /// Handles the loss of acknowledged entries on the follower's disk: `matched` is void.
    pub(crate) fn forget(&mut self, next: Index) {
        self.losses += 1;
        self.matched = 0;
        self.probe(next);
    }

    fn clear_inflight(&mut self) {
        self.heartbeat = None;
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    /// The size limit for the next append, in bytes; `None` if the pipeline is full. An empty
    /// pipeline has no limit, or else an entry larger than `max_bytes` would never be sent.
    pub(crate) fn space(&self, max: usize, max_bytes: usize) -> Option<usize> {
        if self.inflight.is_empty() {
            return Some(usize::MAX);
        }
        let left = max_bytes.saturating_sub(self.inflight_bytes);
        (self.inflight.len() < max && left > 0).then_some(left)
    }

    /// Records that an append through `last` was sent.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize) {
        self.inflight.push_back((last, bytes));
        self.inflight_bytes += bytes;
        self.next = last + 1;
    }

    /// Sets the state as if the follower had just answered and nothing were in flight.
    pub(crate) fn rewind(&mut self) {
        self.silent = 0;
        self.commit_sent = 0;
        self.asked_commit = None;
        self.answered_commit = Some(0);
        self.failed_transfers = 0;
        self.losses = 0;
        self.clear_inflight();
    }

    /// The number of appends in flight, and their bytes.
    pub(crate) fn inflight(&self) -> (usize, usize) {
        (self.inflight.len(), self.inflight_bytes)
    }
}
