//! One node: the real consensus core, its disk, and the writes in between.

use super::bound::Bound;
use raft_protocol::*;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Election timeout in ticks. Each step below advances the clock as far as it needs, and the clock
/// of a canonical core is at 0. Two ticks leave space for a heartbeat before a leader checks its
/// quorum.
const ELECTION_TICKS: u32 = 2;

/// One node in canonical form: [`Core::canonical`] has removed counters that make no difference.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Local {
    /// The consensus core.
    pub core: Core,
    /// Term and vote on disk.
    pub hard: HardState,
    /// The log on disk.
    pub entries: Vec<Entry>,
    /// The commit index that the newest write on disk carried.
    pub commit: Index,
    /// Writes that the core has issued and that are not on disk yet, in order.
    pub pending: VecDeque<Write>,
    /// Number of restarts. Counted only if the bound has reads, which are the only events that
    /// could tell.
    pub lives: u8,
    /// Reads received since the last restart.
    pub asked: u8,
    /// The clock, which a lease and a grant last one unit of. The core is told when it asks.
    pub clock: Time,
}

/// An event at a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The oldest pending write reaches the disk, and the core is notified.
    Persist,
    /// The election timeout passes, and a quorum would vote for the node: it becomes a candidate.
    Stand,
    /// The election timeout passes, and the node sends pre-vote requests.
    Timeout,
    /// A candidate repeats its vote requests to nodes that have not answered.
    Again,
    /// A leader's heartbeat is due.
    Beat,
    /// A leader hands over to the follower that lacks the least.
    Transfer,
    /// An operator changes the members.
    Change(Change),
    /// A client proposes a command.
    Propose,
    /// A client asks for a linearizable read.
    Read,
    /// The clock advances by the time of a lease. No tick comes, as in a process that is paused.
    Wait,
    /// The node loses everything that is not on its disk, and restarts.
    Crash,
    /// A message from a node arrives.
    Receive(NodeId, Message),
}

/// The output of an event.
#[derive(Debug, Default)]
pub struct Effect {
    /// Messages sent, in order.
    pub sends: Vec<Envelope>,
    /// Answered reads: the id and the read index, or `None` if the read was refused.
    pub reads: Vec<(u64, Option<Index>)>,
    /// Writes issued to the disk.
    pub writes: Vec<Write>,
    /// The core's explanations, when asked for.
    pub reasons: Vec<String>,
    /// The index through which the node applied entries.
    pub applied: Option<Index>,
}

impl Effect {
    fn take(&mut self, out: Output) {
        self.sends.extend(out.messages);
        let index = |r: ReadOutcome| (r.id, r.result.ok());
        self.reads.extend(out.reads.into_iter().map(index));
        self.writes.extend(out.write);
        self.reasons.extend(out.reasons);
        self.applied = out.apply_through.or(self.applied);
    }
}

/// The membership of a new cluster: the voters, and the learner if there is one.
pub fn membership(bound: &Bound) -> Membership {
    let mut all = (1..=u64::from(bound.members())).map(|n| (n, u128::from(n)));
    let voters = all.by_ref().take(bound.nodes.into()).collect();
    Membership {
        voters,
        learners: all.collect(),
        ..Default::default()
    }
}

impl Local {
    /// A bootstrapped node that has done nothing.
    pub fn new(id: NodeId, bound: &Bound, explain: bool) -> Local {
        let start = |entries, hard_state, seed| Start {
            id,
            settings: settings(bound, explain),
            seed,
            hard_state,
            base: SnapshotMeta {
                membership: membership(bound),
                ..Default::default()
            },
            entries,
            applied: 0,
            commit: 0,
            bootstrapped: true,
            state_lost: false,
        };
        let mut local = Local {
            core: Core::new(start(Vec::new(), HardState::default(), 0)),
            hard: HardState::default(),
            entries: Vec::new(),
            commit: 0,
            pending: VecDeque::new(),
            lives: 0,
            asked: 0,
            clock: 0,
        };
        local.core.step(Input::Leases(bound.leases));
        local.core.canonical();
        local
    }

    /// The node after `event`, with the event's output; `None` if the event is impossible. Errors:
    /// the violated property, or the core's panic. If `lags`, the writes of the event stay pending;
    /// otherwise they reach the disk, and the core is notified, before anything else happens.
    pub fn step(
        &self,
        event: &Event,
        lags: bool,
        id: NodeId,
        bound: &Bound,
        explain: bool,
    ) -> Option<Result<(Local, Effect), String>> {
        let mut next = self.clone();
        let mut effect = Effect::default();
        let run = AssertUnwindSafe(|| next.run(event, lags, id, bound, explain, &mut effect));
        match catch_unwind(run) {
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => return None,
            Ok(Err(broken)) => return Some(Err(broken)),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                return Some(Err(text.unwrap_or_else(|| "the core panics".to_owned())));
            }
        }
        next.core.canonical();
        if let Err(broken) = next.core.check_invariants() {
            return Some(Err(format!("node {id}: {broken}")));
        }
        Some(Ok((next, effect)))
    }

    /// Returns false if the event is impossible, or impossible with this value of `lags`.
    fn run(
        &mut self,
        event: &Event,
        lags: bool,
        id: NodeId,
        bound: &Bound,
        explain: bool,
        effect: &mut Effect,
    ) -> Result<bool, String> {
        let before = self.pending.len();
        match event {
            Event::Persist if before == 0 || lags => return Ok(false),
            Event::Persist => {
                self.persist(1, effect)?;
                return Ok(true);
            }
            Event::Crash => {
                self.crash(id, bound, explain);
                return Ok(!lags);
            }
            _ if !self.happen(event, id, bound, effect) => return Ok(false),
            _ => {}
        }
        if lags {
            return Ok(self.pending.len() > before);
        }
        if before == 0 {
            for number in 1.. {
                if self.pending.is_empty() {
                    break;
                }
                self.persist(number, effect)?;
            }
        }
        // With writes pending, a new write must stay pending, too.
        Ok(self.pending.len() == before)
    }

    /// Steps the core for an event that comes from outside the node. Returns false if it is
    /// impossible.
    fn happen(&mut self, event: &Event, id: NodeId, bound: &Bound, effect: &mut Effect) -> bool {
        let status = self.status();
        match event {
            Event::Persist | Event::Crash => false,
            Event::Timeout => status.term < u64::from(bound.terms) && self.time_out(effect),
            Event::Stand => status.term < u64::from(bound.terms) && self.stand(id, effect),
            Event::Again => status.role == Role::Candidate && self.input(Input::Tick, effect),
            Event::Transfer => {
                let can = self.leads() && status.term < u64::from(bound.terms);
                can && self.input(Input::Transfer(None), effect)
            }
            Event::Change(change) => {
                let out = self.core.step(Input::Change(change.clone()));
                let done = matches!(out.changed, Some(Ok(_)));
                self.pending.extend(out.write.iter().cloned());
                effect.take(out);
                done
            }
            Event::Wait => {
                self.clock += 1;
                true
            }
            Event::Beat => self.leads() && self.input(Input::Tick, effect),
            Event::Propose => {
                // The payload is derived from term and index. Two leaders of one term are reported
                // before their entries could be mixed up.
                let text = format!("{}@{}", status.last_index + 1, status.term);
                let propose = Input::Propose(vec![Payload::from(text)]);
                self.leads() && self.input(propose, effect)
            }
            Event::Read => {
                self.asked += 1;
                let read = match bound.quorum_reads {
                    true => Input::Read(u64::from(self.asked)),
                    false => Input::LeasedRead(u64::from(self.asked)),
                };
                status.leader.is_some() && self.input(read, effect)
            }
            // A leader that is no voter any more hands over on its own account.
            Event::Receive(_, Message::TimeoutNow { .. }) if status.term >= bound.terms.into() => {
                false
            }
            Event::Receive(from, message) => {
                let (from, message) = (*from, message.clone());
                self.lapse_for(&message, effect);
                self.input(Input::Receive { from, message }, effect)
            }
        }
    }

    fn status(&self) -> Status {
        self.core.status()
    }

    fn leads(&self) -> bool {
        self.status().role == Role::Leader
    }

    /// Steps the core. Returns true: an input is always possible.
    fn input(&mut self, input: Input, effect: &mut Effect) -> bool {
        if self.core.needs_clock(&input) {
            effect.take(self.core.step(Input::Clock(self.clock)));
        }
        let out = self.core.step(input);
        self.pending.extend(out.write.iter().cloned());
        effect.take(out);
        true
    }

    /// Writes the oldest pending write to disk and notifies the core. `number` is the write's
    /// number; a canonical core counts from the last durable write.
    fn persist(&mut self, number: u64, effect: &mut Effect) -> Result<(), String> {
        if let Some(write) = self.pending.pop_front() {
            self.write(&write)?;
            self.input(Input::Persisted(number), effect);
        }
        Ok(())
    }

    /// The election timeout passes, and every node grants its pre-vote.
    ///
    /// A pre-vote is no promise, and clocks decide whether it is granted. So any node may become a
    /// candidate at any time, which allows more than can really happen. The messages of the
    /// pre-vote make no difference.
    fn stand(&mut self, id: NodeId, effect: &mut Effect) -> bool {
        let said = effect.sends.len();
        if self.status().role != Role::PreCandidate && !self.time_out(effect) {
            return false;
        }
        effect.sends.truncate(said);
        let term = self.status().term + 1;
        let voters: Vec<NodeId> = self.core.membership().members().into_iter().collect();
        for from in voters.into_iter().filter(|n| *n != id) {
            if self.status().role == Role::PreCandidate {
                let granted = true;
                let message = Message::PreVoteReply { term, granted };
                self.input(Input::Receive { from, message }, effect);
            }
        }
        self.status().role == Role::Candidate
    }

    /// Before a vote request is handled, lets enough time pass for this node to give up its leader,
    /// or its own leadership. Until such a request comes, the passing of time makes no difference;
    /// and a request that comes earlier is ignored, which is the same as one that is lost.
    fn lapse_for(&mut self, message: &Message, effect: &mut Effect) {
        let status = self.status();
        let asks = matches!(message, Message::Vote { .. } | Message::PreVote { .. });
        let asks = asks && message.term() >= status.term;
        if asks && status.leader.is_some() {
            let said = effect.sends.len();
            self.depose(effect);
            self.time_out(effect);
            effect.sends.truncate(said);
        }
    }

    fn stands(&self) -> bool {
        matches!(self.status().role, Role::PreCandidate | Role::Candidate)
    }

    /// A leader hears from no quorum for an election timeout. Its heartbeats are lost.
    fn depose(&mut self, effect: &mut Effect) {
        let said = effect.sends.len();
        for _ in 0..2 * ELECTION_TICKS {
            if self.leads() {
                self.input(Input::Tick, effect);
            }
        }
        effect.sends.truncate(said);
    }

    /// Ticks until the node sends pre-vote requests. Returns false if it does not.
    fn time_out(&mut self, effect: &mut Effect) -> bool {
        if self.stands() {
            // A repetition within the timeout is an event of its own: `Event::Again`.
            let said = effect.sends.len();
            self.input(Input::Tick, effect);
            effect.sends.truncate(said);
        }
        self.depose(effect);
        for _ in 0..2 * ELECTION_TICKS {
            let said = effect.sends.len();
            self.input(Input::Tick, effect);
            if effect.sends.len() > said {
                return true;
            }
        }
        false
    }

    fn write(&mut self, write: &Write) -> Result<(), String> {
        let (old, new) = (self.hard, write.hard_state);
        let kept = new.term > old.term || old.vote.is_none() || new.vote == old.vote;
        if new.term < old.term || !kept {
            return Err(format!(
                "term or vote goes back on disk: {old:?} -> {new:?} (I6)"
            ));
        }
        self.hard = new;
        self.commit = write.commit;
        if let Some(first) = write.entries.first() {
            let keep = (first.index - 1) as usize;
            if keep > self.entries.len() {
                return Err("a write leaves a gap in the log".to_owned());
            }
            self.entries.truncate(keep);
            self.entries.extend(write.entries.iter().cloned());
        }
        Ok(())
    }

    /// The node crashes and restarts in one step: a node that stays down is the same as a node to
    /// which nothing happens. A write that reached the disk before the core was notified is the
    /// same as a write whose resulting messages are all still in flight.
    fn crash(&mut self, id: NodeId, bound: &Bound, explain: bool) {
        self.pending.clear();
        if bound.reads > 0 {
            self.lives += 1;
        }
        (self.asked, self.clock) = (0, 0);
        self.core = Core::new(Start {
            id,
            settings: settings(bound, explain),
            seed: u64::from(self.lives),
            hard_state: self.hard,
            base: self.core.base().clone(),
            entries: self.entries.clone(),
            applied: 0,
            commit: self.commit,
            bootstrapped: true,
            state_lost: false,
        });
        if bound.leases {
            self.core.step(Input::Leases(true));
        }
    }

    /// Whether `message` from `from` can have no effect here, now or later.
    ///
    /// This holds for a reply of a term that is over, or that is over for this node. The term is on
    /// disk, so even a crash does not bring it back, and the sender of the request does not send it
    /// again in that term.
    pub fn is_deaf_to(&self, from: NodeId, message: &Message) -> bool {
        let status = self.core.status();
        let over = |role| (status.term, status.role) != (message.term(), role);
        message.term() <= self.hard.term
            && match message {
                Message::VoteReply { granted, .. } => {
                    !granted || over(Role::Candidate) || !self.core.wants_vote_of(from)
                }
                Message::AppendReply { .. }
                | Message::HeartbeatReply { .. }
                | Message::LeaseGrant { .. } => over(Role::Leader),
                _ => false,
            }
    }
}

fn settings(bound: &Bound, explain: bool) -> Settings {
    Settings {
        election_ticks: ELECTION_TICKS,
        heartbeat_ticks: 1,
        lease_time: bound.leases.into(),
        grant_time: bound.leases.into(),
        max_append_bytes: if bound.whole_appends { 1 << 30 } else { 1 },
        // Limits that are never reached, as `Core::canonical` requires.
        max_inflight: 1 << 20,
        max_inflight_bytes: 1 << 30,
        max_uncommitted_bytes: 1 << 30,
        cache_bytes: 1 << 30,
        explain,
    }
}
