//! What the Raft task measures: the stages of commands and reads, and elections.

use super::Consensus;
use crate::measure::Stage;
use crate::replica::apply::events::Query;
use raft_protocol::{Index, Role, RoleChange, Term};
use world::clock::{Instant, now};

/// The last terms that were counted.
#[derive(Default)]
pub(super) struct Counted {
    campaigned: Term,
    led: Term,
}

impl Consensus {
    /// Ends the stages of the commands that this turn has found synced or committed.
    pub(super) fn time_commands(&self, at: Instant) {
        if self.waiters.is_empty() {
            return;
        }
        let synced = self.core.status().synced_index;
        self.end_stage(Stage::Sync, synced.max(self.apply_through), at);
        self.end_stage(Stage::Replicate, self.apply_through, at);
    }

    fn end_stage(&self, stage: Stage, through: Index, at: Instant) {
        for (_, (_, waiter)) in self.waiters.range(..=through).rev() {
            // Then it has ended for all earlier ones too.
            if !waiter.watch.end(stage, at) {
                break;
            }
        }
    }

    /// A majority has confirmed the leader for reads that the core was asked about at `asked`.
    pub(super) fn time_reads(&self, queries: &[Query], asked: Instant) {
        let at = now();
        let took = at.saturating_duration_since(asked);
        self.shared.measures.read_confirmations.observe(took);
        for query in queries {
            query.watch.end(Stage::Confirm, at);
        }
    }

    pub(super) fn count_role(&mut self, change: &RoleChange) {
        let (measures, counted) = (&self.shared.measures, &mut self.counted);
        let campaigns = matches!(change.role, Role::Candidate | Role::Leader);
        if campaigns && change.term > counted.campaigned {
            counted.campaigned = change.term;
            measures.elections.add(1);
        }
        if change.leader.is_some() && change.term > counted.led {
            counted.led = change.term;
            measures.leader_changes.add(1);
        }
    }
}
