//! Linearizable reads without a log entry: ReadIndex (thesis §6.4), in batches.
//!
//! A read needs a quorum whose members had voted in no later term when it arrived. The leader knows
//! that of itself, and of a follower that forwards the read. For a leased read of its own, it
//! assumes it of those whose `lease` lasts. If they are a quorum, it answers at once.
//!
//! Otherwise it takes a heartbeat round. One that a quorum answers proves that the sender still led
//! when the round began. So a round serves exactly the reads that arrived before it began.

use crate::core::Core;
use crate::input::{ReadOutcome, ReadRefusal};
use crate::leader_state::{LeaderState, ReadRequest};
use crate::message::Message;
use crate::types::{Index, NodeId};

/// Rounds in flight that serve reads. While there are as many, further reads gather for the next
/// round.
const MAX_ROUNDS: usize = 12;
/// Reads that wait for a round at a leader, or for the leader's answer at a follower. More are
/// refused.
const MAX_READS: usize = 16_384;

impl Core {
    /// Handles [`Input::Read`](crate::Input::Read), or with `may_lease` a leased read.
    pub(crate) fn read(&mut self, id: u64, may_lease: bool) {
        if self.leader_state.is_some() {
            return self.queue_read(self.id, self.incarnation, id, may_lease);
        }
        match self.leader {
            Some(leader) if self.forwarded.len() < MAX_READS => {
                why!(self, "read {id}: ask the leader {leader}");
                self.forwarded.insert(id, self.settings.election_ticks);
                let message = Message::ReadIndex {
                    term: self.hard.term,
                    incarnation: self.incarnation,
                    id,
                };
                self.send_durable(leader, message);
            }
            _ => {
                why!(self, "read {id}: no leader known -> refuse");
                self.answer(id, Err(ReadRefusal::NoLeader));
            }
        }
    }

    /// Answers a read of this node's driver.
    fn answer(&mut self, id: u64, result: Result<Index, ReadRefusal>) {
        self.out.reads.push(ReadOutcome { id, result });
    }

    /// Answers a read of this node's driver or of a follower.
    fn reply(&mut self, read: ReadRequest, result: Result<Index, ReadRefusal>) {
        let (node, incarnation, id) = read;
        if node == self.id {
            return self.answer(id, result);
        }
        let message = Message::ReadIndexReply {
            term: self.hard.term,
            incarnation,
            id,
            index: result.ok(),
        };
        self.send_durable(node, message);
    }

    /// Whether this leader can answer a read that has just come from `asker` without a round.
    fn is_confirmed(&self, asker: NodeId, may_lease: bool) -> bool {
        let has_lease = may_lease && self.may_hold_lease();
        let may_answer = |l: &&LeaderState| self.commit >= l.noop_index;
        let Some(leader_state) = self.leader_state.as_ref().filter(may_answer) else {
            return false;
        };
        let is_leased = |node| {
            let p = leader_state.progress.get(&node);
            has_lease && p.is_some_and(|p| self.clock < p.leased_until)
        };
        let confirms = |node| node == self.id || node == asker || is_leased(node);
        self.log.membership().is_quorum_of(confirms)
    }

    /// Answers a read at the leader, or queues it and begins a round for it if possible.
    fn queue_read(&mut self, node: NodeId, incarnation: u64, id: u64, may_lease: bool) {
        let commit = self.commit;
        if self.is_confirmed(node, may_lease) {
            why!(
                self,
                "read {id} of {node}: a quorum without a round -> read index {commit}"
            );
            return self.reply((node, incarnation, id), Ok(commit));
        }
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        if leader_state.queue.len() >= MAX_READS {
            return self.reply((node, incarnation, id), Err(ReadRefusal::NoLeader));
        }
        leader_state.queue.push((node, incarnation, id));
        if commit < leader_state.noop_index {
            why!(
                self,
                "read {id}: no entry of this term is committed yet -> wait"
            );
        } else if leader_state.rounds.len() < MAX_ROUNDS {
            why!(self, "read {id}: begin a round");
            self.start_round();
        } else {
            why!(self, "read {id}: wait for the next round");
        }
    }

    /// Handles a read that a follower forwarded. `current` says whether it is in this node's term.
    pub(crate) fn on_read_index(&mut self, from: NodeId, incarnation: u64, id: u64, current: bool) {
        if self.leader_state.is_some() && current {
            // `false`: the request does not say whether its read may use a lease.
            return self.queue_read(from, incarnation, id, false);
        }
        why!(self, "read {id} of {from}: not its leader -> refuse");
        self.reply((from, incarnation, id), Err(ReadRefusal::NoLeader));
    }

    pub(crate) fn on_read_index_reply(&mut self, incarnation: u64, id: u64, index: Option<Index>) {
        // Or else the read would wait until the next append or heartbeat says so.
        self.learn_commit(index.unwrap_or(0));
        // Ids may repeat after a restart: an answer to an earlier run does not fit a read of this
        // one.
        if incarnation == self.incarnation && self.forwarded.remove(&id).is_some() {
            self.answer(id, index.ok_or(ReadRefusal::NoLeader));
        }
    }

    /// Answers the reads of every round that a quorum has confirmed. Begins the next round if reads
    /// gathered meanwhile.
    pub(crate) fn finish_rounds(&mut self) {
        while let Some(number) = self.oldest_round() {
            if !self.is_quorum_with(true, |p| p.round >= number) {
                break;
            }
            let rounds = self.leader_state.as_mut().map(|l| &mut l.rounds);
            let Some(round) = rounds.and_then(|rounds| rounds.pop_front()) else {
                break;
            };
            why!(
                self,
                "a quorum answered round {number} -> read index {}",
                round.index
            );
            let reads = round.reads.into_iter();
            reads.for_each(|read| self.reply(read, Ok(round.index)));
        }
        let may_begin = |l: &LeaderState| {
            !l.queue.is_empty() && l.rounds.len() < MAX_ROUNDS && self.commit >= l.noop_index
        };
        if self.leader_state.as_ref().is_some_and(may_begin) {
            self.start_round();
        }
    }

    /// The number of the oldest round that waits for a quorum.
    fn oldest_round(&self) -> Option<u64> {
        let rounds = &self.leader_state.as_ref()?.rounds;
        rounds.front().map(|round| round.number)
    }

    /// Refuses all reads that waited for a quorum, when leadership is lost.
    pub(crate) fn refuse_reads(&mut self, leader_state: LeaderState) {
        let rounds = leader_state.rounds.into_iter();
        let reads = rounds.flat_map(|r| r.reads).chain(leader_state.queue);
        reads.for_each(|read| self.reply(read, Err(ReadRefusal::Deposed)));
    }

    /// Refuses all forwarded reads, when the term in which the leader was asked is over.
    pub(crate) fn drop_forwarded(&mut self) {
        for id in std::mem::take(&mut self.forwarded).into_keys() {
            self.answer(id, Err(ReadRefusal::NoLeader));
        }
    }

    /// Counts a tick for the forwarded reads, and refuses those whose time is up.
    pub(crate) fn expire_forwarded(&mut self) {
        let mut expired = Vec::new();
        self.forwarded.retain(|id, ticks_left| {
            *ticks_left = ticks_left.saturating_sub(1);
            if *ticks_left == 0 {
                expired.push(*id);
            }
            *ticks_left > 0
        });
        for id in expired {
            why!(
                self,
                "read {id}: the leader did not answer in time -> refuse"
            );
            self.answer(id, Err(ReadRefusal::NoLeader));
        }
    }
}
