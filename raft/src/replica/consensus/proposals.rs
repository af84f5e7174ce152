//! Decides when clients' commands are proposed.
//!
//! If the state machine cannot keep up, commands wait before they enter the log, not in it. A read
//! has to wait until everything that is committed is applied, so few entries should be committed
//! and not applied.

use super::Consensus;
use crate::measure::{Limit, Stage};
use crate::replica::error::ProposeError;
use crate::replica::net::wire::stamp;
use raft_protocol::{Entry, Index, Input, Payload, Proposed, Role};
use std::time::Duration;
use world::clock::Instant;

/// Limit for the bytes of commands that a leader has proposed and not applied; the last command may
/// exceed it. It is small because reads wait for them, but large enough to keep the log busy.
const AHEAD_BYTES: usize = 8 << 20;
/// The limit is also at most the bytes that may be applied before a flush must be complete, divided
/// by this. So the fuller the overlay, the slower it fills.
const AHEAD_PART: usize = 8;
/// Limit for the bytes of commands in one write to the log; the last command may exceed it.
const WRITE_BYTES: usize = 1 << 20;
/// While commands wait, the disk is checked this often.
const DISK_CHECK: Duration = Duration::from_secs(1);

impl Consensus {
    /// Bytes of commands that may be proposed now.
    fn budget(&self) -> usize {
        if self.role != Role::Leader {
            return usize::MAX; // The core refuses them at once.
        }
        let budget = self.shared.apply.budget();
        let most = AHEAD_BYTES.min(budget.div_ceil(AHEAD_PART));
        let not_handed = self.core.entries(self.handed + 1, Index::MAX, usize::MAX);
        let ahead = self.handed_bytes + not_handed.iter().map(Entry::size).sum::<usize>();
        most.saturating_sub(ahead)
    }

    /// Proposes the waiting commands, as far as the limits allow. Usually they are one write to the
    /// log. Long ones are split into several, so that the first are applied while the next are
    /// written.
    pub(super) fn propose(&mut self) {
        // While leadership is handed over, commands wait here. Soon the next leader is known, or
        // the transfer has failed.
        if self.proposals.is_empty() || self.core.transfer_target().is_some() {
            return;
        }
        let mut budget = self.budget();
        while budget > 0 && !self.proposals.is_empty() {
            match self.propose_some(budget.min(WRITE_BYTES)) {
                None => return,
                Some(bytes) => budget = budget.saturating_sub(bytes),
            }
        }
        if budget == 0 && !self.proposals.is_empty() {
            world::mark!("propose: commands wait for those before to be applied");
            self.shared.measures.hit(Limit::ApplyWindow);
        }
    }

    /// Lets a leader find out that its disk hangs while commands wait for a flush. Such a flush
    /// never ends, and no command enters the log before it does. So without this check the log
    /// would have nothing to write, and the leader would stay forever.
    pub(super) fn check_disk(&mut self, now: Instant) {
        let waits = self.handed_bytes > 0 || !self.proposals.is_empty();
        if !waits {
            self.disk_checked = now;
        } else if now.saturating_duration_since(self.disk_checked) >= DISK_CHECK {
            self.disk_checked = now;
            self.step(Input::CheckDisk);
        }
    }

    /// Proposes the first waiting commands in one write, until they have at least `most` bytes.
    /// Returns their bytes, or `None` if they have to wait.
    fn propose_some(&mut self, most: usize) -> Option<usize> {
        // While throttled, commands may wait for so long that their clients have gone.
        if self.throttle.is_on() {
            self.proposals
                .retain(|(_, waiter)| !waiter.reply.is_closed());
        }
        let (mut bytes, mut offered) = (0, 0);
        let lengths = self.proposals.iter().map(|(command, _)| command.len());
        let lengths = lengths.take_while(|length| {
            let more = bytes < most;
            bytes += length;
            offered += usize::from(more);
            more
        });
        let now = world::clock::now();
        let admitted = self.throttle.admit(now, lengths);
        if admitted < offered {
            world::mark!("throttle: proposals wait for a member that catches up");
            self.shared.measures.hit(Limit::Throttle);
        }
        if admitted == 0 {
            return None;
        }
        let time_ms = self.shared.raft.log_time();
        let (mut payloads, mut waiters) = (Vec::new(), Vec::new());
        for (mut command, waiter) in self.proposals.drain(..admitted) {
            stamp(&mut command, time_ms);
            waiter.watch.end(Stage::Queue, now);
            payloads.push(command);
            waiters.push(waiter);
        }
        let bytes = payloads.iter().map(Payload::len).sum();
        let output = self.core.step(Input::Propose(payloads));
        let proposed = output.proposed;
        for (i, waiter) in waiters.into_iter().enumerate() {
            let error = match proposed {
                Some(Proposed::Accepted { term, first }) => {
                    self.waiters.insert(first + i as u64, (term, waiter));
                    continue;
                }
                Some(Proposed::NotLeader { leader }) => ProposeError::NotLeader { leader },
                Some(Proposed::Busy) | None => ProposeError::Busy,
            };
            let _ = waiter.reply.send(Err(error));
        }
        self.carry_out(output);
        Some(bytes)
    }
}

#[cfg(test)]
#[path = "proposals_tests.rs"]
mod tests;
