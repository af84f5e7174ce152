//! A canonical form of a core, for programs that visit every reachable state within a bound. Cores
//! that behave alike become equal, so such a program visits them once.

use crate::core::Core;
use crate::rng::Rng;
use crate::types::NodeId;

impl Core {
    /// Brings the core into canonical form:
    ///
    /// - All clocks are reset. The search itself decides when a timeout passes.
    /// - Writes are renumbered: the oldest one that is not durable gets number 1.
    /// - A message that waits twice for the same write waits once.
    /// - Nothing counts as in flight to a follower, or as uncommitted.
    ///
    /// So the search must set `heartbeat_ticks` to 1, and `max_inflight`, `max_inflight_bytes` and
    /// `max_uncommitted_bytes` so high that they are never reached.
    pub fn canonical(&mut self) {
        self.rng = Rng::new(0);
        self.elapsed = 0;
        self.suspicion = None;
        self.timeout = self.settings.election_ticks;
        for ticks_left in self.forwarded.values_mut() {
            *ticks_left = self.settings.election_ticks;
        }
        let shift = self.outbox.renumber();
        self.log.renumber(shift);
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.rewind();
        }
    }

    /// Draws new random numbers from here on. All canonical cores have the same.
    pub fn reseed(&mut self, seed: u64) {
        self.rng = Rng::new(seed);
        self.draw_timeout();
    }

    /// Whether a vote from `from` would change anything: this node is a candidate and does not have
    /// it yet.
    pub fn wants_vote_of(&self, from: NodeId) -> bool {
        self.role == crate::types::Role::Candidate && !self.votes.contains(&from)
    }
}
