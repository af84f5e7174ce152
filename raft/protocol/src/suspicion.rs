//! An early election when the leader's process has died. Its connections end at once then, long
//! before an election timeout.
//!
//! ```text
//!   Closed ── a heartbeat interval ──▶ given up ── a tick ──▶ the highest voter asks
//!      ▲                                                          │ a tick
//!      └── any word of the leader ends it                         ▼ the next one asks, ...
//! ```
//!
//! A firewall ends connections too, so this proves nothing. It only shortens one timeout:
//! pre-votes, votes, leases and the quorums of reads stay as they are. The voters take turns, or
//! they would split the vote. One whose log is behind loses its pre-vote, which costs one tick.

use crate::core::Core;
use crate::types::{NodeId, Role};

impl Core {
    /// Handles [`Input::Closed`](crate::Input::Closed).
    pub(crate) fn closed(&mut self, node: NodeId) {
        if self.role == Role::Follower && self.leader == Some(node) {
            why!(self, "the connection of the leader has ended -> suspect it");
            self.suspicion.get_or_insert(0);
        }
    }

    /// Handles [`Input::Reopened`](crate::Input::Reopened).
    pub(crate) fn reopened(&mut self, node: NodeId) {
        if self.leader == Some(node) && self.suspicion.take().is_some() {
            why!(self, "the leader has connected again -> trust it");
        }
    }

    /// Counts a tick of a suspicion. The voters' turns begin only when a lease has ended.
    pub(crate) fn suspicion_tick(&mut self) {
        let most = match self.withholds_vote() {
            true => self.settings.heartbeat_ticks,
            false => u32::MAX,
        };
        self.suspicion = self.suspicion.map(|ticks| (ticks + 1).min(most));
    }

    /// Whether a suspected leader has missed a heartbeat.
    pub(crate) fn has_given_up(&self) -> bool {
        self.suspicion > Some(self.settings.heartbeat_ticks)
    }

    /// Whether it is time for this node to ask for the place of a suspected leader.
    pub(crate) fn has_its_turn(&self) -> bool {
        self.suspicion.is_some_and(|ticks| {
            let voters = self.log.membership().all_voters().into_iter();
            let before = voters.filter(|node| *node > self.id && Some(*node) != self.leader);
            ticks >= self.settings.heartbeat_ticks + 2 + before.count() as u32
        })
    }
}
