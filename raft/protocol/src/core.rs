//! The state of the consensus core, and one step of it.
//!
//! `step` dispatches each input to a handler. The handlers are in the modules of their subject:
//! `election`, `voting`, `suspicion`, `leader`, `replication`, `follower`, `reads`, `lease`,
//! `transfer`, `change`, `snapshot` and `writes`.

use crate::input::{Input, Output, RoleChange, SnapshotMeta};
use crate::leader_state::LeaderState;
use crate::log::Log;
use crate::membership::Membership;
use crate::message::Message;
use crate::outbox::Outbox;
use crate::rng::Rng;
use crate::types::{Abstain, Entry, HardState, Index, NodeId, Role, Term, Time};
use std::collections::{BTreeMap, BTreeSet};

/// The settings of a core. Timeouts are in ticks, sizes in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Settings {
    /// The shortest election timeout. Each timeout is drawn at random from this value to just below
    /// twice this value (§5.2).
    pub election_ticks: u32,
    /// The interval between the heartbeats of a leader, and between the repeated requests of a
    /// candidate. Should be a small part of `election_ticks`.
    pub heartbeat_ticks: u32,
    /// For how long a leader relies on a lease, from when it asked for it.
    pub lease_time: Time,
    /// For how long a node withholds its vote after it has granted a lease, and after a restart.
    /// While its clock advances by this much, its leader's must advance by `lease_time` at least.
    pub grant_time: Time,
    /// The size of the entries in one append; a single larger entry is sent alone.
    pub max_append_bytes: usize,
    /// The number of appends in flight to one follower.
    pub max_inflight: usize,
    /// The size of the appends in flight to one follower.
    pub max_inflight_bytes: usize,
    /// The size of the uncommitted entries. A leader answers
    /// [`Proposed::Busy`](crate::Proposed::Busy) to a proposal that would exceed it, unless nothing
    /// is uncommitted.
    pub max_uncommitted_bytes: usize,
    /// The size of the newest entries that stay in memory after [`Input::Evict`].
    pub cache_bytes: usize,
    /// Fill [`Output::reasons`].
    pub explain: bool,
}

/// What a core starts from. Everything in it must be durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Start {
    /// This node. Not 0.
    pub id: NodeId,
    /// The settings, which stay fixed for this run.
    pub settings: Settings,
    /// The seed of the random numbers. They decide the election timeouts and identify this run in
    /// forwarded reads, so the seed must differ from run to run and from node to node.
    pub seed: u64,
    /// The hard state of the last durable write.
    pub hard_state: HardState,
    /// The base of the log: the position before its first entry, and the membership there. For a
    /// new group, index 0 and term 0.
    pub base: SnapshotMeta,
    /// The log after the base.
    pub entries: Vec<Entry>,
    /// The last index that the durable state of the state machine covers. It lies between the base
    /// and the end of the log. If the state reaches beyond the log, pass its position as the base
    /// of an empty log.
    pub applied: Index,
    /// The highest [`Write::commit`](crate::Write::commit) among the durable writes, or 0. The core
    /// applies the entries through it at once, before it hears from a leader.
    pub commit: Index,
    /// False until [`Input::Bootstrapped`]. Until then the node takes entries in, but does not
    /// vote, campaign or acknowledge.
    pub bootstrapped: bool,
    /// True if the state of the state machine is lost while the log is intact. The node then asks
    /// for a snapshot, and votes but does not campaign. `applied` and `commit` are ignored.
    pub state_lost: bool,
}

/// A view of a core for status pages and invariant checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The role in `term`.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The candidate that received this node's vote in `term`.
    pub vote: Option<NodeId>,
    /// The leader of `term`, if known.
    pub leader: Option<NodeId>,
    /// The last entry of the log, synced or not.
    pub last_index: Index,
    /// The last entry that is synced here.
    pub synced_index: Index,
    /// The highest index known to be committed.
    pub commit: Index,
    /// The base of the log: entries through here are compacted.
    pub base_index: Index,
    /// Entries through here are not in memory. At least `base_index`.
    pub evicted_index: Index,
    /// The size of the entries in memory, in bytes.
    pub log_bytes: usize,
    /// The size of the entries after the base that are on disk only, in bytes.
    pub on_disk_bytes: usize,
    /// Set while the node abstains from elections after damage to its log.
    pub abstain: Option<Abstain>,
    /// The match index of each follower. Empty unless this node leads.
    pub matched: Vec<(NodeId, Index)>,
    /// The follower that this leader hands over to: see [`Input::Transfer`].
    pub transfer: Option<NodeId>,
}

/// The consensus core of one node. See the [crate documentation](crate) for how to drive it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Core {
    pub(crate) id: NodeId,
    pub(crate) settings: Settings,
    pub(crate) rng: Rng,
    /// Identifies this run of the node in forwarded reads.
    pub(crate) incarnation: u64,
    /// The current hard state. This step's write contains it if it changed.
    pub(crate) hard: HardState,
    pub(crate) log: Log,
    pub(crate) outbox: Outbox,
    pub(crate) commit: Index,
    /// The last value of `Output::apply_through`.
    pub(crate) applied: Index,
    pub(crate) role: Role,
    pub(crate) leader: Option<NodeId>,
    /// Ticks since this node heard from a leader, gave a vote or began a campaign.
    pub(crate) elapsed: u32,
    /// The current election timeout, drawn anew for each campaign (§5.2).
    pub(crate) timeout: u32,
    /// Ticks since the connection of the leader has ended, unless it was heard since.
    pub(crate) suspicion: Option<u32>,
    /// The votes or pre-votes received, while this node is a candidate or pre-candidate.
    pub(crate) votes: BTreeSet<NodeId>,
    /// Set exactly while this node leads.
    pub(crate) leader_state: Option<LeaderState>,
    /// The log is known to equal that of the leader of this term through this index.
    pub(crate) verified: Index,
    /// Reads that this node forwarded to its leader: the ticks left for the answer, by id.
    pub(crate) forwarded: BTreeMap<u64, u32>,
    pub(crate) bootstrapped: bool,
    pub(crate) state_lost: bool,
    /// See [`Input::Decline`].
    pub(crate) declines: bool,
    /// This node is a candidate because its leader handed over to it.
    pub(crate) by_transfer: bool,
    /// The last value of [`Input::Clock`].
    pub(crate) clock: Time,
    /// See [`Input::Leases`].
    pub(crate) uses_leases: bool,
    /// Until then this node withholds its vote, for a lease that it may have granted.
    pub(crate) granted_until: Time,
    /// The output of this step so far.
    pub(crate) out: Output,
}

impl Core {
    /// Creates a core that continues from durable state. Sends and writes nothing; the first output
    /// comes from the first step.
    pub fn new(start: Start) -> Core {
        let log = Log::new(start.base, start.entries);
        let mut hard = start.hard_state;
        // The hard state may be older than the log or its base. So the term is the highest one
        // found, and in a term that only the log knows this node has not voted.
        let term = hard.term.max(log.base().term).max(log.last_term());
        if term > hard.term {
            hard.term = term;
            hard.vote = None;
        }
        debug_assert!(start.state_lost || start.applied <= log.last_index());
        let applied = if start.state_lost { 0 } else { start.applied };
        let applied = applied.clamp(log.base().index, log.last_index());
        let commit = if start.state_lost { 0 } else { start.commit };
        let commit = commit.clamp(applied, log.last_index());
        let mut rng = Rng::new(start.seed);
        let mut core = Core {
            id: start.id,
            settings: start.settings,
            incarnation: rng.next_u64(),
            rng,
            hard,
            log,
            outbox: Outbox::default(),
            commit,
            applied,
            role: Role::Follower,
            leader: None,
            elapsed: 0,
            timeout: 0,
            suspicion: None,
            votes: BTreeSet::new(),
            leader_state: None,
            verified: 0,
            forwarded: BTreeMap::new(),
            bootstrapped: start.bootstrapped,
            state_lost: start.state_lost,
            declines: false,
            by_transfer: false,
            clock: 0,
            uses_leases: false,
            granted_until: 0,
            out: Output::default(),
        };
        core.draw_timeout();
        core.hasten_sole_voter();
        core.assume_grant();
        core
    }

    /// Handles one input and returns what the driver has to do.
    ///
    /// Panics if the step broke an invariant, rather than let the node act on a wrong state.
    pub fn step(&mut self, input: Input) -> Output {
        let before = self.facts();
        match input {
            Input::Tick => self.tick(),
            Input::Receive { from, message } => self.receive(from, message),
            Input::Propose(payloads) => self.propose(payloads),
            Input::Read(id) => self.read(id, false),
            Input::LeasedRead(id) => self.read(id, true),
            Input::CheckDisk => self.check_disk(),
            Input::Persisted(number) => self.on_persisted(number),
            Input::Compact(index) => self.compact(index),
            Input::Evict(index) => self.evict(index),
            Input::Fetched { to, entries } => self.fetched(to, entries),
            Input::SnapshotSent { to, installed } => self.snapshot_sent(to, installed),
            Input::SnapshotOffered { from, term, meta } => self.snapshot_offered(from, term, &meta),
            Input::SnapshotReady(meta) => self.snapshot_ready(meta),
            Input::StateRestored => self.state_restored(),
            Input::Bootstrapped(membership) => self.bootstrapped(membership),
            Input::Transfer(to) => self.transfer(to),
            Input::StepDown => self.step_down(),
            Input::Decline(declines) => self.declines = declines,
            Input::Change(change) => self.change(change),
            Input::Closed(node) => self.closed(node),
            Input::Reopened(node) => self.reopened(node),
            Input::Supply(to, supply) => self.supply(to, supply),
            Input::Clock(time) => self.clock = self.clock.max(time),
            Input::Leases(on) => self.uses_leases = on,
        }
        self.end_abstention();
        self.emit_write();
        // A node applies only what its own disk holds, even if a quorum without it has committed
        // more.
        let apply = self.commit.min(self.log.synced());
        if apply > self.applied {
            self.applied = apply;
            self.out.apply_through = Some(apply);
        }
        let after = self.facts();
        if (after.role, after.term, after.leader) != (before.role, before.term, before.leader) {
            self.out.role = Some(RoleChange {
                role: after.role,
                term: after.term,
                leader: after.leader,
            });
        }
        self.assert_step(&before, &after);
        std::mem::take(&mut self.out)
    }

    /// Dispatches a message from another member.
    fn receive(&mut self, from: NodeId, message: Message) {
        if from == self.id || from == 0 {
            return why!(self, "message from {from}, which is not a peer -> ignore");
        }
        if !message.is_in_range() {
            return self.malformed(from, "a term or an index is out of range");
        }
        match message {
            // Receiving a pre-vote changes no term (thesis §9.6). Receiving a request for a vote
            // does only if no live leader contradicts it, which `on_vote` decides.
            Message::PreVote {
                term,
                last_index,
                last_term,
            } => self.on_pre_vote(from, term, last_index, last_term),
            Message::PreVoteReply { term, granted } => self.on_pre_vote_reply(from, term, granted),
            Message::Vote {
                term,
                last_index,
                last_term,
                transfer,
            } => self.on_vote(from, term, last_index, last_term, transfer),
            message => {
                self.follow_higher_term(from, message.term());
                self.receive_in_term(from, message);
            }
        }
    }

    /// §5.1: a node that learns of a higher term adopts it and becomes a follower.
    fn follow_higher_term(&mut self, from: NodeId, term: Term) {
        if term > self.hard.term {
            why!(
                self,
                "{from} is in term {term}, above {} -> follow",
                self.hard.term
            );
            self.become_follower(term, None);
        }
    }

    /// Dispatches a message whose term is at most this node's.
    fn receive_in_term(&mut self, from: NodeId, message: Message) {
        let current = message.term() == self.hard.term;
        match message {
            Message::Append {
                term,
                prev_index,
                prev_term,
                commit,
                entries,
            } => {
                if self.on_leader_contact(from, term) {
                    self.on_append(from, (prev_index, prev_term), commit, entries);
                }
            }
            Message::Heartbeat {
                term,
                round,
                prev_index,
                prev_term,
                commit,
            } => {
                if self.on_leader_contact(from, term) {
                    self.on_heartbeat(from, round, (prev_index, prev_term), commit);
                }
            }
            Message::TimeoutNow { term } => self.on_timeout_now(from, term),
            Message::ReadIndex {
                incarnation, id, ..
            } => self.on_read_index(from, incarnation, id, current),
            // The question that this answers belongs to a term that is over.
            _ if !current => why!(
                self,
                "{from} answers a question of term {}, which is over -> ignore",
                message.term()
            ),
            Message::VoteReply { granted, .. } => self.on_vote_reply(from, granted),
            Message::AppendReply { verdict, .. } => self.on_append_reply(from, verdict),
            Message::HeartbeatReply { round, verdict, .. } => {
                self.on_heartbeat_reply(from, round, verdict);
            }
            Message::ReadIndexReply {
                incarnation,
                id,
                index,
                ..
            } => self.on_read_index_reply(incarnation, id, index),
            Message::TimeoutRefused { .. } => self.on_timeout_refused(from),
            Message::LeaseRequest { term, sent } => self.on_lease_request(from, term, sent),
            Message::LeaseGrant { sent, .. } => self.on_lease_grant(from, sent),
            // `receive` has handled these.
            Message::PreVote { .. } | Message::PreVoteReply { .. } | Message::Vote { .. } => {}
        }
    }

    /// Ignores what `from` sent, and reports it in the output.
    pub(crate) fn malformed(&mut self, from: NodeId, reason: &'static str) {
        why!(self, "{from} sent a malformed message: {reason} -> ignore");
        self.out.malformed = Some(reason);
    }

    /// Handles [`Input::Bootstrapped`].
    fn bootstrapped(&mut self, membership: Membership) {
        // Also below a membership in the log: a later leader may cut that one off.
        if self.log.base().membership.voters.is_empty() {
            self.log.set_base_membership(membership);
        }
        if !self.bootstrapped {
            why!(self, "the initial members have met -> may vote");
            self.hasten_sole_voter();
        }
        self.bootstrapped = true;
    }

    /// The entries from `from` through `through`, both inclusive, cut off at `max_bytes` but at
    /// least one. Empty if `from` is not in memory.
    pub fn entries(&self, from: Index, through: Index, max_bytes: usize) -> &[Entry] {
        self.log.slice(from, through, max_bytes)
    }

    /// The term at an index; `None` below the base of the log and after its end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// The lowest index such that the entries after it, through `through`, have at most `keep`
    /// bytes. Entries that are not in memory count in steps of about 32 KiB.
    pub fn within(&self, through: Index, keep: usize) -> Index {
        self.log.within(through, keep)
    }

    /// The size in bytes of the committed entries in memory. Applying and flushing them frees this
    /// memory. The rest of the log must be committed first, and for that the node may have to
    /// receive more.
    pub fn committed_bytes(&self) -> usize {
        let open = self.log.bytes_between(self.commit, self.log.last_index());
        self.log.bytes() - open
    }

    /// The current status of the node.
    pub fn status(&self) -> Status {
        Status {
            role: self.role,
            term: self.hard.term,
            vote: self.hard.vote,
            leader: self.leader,
            last_index: self.log.last_index(),
            synced_index: self.log.synced(),
            commit: self.commit,
            base_index: self.log.base().index,
            evicted_index: self.log.evicted(),
            log_bytes: self.log.bytes(),
            on_disk_bytes: self.log.on_disk_bytes(),
            abstain: self.hard.abstain,
            matched: self
                .leader_state
                .as_ref()
                .map_or_else(Vec::new, LeaderState::matched),
            transfer: self.transfer_target(),
        }
    }

    /// The membership in force: the newest one in the log, committed or not (§6).
    pub fn membership(&self) -> &Membership {
        self.log.membership()
    }

    /// The index of the entry with the membership in force. It is at most the index of the base if
    /// the log has none.
    pub fn membership_index(&self) -> Index {
        self.log.membership_index()
    }

    /// Ticks since a member last answered this leader. `None` if it never has, or if this node does
    /// not lead.
    pub fn silent(&self, member: NodeId) -> Option<u32> {
        let silent = self.leader_state.as_ref()?.progress.get(&member)?.silent;
        (silent < u32::MAX).then_some(silent)
    }

    /// The base of the log: the last compacted position, and the membership there.
    pub fn base(&self) -> &SnapshotMeta {
        self.log.base()
    }
}
