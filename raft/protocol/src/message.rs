//! The messages between the members of a group.
//!
//! The order of variants and fields is the wire format (postcard). Add new kinds at the end, and
//! never change the fields of an existing kind: `tests/wire.rs` holds the bytes of each.

use crate::types::{Entry, Index, MAX_NUMBER, NodeId, Term, Time};
use serde::{Deserialize, Serialize};

/// A driver sets this bit in the round of a copy of a [`Message::Heartbeat`] that may overtake
/// appends. The answer confirms the leadership, and shows nothing about the follower's log.
pub const OVERTAKES: u64 = 1 << 63;

/// A message and its receiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Envelope {
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

/// A consensus message. `term` is the sender's term unless the field says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in `term` (thesis §9.6). It changes
    /// nobody's term.
    PreVote {
        /// The term the sender would campaign in: its own plus one.
        term: Term,
        /// The index of the sender's last entry.
        last_index: Index,
        /// The term of that entry.
        last_term: Term,
    },
    /// Answer to [`Message::PreVote`].
    PreVoteReply {
        /// If granted, the term of the request. If refused, the term of the replier.
        term: Term,
        /// Whether the replier would vote for the sender.
        granted: bool,
    },
    /// Asks for a vote: RequestVote (§5.2).
    Vote {
        /// The candidate's term.
        term: Term,
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of that entry.
        last_term: Term,
        /// The leader itself asked for this election (leadership transfer, thesis §3.10), so a
        /// live leader is no reason to refuse.
        transfer: bool,
    },
    /// Answer to [`Message::Vote`].
    VoteReply {
        /// The replier's term.
        term: Term,
        /// Whether the replier gave its vote to the candidate.
        granted: bool,
    },
    /// Replicates entries: AppendEntries (§5.3).
    Append {
        /// The leader's term.
        term: Term,
        /// The index of the entry before `entries`.
        prev_index: Index,
        /// The term of that entry.
        prev_term: Term,
        /// The leader's commit index.
        commit: Index,
        /// Consecutive entries from `prev_index + 1`; may be empty.
        entries: Vec<Entry>,
    },
    /// Answer to [`Message::Append`]. Also the answer to any message of a leader whose term is
    /// over, so that it learns the higher term.
    AppendReply {
        /// The replier's term.
        term: Term,
        /// The result.
        verdict: AppendVerdict,
    },
    /// Resets the follower's election timeout, carries the commit index, and asks the follower to
    /// confirm that the sender still leads.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The number of the heartbeat round, increasing within a term. The answer confirms the
        /// leadership as of this round (thesis §6.4).
        round: u64,
        /// An index that the follower has acknowledged, or 0. If the follower does not have it, its
        /// disk lost it.
        prev_index: Index,
        /// The term of the entry at `prev_index`.
        prev_term: Term,
        /// The leader's commit index.
        commit: Index,
    },
    /// Answer to [`Message::Heartbeat`].
    HeartbeatReply {
        /// The replier's term.
        term: Term,
        /// The round of the heartbeat.
        round: u64,
        /// The state of the follower's log.
        verdict: HeartbeatVerdict,
    },
    /// A follower asks its leader for a read index (thesis §6.4). It thereby confirms, for this
    /// read, that it has not left the term.
    ReadIndex {
        /// The follower's term.
        term: Term,
        /// Drawn at random in each run of the follower, so that it can ignore answers to an earlier
        /// run.
        incarnation: u64,
        /// The id of the read at the follower.
        id: u64,
    },
    /// Answer to [`Message::ReadIndex`].
    ReadIndexReply {
        /// The leader's term.
        term: Term,
        /// From the request.
        incarnation: u64,
        /// From the request.
        id: u64,
        /// The read index, which is committed, or `None` if the replier cannot serve the read.
        index: Option<Index>,
    },
    /// The leader hands over to the receiver, which has its whole log (thesis §3.10).
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// Answer to [`Message::TimeoutNow`]: the replier does not take over.
    TimeoutRefused {
        /// The replier's term.
        term: Term,
    },
    /// The leader asks for a lease (thesis §6.4.1).
    LeaseRequest {
        /// The leader's term.
        term: Term,
        /// The leader's clock, no later than when the request left.
        sent: Time,
    },
    /// Answer to [`Message::LeaseRequest`]: the replier withholds its vote for
    /// [`Settings::grant_time`](crate::Settings::grant_time).
    LeaseGrant {
        /// The replier's term.
        term: Term,
        /// From the request.
        sent: Time,
    },
}

impl Message {
    /// The `term` field of the message.
    pub fn term(&self) -> Term {
        match self {
            Message::PreVote { term, .. }
            | Message::PreVoteReply { term, .. }
            | Message::Vote { term, .. }
            | Message::VoteReply { term, .. }
            | Message::Append { term, .. }
            | Message::AppendReply { term, .. }
            | Message::Heartbeat { term, .. }
            | Message::HeartbeatReply { term, .. }
            | Message::ReadIndex { term, .. }
            | Message::ReadIndexReply { term, .. }
            | Message::TimeoutNow { term }
            | Message::TimeoutRefused { term }
            | Message::LeaseRequest { term, .. }
            | Message::LeaseGrant { term, .. } => *term,
        }
    }

    /// True if no term or index in the message exceeds [`MAX_NUMBER`].
    ///
    /// Entries are not checked here: `follower::is_consecutive` compares their numbers with those
    /// of the append. Rounds, times, incarnations and read ids need no limit, because the core
    /// only compares and echoes them.
    pub(crate) fn is_in_range(&self) -> bool {
        let fits = |numbers: &[u64]| numbers.iter().all(|n| *n <= MAX_NUMBER);
        fits(&[self.term()])
            && match self {
                Message::PreVote {
                    last_index,
                    last_term,
                    ..
                }
                | Message::Vote {
                    last_index,
                    last_term,
                    ..
                } => fits(&[*last_index, *last_term]),
                Message::Append {
                    prev_index,
                    prev_term,
                    commit,
                    ..
                }
                | Message::Heartbeat {
                    prev_index,
                    prev_term,
                    commit,
                    ..
                } => fits(&[*prev_index, *prev_term, *commit]),
                Message::AppendReply { verdict, .. } => match verdict {
                    AppendVerdict::Matched { index } => fits(&[*index]),
                    AppendVerdict::Conflict {
                        prev_index,
                        hint_index,
                        hint_term,
                    } => fits(&[*prev_index, *hint_index, *hint_term]),
                    AppendVerdict::NeedSnapshot | AppendVerdict::Stale => true,
                },
                Message::HeartbeatReply { verdict, .. } => match verdict {
                    HeartbeatVerdict::Matched { received, synced } => fits(&[*received, *synced]),
                    HeartbeatVerdict::Lost {
                        hint_index,
                        hint_term,
                    } => fits(&[*hint_index, *hint_term]),
                    HeartbeatVerdict::NeedSnapshot => true,
                },
                Message::ReadIndexReply { index, .. } => fits(&[index.unwrap_or(0)]),
                Message::PreVoteReply { .. }
                | Message::VoteReply { .. }
                | Message::ReadIndex { .. }
                | Message::TimeoutNow { .. }
                | Message::TimeoutRefused { .. }
                | Message::LeaseRequest { .. }
                | Message::LeaseGrant { .. } => true,
            }
    }

    /// True for an append with at least one entry.
    pub fn carries_entries(&self) -> bool {
        matches!(self, Message::Append { entries, .. } if !entries.is_empty())
    }

    /// The size in bytes that counts against limits: the entries plus a fixed 64 bytes.
    pub fn size(&self) -> usize {
        64 + match self {
            Message::Append { entries, .. } => entries.iter().map(Entry::size).sum(),
            _ => 0,
        }
    }
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AppendVerdict {
    /// The follower's log equals the leader's through `index`, and is synced that far.
    Matched {
        /// The last index known to match.
        index: Index,
    },
    /// The follower's log does not contain the entry before the appended ones (§5.3).
    Conflict {
        /// The `prev_index` of the refused append.
        prev_index: Index,
        /// The follower's last entry at or before `prev_index` whose term is at most `prev_term`.
        /// The logs cannot match between this entry and `prev_index`.
        hint_index: Index,
        /// The term of that entry.
        hint_term: Term,
    },
    /// The follower lost the state of its state machine. Entries cannot restore it.
    NeedSnapshot,
    /// The term of the append is over; the reply carries the higher one.
    Stale,
}

/// The state of a follower's log at a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HeartbeatVerdict {
    /// The log contains the entry at `prev_index`.
    Matched {
        /// The log equals the leader's through this index, synced or not. It counts for no quorum;
        /// it shows the leader which appends were lost.
        received: Index,
        /// The log equals the leader's through this index and is synced that far.
        synced: Index,
    },
    /// The entry at `prev_index` is missing although the follower acknowledged it: its disk lost
    /// it.
    Lost {
        /// The follower's last entry at or before `prev_index` whose term is at most `prev_term`.
        hint_index: Index,
        /// The term of that entry.
        hint_term: Term,
    },
    /// The follower lost the state of its state machine. Entries cannot restore it.
    NeedSnapshot,
}
