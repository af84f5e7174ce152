//! Leadership transfer (thesis §3.10). A leader that is about to stop hands over to a follower that
//! has its whole log. Nobody then waits for an election timeout.
//!
//! ```text
//!  leader                                 target
//!    │ refuses proposals                    │
//!    │── Append ───────────────────────────▶│
//!    │◀───── synced through the last entry ─│
//!    │── TimeoutNow ───────────────────────▶│ becomes candidate at once, without pre-votes
//!    │◀─────────────── Vote { transfer } ───│
//!    │ follows the higher term              │
//! ```
//!
//! The leader proposes nothing meanwhile: the target would lack the new entry, and lose the
//! election. Reads continue, without a lease. If the target refuses, or does not win within an
//! election timeout, the leader continues to lead.

use crate::core::Core;
use crate::leader_state::Transfer;
use crate::message::Message;
use crate::progress::{Progress, ProgressState};
use crate::types::{Index, NodeId, Term};
use std::cmp::Reverse;

impl Core {
    /// The follower that this leader hands over to; `None` if no transfer is under way.
    pub fn transfer_target(&self) -> Option<NodeId> {
        let transfer = self.leader_state.as_ref()?.transfer.as_ref()?;
        transfer.targets.last().copied()
    }

    /// Handles [`Input::Transfer`](crate::Input::Transfer).
    pub(crate) fn transfer(&mut self, to: Option<NodeId>) {
        let (voters, limit) = (&self.log.membership().voters, self.settings.election_ticks);
        let Some(leader_state) = &mut self.leader_state else {
            return why!(self, "not leading -> nothing to transfer");
        };
        if leader_state.transfer.is_some() {
            return why!(self, "a transfer is under way -> no other");
        }
        let followers = leader_state.progress.iter();
        let mut targets: Vec<(Reverse<u32>, Index, Reverse<NodeId>)> = followers
            .filter(|(node, p)| {
                let wanted = to.is_none_or(|to| to == **node);
                wanted && voters.contains_key(node) && can_take_over(p, limit)
            })
            .map(|(node, p)| (Reverse(p.failed_transfers), p.matched, Reverse(*node)))
            .collect();
        // Who did not take over before comes last. Of the others the best match is the target: it
        // has the least to catch up on.
        targets.sort_unstable();
        let targets: Vec<NodeId> = targets.into_iter().map(|(.., node)| node.0).collect();
        let Some(target) = targets.last().copied() else {
            return why!(self, "no voter can take over -> continue to lead");
        };
        why!(self, "hand over to {target} -> no proposals until then");
        leader_state.transfer = Some(Transfer {
            targets,
            ticks_left: limit,
        });
        self.urge_target();
    }

    /// Tells the target to take over, if it has synced the whole log.
    pub(crate) fn urge_target(&mut self) {
        let Some(target) = self.transfer_target() else {
            return;
        };
        let last = self.log.last_index();
        if self.progress(target).is_some_and(|p| p.matched == last) {
            why!(self, "{target} has the whole log -> it may take over");
            let term = self.hard.term;
            self.give_up_lease();
            self.send(target, Message::TimeoutNow { term });
        }
    }

    /// Counts a tick of a transfer, and gives up when its time is over.
    pub(crate) fn transfer_tick(&mut self) {
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        let Some(transfer) = &mut leader_state.transfer else {
            return;
        };
        transfer.ticks_left = transfer.ticks_left.saturating_sub(1);
        if transfer.ticks_left == 0 {
            let target = transfer.targets.last();
            if let Some(p) = target.and_then(|target| leader_state.progress.get_mut(target)) {
                p.failed_transfers += 1;
            }
            leader_state.transfer = None;
            why!(self, "nobody took over in time -> continue to lead");
        }
    }

    /// Handles the leader's request to take over.
    pub(crate) fn on_timeout_now(&mut self, from: NodeId, term: Term) {
        if !self.on_leader_contact(from, term) {
            return;
        }
        // A leader that leaves the group must not stay because all others have little space.
        let leaves = !self.log.membership().voters.contains_key(&from);
        let refusal = if self.declines && !leaves {
            Some("this node declines leadership")
        } else if !self.log.membership().voters.contains_key(&self.id) {
            Some("this node is no voter")
        } else {
            self.not_leading_reason()
        };
        if let Some(reason) = refusal {
            why!(self, "{from} hands over: {reason} -> refuse");
            return self.send_durable(from, Message::TimeoutRefused { term });
        }
        self.campaign(true);
    }

    /// Continues with the next target, if there is one.
    pub(crate) fn on_timeout_refused(&mut self, from: NodeId) {
        if self.transfer_target() != Some(from) {
            return;
        }
        if let Some(leader_state) = &mut self.leader_state
            && let Some(transfer) = &mut leader_state.transfer
        {
            transfer.targets.pop();
            if transfer.targets.is_empty() {
                leader_state.transfer = None;
                return why!(self, "{from} refuses to take over -> continue to lead");
            }
        }
        why!(self, "{from} refuses to take over -> ask the next");
        self.urge_target();
    }
}

/// Whether a follower answered recently, and receives entries.
fn can_take_over(p: &Progress, election_ticks: u32) -> bool {
    p.silent <= election_ticks / 2 && p.state != ProgressState::Snapshot && !p.withheld
}
