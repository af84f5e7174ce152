//! The interface of the core: [`Input`] is everything that can happen to it, [`Output`] is
//! everything it asks its driver to do.

use crate::membership::{Goal, Membership};
use crate::message::{Envelope, Message};
use crate::types::{DiskId, Entry, HardState, Index, NodeId, Payload, Role, Term, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The last log position that a snapshot, or a compacted prefix of the log, covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last index covered.
    pub index: Index,
    /// The term of the entry at `index`.
    pub term: Term,
    /// The membership in force at `index`.
    #[serde(with = "crate::membership::unchanged")]
    pub membership: Membership,
}

impl SnapshotMeta {
    /// The position in the form of before members could change, and the membership if that form
    /// has no place for it.
    pub fn split(&self) -> (SnapshotMeta, Option<Membership>) {
        let mut meta = self.clone();
        let changed = !meta.membership.is_unchanged();
        let membership = changed.then(|| std::mem::take(&mut meta.membership));
        (meta, membership)
    }
}

/// An event for the core.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// One tick of the driver's clock has passed. All timeouts count ticks.
    Tick,
    /// A message from another member arrived.
    Receive {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// Commands to replicate. The same step answers with [`Output::proposed`]; a command is
    /// committed when [`Output::apply_through`] reaches its index in the term of the answer.
    Propose(Vec<Payload>),
    /// A batch of linearizable reads under one id. This step or a later one answers it with
    /// [`Output::reads`]. The driver chooses the ids and never repeats one within a run of the
    /// core.
    Read(u64),
    /// Like [`Input::Read`], but a leader may answer by its lease. The read is then stale if the
    /// clocks break the assumption at [`Settings::grant_time`](crate::Settings::grant_time).
    LeasedRead(u64),
    /// Something waits for this node's disk, but perhaps not for a [`Write`]. If all writes are
    /// durable, a leader writes its hard state once more. If the disk hangs, that write is never
    /// durable, and the leader steps down.
    CheckDisk,
    /// Every [`Write`] up to and including this number is durable.
    Persisted(u64),
    /// The durable state of the state machine covers the log through this index, so the core may
    /// forget these entries (§7). Ignored if the index is not applied, or not above the log's base.
    Compact(Index),
    /// The driver has applied the entries through this index and does not need them in memory. The
    /// core evicts them, but keeps the newest [`crate::Settings::cache_bytes`] of the log. When a
    /// follower needs an evicted entry, the core asks the driver for it: [`Output::fetches`].
    Evict(Index),
    /// The answer to a [`Fetch`].
    Fetched {
        /// The follower named in the fetch.
        to: NodeId,
        /// Consecutive entries, starting with the first one requested. Empty if they cannot be
        /// read any more; the follower then needs a snapshot.
        entries: Vec<Entry>,
    },
    /// A snapshot transfer to a follower has ended.
    SnapshotSent {
        /// The follower.
        to: NodeId,
        /// The index of the snapshot if the follower installed it, `None` if the transfer failed.
        installed: Option<Index>,
    },
    /// A peer that claims to lead `term` offers a snapshot. The same step answers with
    /// [`Output::snapshot_accepted`]. A valid offer counts as contact with the leader.
    SnapshotOffered {
        /// The sender.
        from: NodeId,
        /// The sender's term.
        term: Term,
        /// The position of the offered snapshot.
        meta: SnapshotMeta,
    },
    /// A complete snapshot is durable next to the current state. The core answers with a [`Write`]
    /// whose `reset` is set, or with no write if the snapshot is of no use: it is not above what
    /// is applied, or it contradicts committed entries.
    SnapshotReady(SnapshotMeta),
    /// The state of the state machine is present again. Ends
    /// [`Start::state_lost`](crate::Start::state_lost): the node may acknowledge entries and lead.
    StateRestored,
    /// The group is bootstrapped: all initial members have found each other. From here on this node
    /// may vote and acknowledge entries. The core adopts the membership if neither its log nor its
    /// base contains one.
    Bootstrapped(Membership),
    /// Hand leadership over to this voter, or to the one that lacks the least (thesis §3.10).
    /// Proposals are refused meanwhile. [`Status::transfer`](crate::Status::transfer) names the
    /// target while the transfer is under way, for at most an election timeout. If it is `None`
    /// after this step, nothing happened: this node does not lead, or no such voter answers.
    Transfer(Option<NodeId>),
    /// A leader becomes a follower, as when it has lost its quorum. So its term ends.
    StepDown,
    /// Whether this node refuses leadership that is handed over to it, from now on. It still
    /// campaigns when no leader is left. False at the start.
    Decline(bool),
    /// Change the members of the group. The same step answers with [`Output::changed`].
    Change(Change),
    /// The connection that brought the latest messages of this member has ended. If it is the
    /// leader, it may be dead, and an election begins early unless it is heard again.
    Closed(NodeId),
    /// The process behind the last [`Input::Closed`] of this member has connected again.
    Reopened(NodeId),
    /// What this leader sends to a follower besides heartbeats, until its term ends.
    Supply(NodeId, Supply),
    /// The driver's monotonic clock shows this time. It precedes each input for which
    /// [`Core::needs_clock`](crate::Core::needs_clock) holds.
    Clock(Time),
    /// Whether this node, whenever it leads, asks for leases and answers an
    /// [`Input::LeasedRead`] by them. False at the start.
    Leases(bool),
}

/// What a leader sends to a follower. Only a follower without room gets anything but the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Supply {
    /// The entries that it lacks, or a snapshot if those are gone.
    Log,
    /// One snapshot, and no entries.
    Snapshot,
    /// No entries.
    Nothing,
}

/// One numbered write to the log and the hard state.
///
/// The driver carries out writes in the order in which it received them. It reports durability by
/// number: [`Input::Persisted`] covers the write with that number and all earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// 1 for the first write of a run of the core, then one more for each write.
    pub number: u64,
    /// Term, vote and abstention as of this write.
    pub hard_state: HardState,
    /// The commit index when this write was issued. Every entry through it is in this write, in an
    /// earlier one, or below the base. So a restart may apply these entries at once, before it
    /// hears from a leader.
    pub commit: Index,
    /// If set, the driver switches to the snapshot that it reported with [`Input::SnapshotReady`]
    /// and restarts the log after it. `entries` are then the suffix of the log that is kept.
    pub reset: Option<SnapshotMeta>,
    /// Consecutive entries. They replace every entry at or after the index of the first one.
    pub entries: Vec<Entry>,
}

/// A request to read entries that are no longer in memory, for a follower that needs them. The
/// driver answers each request with one [`Input::Fetched`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fetch {
    /// The follower that needs the entries.
    pub to: NodeId,
    /// The first entry requested is the one after this index.
    pub after: Index,
    /// The terms of the requested entries, as runs: each pair holds the last index of a run and its
    /// term. If the disk holds several entries for one index, the entry of this term is the right
    /// one. The index of the last pair ends the request.
    pub terms: Vec<(Index, Term)>,
    /// The answer has at most this many bytes, but at least one entry.
    pub max_bytes: usize,
}

/// The answer to [`Input::Propose`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proposed {
    /// All commands were appended, at consecutive indices from `first`, in `term`.
    Accepted {
        /// The term of the new entries. A different term at one of their indices means that the
        /// command was lost.
        term: Term,
        /// The index of the first command.
        first: Index,
    },
    /// No command was appended: this node is not the leader, or hands over its leadership.
    NotLeader {
        /// The leader, or the node that takes over, if this node knows it.
        leader: Option<NodeId>,
    },
    /// No command was appended: the uncommitted entries are at their limit,
    /// [`crate::Settings::max_uncommitted_bytes`].
    Busy,
}

/// Why a read was refused. A refused read had no effect and can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadRefusal {
    /// No leader is known, the leader did not answer in time, or too many reads are waiting.
    NoLeader,
    /// This node lost its leadership before a quorum answered.
    Deposed,
}

/// The answer to one [`Input::Read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadOutcome {
    /// The id given by [`Input::Read`].
    pub id: u64,
    /// The read index. The read is linearizable on any state that has applied the log through this
    /// index (thesis §6.4).
    pub result: Result<Index, ReadRefusal>,
}

/// The state of a node after its role, its term or its known leader changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RoleChange {
    /// The new role.
    pub role: Role,
    /// The new term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<NodeId>,
}

/// What the driver has to do after one input, in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Output {
    /// The next write for the disk. `messages` do not wait for it: the core holds back every
    /// message that depends on a write until [`Input::Persisted`] covers that write.
    pub write: Option<Write>,
    /// Messages to send now. They may be lost, repeated or reordered on the way.
    pub messages: Vec<Envelope>,
    /// The answer to [`Input::Propose`].
    pub proposed: Option<Proposed>,
    /// The answer to [`Input::Change`].
    pub changed: Option<Result<Changed, ChangeRefusal>>,
    /// Entries through this index are committed, and durable in this node's own log: apply them.
    /// Set only when the index rose.
    pub apply_through: Option<Index>,
    /// Reads that were answered or refused in this step.
    pub reads: Vec<ReadOutcome>,
    /// Followers that need a snapshot and have no transfer under way. The driver starts a transfer
    /// to each and reports its end with [`Input::SnapshotSent`].
    pub snapshots: Vec<NodeId>,
    /// Entries to read from the disk. At most one request per follower is open at a time.
    pub fetches: Vec<Fetch>,
    /// The answer to [`Input::SnapshotOffered`]: true if the snapshot should be transferred.
    pub snapshot_accepted: Option<bool>,
    /// Set if the role, the term or the known leader changed.
    pub role: Option<RoleChange>,
    /// Set if the message or the offer was ignored because no correct member sends it: the reason.
    pub malformed: Option<&'static str>,
    /// One line of text per decision of the core, with its reason. Filled only if
    /// [`crate::Settings::explain`] is set.
    pub reasons: Vec<String>,
}

/// A change of the members of a group. To repeat one is safe: what holds already is confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Admits a new member as a learner. The log gives it its number. If the disk is that of a
    /// member, this only changes its address and its goal.
    Add {
        /// The disk of the member.
        disk: DiskId,
        /// Where it is reached, "host:port"; empty: the servers know it from elsewhere.
        address: String,
        /// What becomes of it. `None`: it stays a learner.
        goal: Option<Goal>,
    },
    /// Changes what becomes of a learner.
    SetGoal {
        /// The learner.
        learner: NodeId,
        /// What becomes of it.
        goal: Option<Goal>,
    },
    /// Removes a member.
    Remove(NodeId),
    /// Removes a member unless it has got a vote. The request may come after its promotion.
    RemoveLearner(NodeId),
    /// Makes a change unless the members have changed behind this committed index.
    Since(Index, Box<Change>),
}

/// A change that was appended. It is certain when `index` is committed in `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Changed {
    /// The member that the change concerns.
    pub node: NodeId,
    /// The term of the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: Index,
}

/// Why a change was refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ChangeRefusal {
    /// This node does not lead. The leader, if it knows one.
    NotLeader(Option<NodeId>),
    /// Another change or a transfer of leadership is under way, or the leader is new. Try again.
    Busy,
    /// No member has this number.
    NoMember(NodeId),
    /// This voter is the only one.
    LastVoter,
    /// This member was taken for a learner, and is a voter.
    Votes(NodeId),
    /// The members are not those that the author of the change has seen.
    Outdated,
    /// The group has [`MAX_MEMBERS`](crate::MAX_MEMBERS).
    TooMany,
    /// This learner replaces the same voter already.
    ReplacedBy(NodeId),
    /// Of the voters that the change leaves, these do not answer or lack too much of the log. The
    /// others are no majority.
    NoMajority(BTreeSet<NodeId>),
}
