//! What the Raft task does to hand over leadership, before a planned stop or on request, and for
//! the clients whose commands are in the log at that time.

use super::Consensus;
use super::events::TransferDone;
use crate::replica::error::{ProposeError, TransferError};
use raft_protocol::{Index, Input, Message, NodeId, Role};
use tokio::sync::oneshot;
use world::clock::{Duration, Instant, suspended};

/// A leader hands over when it could apply nothing for this many election timeouts. The number is
/// high because a large flush may take seconds, on the next leader too.
const STUCK_TIMEOUTS: u32 = 20;
/// A shorter suspension of the machine cannot be told from a delay between reading two clocks.
const SUSPENSION: Duration = Duration::from_secs(1);

/// The state of a transfer, as far as the core does not have it.
#[derive(Default)]
pub(super) struct StepAside {
    /// This node is about to stop.
    stops: bool,
    /// Waits for the end of [`Replica::step_aside`](crate::replica::Replica::step_aside).
    done: Option<oneshot::Sender<()>>,
    /// Waits for the end of [`Replica::transfer`](crate::replica::Replica::transfer).
    asked: Option<TransferDone>,
    /// The follower that the core handed over to at the end of the last turn.
    target: Option<NodeId>,
    /// Set after a successful transfer: until then, clients whose commands are in the log wait for
    /// the new leader to commit them.
    answer_until: Option<Instant>,
    /// The last value of [`Input::Decline`].
    declines: bool,
    /// This leader has tried to hand over because its disk is short.
    gave_way: bool,
    /// The applied index at the last tick.
    applied: Index,
    /// Ticks in a row at which it had not risen, although there was work for the apply task.
    stuck_ticks: u32,
    /// For how long the machine had been suspended when this node was elected.
    suspended: Duration,
}

impl StepAside {
    /// This node leads, perhaps again. It commits what is in its log itself.
    pub(super) fn elected(&mut self) {
        self.answer_until = None;
        self.gave_way = false;
        self.suspended = suspended();
    }
}

impl Consensus {
    pub(super) fn step_aside(&mut self, done: oneshot::Sender<()>) {
        self.step_aside.stops = true;
        self.step_aside.done = Some(done);
        self.decline();
        self.step(Input::Transfer(None));
    }

    /// Hands over because an operator asks for it. A transfer that is under way counts for all who
    /// ask meanwhile; the last one is told.
    pub(super) fn transfer(&mut self, to: Option<NodeId>, done: TransferDone) {
        let status = self.core.status();
        let own = self.shared.options.node;
        if status.role != Role::Leader {
            let leader = status.leader;
            let _ = done.send(Err(TransferError::NotLeader { leader }));
        } else if to == Some(own) {
            let _ = done.send(Ok(own));
        } else {
            self.step_aside.asked = Some(done);
            self.step(Input::Transfer(to));
        }
    }

    /// Tells the core whether to refuse leadership that another member hands over. A node that
    /// stops, is sick or has little space on its disk would only have to hand it on. But little
    /// space is better than a sick leader.
    pub(super) fn decline(&mut self) {
        let leader = self.core.status().leader;
        let relieves = leader.is_some_and(|leader| self.shared.ailment_of(leader).is_some());
        let is_short = self.shared.space.is_short() && !relieves;
        let declines = self.step_aside.stops || self.care.ailment.is_some() || is_short;
        if declines != std::mem::replace(&mut self.step_aside.declines, declines) {
            self.step(Input::Decline(declines));
        }
    }

    /// Hands over when the disk becomes short, before it refuses writes. Tries once: if no other
    /// member has more space, it is no help to try again.
    ///
    /// Not while it sends a snapshot. That takes space on the disk of whoever leads, so the next
    /// leader would hand over for the same reason, and each begins the snapshot anew.
    fn give_way(&mut self) {
        let leads = self.core.status().role == Role::Leader;
        let may = !self.step_aside.gave_way && !self.snapshots.is_sending();
        if leads && self.shared.space.is_short() && may {
            self.step_aside.gave_way = true;
            world::mark!("transfer: because the disk is short");
            self.step(Input::Transfer(None));
        }
    }

    /// Ends the term of a leader whose machine was suspended, before it proposes or reads. The log
    /// time has stood still, and only the beginning of a term measures that as an outage.
    pub(super) fn step_down_after_suspension(&mut self) {
        if self.role == Role::Leader && suspended() > self.step_aside.suspended + SUSPENSION {
            self.step(Input::StepDown);
        }
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.step_aside.stuck_ticks >= STUCK_TIMEOUTS * self.shared.options.election_ticks
    }

    /// Hands over when nothing is applied any more, as when the state file hangs. The core does not
    /// notice that while the log can be written. Tries again after each election timeout.
    fn watch_apply(&mut self) {
        let applied = self.shared.apply.applied();
        let awaits_flush = self.shared.apply.budget() == 0;
        let state = &mut self.step_aside;
        let stands = std::mem::replace(&mut state.applied, applied) == applied;
        state.stuck_ticks = match stands && (awaits_flush || self.handed_bytes > 0) {
            true => state.stuck_ticks.wrapping_add(1),
            false => 0,
        };
        let due = state
            .stuck_ticks
            .is_multiple_of(self.shared.options.election_ticks);
        if due && self.role == Role::Leader && self.is_stuck() {
            self.step(Input::Transfer(None));
        }
        if self.step_aside.stuck_ticks == STUCK_TIMEOUTS * self.shared.options.election_ticks {
            let site = self.shared.site;
            tracing::warn!(
                group = site.group,
                node = site.node,
                "nothing was applied for {STUCK_TIMEOUTS} election timeouts: the state file may \
                 hang; this member leaves the lead to others"
            );
        }
    }

    pub(super) fn step_aside_tick(&mut self, now: Instant) {
        self.watch_apply();
        self.decline();
        self.give_way();
        if self.step_aside.answer_until.is_some_and(|end| now >= end) {
            self.step_aside.answer_until = None;
            self.fail_waiters("leadership moved");
        }
    }

    /// This node is not the leader, or not any more.
    pub(super) fn deposed(&mut self) {
        let options = &self.shared.options;
        if let Some(target) = self.step_aside.target.take() {
            world::mark!("transfer: another member takes over");
            // The new leader has the whole log of this one, and commits it.
            let timeout = options.tick * options.election_ticks;
            self.step_aside.answer_until = Some(world::clock::now() + timeout);
            let leader = Some(target);
            for (_, waiter) in std::mem::take(&mut self.proposals) {
                let _ = waiter.reply.send(Err(ProposeError::NotLeader { leader }));
            }
        } else if self.step_aside.answer_until.is_none() {
            // The next leader may or may not commit these commands.
            self.fail_waiters("leadership moved");
        }
    }

    /// Notes at the end of a turn whether a transfer is under way, and reports its end.
    pub(super) fn finish_step_aside(&mut self) {
        // When a whole cluster stops, the other members may have exited already.
        while let Some(target) = self.core.transfer_target()
            && !self.peers.is_connected(target)
        {
            let term = self.core.status().term;
            let message = Message::TimeoutRefused { term };
            self.step(Input::Receive {
                from: target,
                message,
            });
        }
        self.step_aside.target = self.core.transfer_target();
        self.tell_outcome();
        if self.step_aside.done.is_none() || self.step_aside.target.is_some() {
            return;
        }
        // A leader without a target has found nobody. A deposed one stays until its clients have
        // their answers and can be sent to the next leader.
        let deposed = self.step_aside.answer_until.is_some();
        let leader_is_known = self.core.status().leader.is_some();
        let over = !deposed || leader_is_known && self.waiters.is_empty();
        if over && let Some(done) = self.step_aside.done.take() {
            let _ = done.send(());
        }
    }

    /// Answers who asked for a transfer, once its outcome is known.
    fn tell_outcome(&mut self) {
        if self.step_aside.target.is_some() || self.step_aside.asked.is_none() {
            return;
        }
        let (status, own) = (self.core.status(), self.shared.options.node);
        let handed_over = self.step_aside.answer_until.is_some();
        if let Some(outcome) = outcome(own, status.role, status.leader, handed_over)
            && let Some(asked) = self.step_aside.asked.take()
        {
            let _ = asked.send(outcome);
        }
    }
}

/// The outcome of a transfer that is over, from the present role and leader; `None`: the new leader
/// has not been heard yet. It need not be the target, as another member may have been elected.
fn outcome(
    own: NodeId,
    role: Role,
    leader: Option<NodeId>,
    handed_over: bool,
) -> Option<Result<NodeId, TransferError>> {
    match leader {
        _ if role == Role::Leader => Some(Err(TransferError::Nobody { leader: own })),
        Some(leader) if handed_over => Some(Ok(leader)),
        None if handed_over => None,
        // Deposed in the turn in which it was asked, or nobody was elected in time.
        leader => Some(Err(TransferError::NotLeader { leader })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_names_who_leads_not_who_was_asked_to() {
        let during = |leader| outcome(1, Role::Follower, leader, true);
        assert_eq!(during(None), None, "it waits");
        assert_eq!(during(Some(3)), Some(Ok(3)));
        let refused = outcome(1, Role::Leader, Some(1), false);
        assert_eq!(refused, Some(Err(TransferError::Nobody { leader: 1 })));
        let late = outcome(1, Role::Follower, None, false);
        assert_eq!(late, Some(Err(TransferError::NotLeader { leader: None })));
    }
}
