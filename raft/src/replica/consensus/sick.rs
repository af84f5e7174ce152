//! What the Raft task does so that one [sick](crate::replica::health) member neither stops nor
//! slows its group.
//!
//! | this member | does |
//! |---|---|
//! | is sick, and leads | hands over to one that is well |
//! | is sick, and follows | declines leadership, and sends readers to the leader |
//! | leads a full one | sends it no entries while the others are a majority |
//! | leads any sick one | does not slow down clients for it |

use super::Consensus;
use crate::replica::apply::events::Apply;
use crate::replica::health::room::{Starved, fitting};
use crate::replica::health::{PERIOD, Symptoms};
use crate::replica::log_task::LogOp;
use crate::space::Claim;
use raft_api::Ailment;
use raft_protocol::{Entry, Index, Input, Message, NodeId, Role, Supply};
use std::collections::BTreeMap;
use std::time::Duration;
use world::clock::Instant;

/// A disk hangs when one write takes this many election timeouts.
const HANGS_TIMEOUTS: u32 = 3;
/// Election timeouts between two attempts to hand over. Writes wait for up to one during each.
const RETRY_TIMEOUTS: u32 = 4;
/// For a slow disk that pause doubles, until it has made no attempt for this long. What only
/// leaders do, such as sending a snapshot, may be what makes a disk slow.
const CALM: Duration = Duration::from_secs(600);

/// What the Raft task remembers of that.
#[derive(Default)]
pub(super) struct Care {
    /// That of this member.
    pub(super) ailment: Option<Ailment>,
    /// When it last tried to hand over.
    tried: Option<Instant>,
    /// How often it has tried that for a slow disk.
    slow_attempts: u32,
    probed: Option<Instant>,
    /// `None` unless it leads.
    leading: Option<Leading>,
}

#[derive(Default)]
struct Leading {
    ticks: u32,
    /// The end of the log when the last election timeout began, and when this one did. A follower
    /// that lacks the first does not keep up.
    ends: (Index, Index),
    /// What the core was told, where that is not the log.
    supplies: BTreeMap<NodeId, Supply>,
}

impl Care {
    /// This member does not lead, or not any more.
    pub(super) fn stand_down(&mut self) {
        self.leading = None;
    }
}

impl Consensus {
    pub(super) fn care_tick(&mut self, now: Instant) {
        self.examine(now);
        self.find_laggards();
        if self.role == Role::Leader {
            self.supply(now);
            self.hand_over(now);
        }
        let has_rested = self.care.probed.is_none_or(|at| now >= at + PERIOD);
        if has_rested && self.shared.vitals.is_probe_due(now) {
            self.care.probed = Some(now);
            let _ = self.log.send(LogOp::Probe);
        }
    }

    fn election_timeout(&self) -> Duration {
        self.shared.options.tick * self.shared.options.election_ticks
    }

    fn examine(&mut self, now: Instant) {
        let shared = &self.shared;
        let symptoms = Symptoms {
            hangs_after: self.election_timeout() * HANGS_TIMEOUTS,
            is_stuck: self.is_stuck(),
            is_full: shared.space.is_full(0),
            is_outgrown: shared.transfers.outgrown(shared.apply.applied()).is_some(),
            live_bytes: shared.apply.snapshot_bytes(),
            leads: (self.role == Role::Leader).then(|| self.core.membership()),
        };
        let ailment = shared
            .vitals
            .examine(shared.site.node, &symptoms, now)
            .ailment;
        if ailment == std::mem::replace(&mut self.care.ailment, ailment) {
            return;
        }
        let (group, node) = (shared.site.group, shared.site.node);
        match ailment.map(Ailment::predicate) {
            Some(what) => tracing::warn!(group, node, "this member is sick: its disk {what}"),
            None => tracing::info!(group, node, "this member is well again"),
        }
        if ailment == Some(Ailment::Hangs) {
            shared.apply.send(Apply::RefuseReads);
        }
    }

    fn find_laggards(&mut self) {
        let (status, timeout) = (self.core.status(), self.shared.options.election_ticks);
        let mut end = 0;
        if self.role == Role::Leader {
            let leading = self.care.leading.get_or_insert_default();
            if leading.ticks.is_multiple_of(timeout) {
                leading.ends = (leading.ends.1, status.last_index);
            }
            (leading.ticks, end) = (leading.ticks.wrapping_add(1), leading.ends.0);
        }
        let lags =
            |(node, has): &&(NodeId, Index)| *has < end || self.core.silent(*node) > Some(timeout);
        let laggards = status.matched.iter().filter(lags).map(|(node, _)| *node);
        self.shared.vitals.set_laggards(laggards.collect());
    }

    /// Tells the core what each follower is to get.
    fn supply(&mut self, now: Instant) {
        for (node, has) in self.core.status().matched {
            let floor = self.shared.space.floor();
            let starved = self.starved(node, has, now);
            let supply = starved.map_or(Supply::Log, |starved| starved.supply(floor));
            let supplies = &mut self.care.leading.get_or_insert_default().supplies;
            let before = match supply {
                Supply::Log => supplies.remove(&node),
                other => supplies.insert(node, other),
            };
            // A transfer may have failed.
            if supply != before.unwrap_or(Supply::Log) || supply == Supply::Snapshot {
                self.step(Input::Supply(node, supply));
            }
        }
    }

    /// `None`: the follower, which `has` the log through an index, has room.
    fn starved(&self, node: NodeId, has: Index, now: Instant) -> Option<Starved> {
        let (shared, pulse) = (&self.shared, self.shared.vitals.of(node));
        let free = shared.space.short_of(node, now)?;
        if !pulse.map_or(free < shared.space.floor(), |pulse| pulse.is_full) {
            return None;
        }
        // Where the others are about to be full as well, deletions come next, and it needs them.
        let next = shared.space.least_share();
        let has_room = !shared.space.is_full(next) && shared.majority_has_room(next);
        let behind = pulse.filter(|_| has < shared.apply.applied());
        let live = behind.map_or(0, |pulse| pulse.live_bytes);
        Some(Starved {
            free,
            surplus: live.saturating_sub(shared.apply.snapshot_bytes()),
            is_needed: !has_room && self.core.membership().is_voter(node),
        })
    }

    /// Lets a sick leader hand over, if a member is well.
    fn hand_over(&mut self, now: Instant) {
        let (care, shared) = (&self.care, &self.shared);
        let Some(ailment) = care.ailment else { return };
        let since = care.tried.map(|at| now.saturating_duration_since(at));
        let attempts = match since.is_some_and(|since| since < CALM) {
            true => care.slow_attempts,
            false => 0,
        };
        let doublings = if ailment == Ailment::Slow {
            attempts.min(8)
        } else {
            0
        };
        let pause = self.election_timeout() * (RETRY_TIMEOUTS << doublings);
        let followers = self.core.status().matched;
        let has_heir = (followers.iter()).any(|(node, _)| shared.would_take_over(*node));
        if has_heir && since.is_none_or(|since| since >= pause) {
            self.step(Input::Transfer(None));
            if self.core.transfer_target().is_some() {
                world::mark!("transfer: because the disk is sick");
                self.care.tried = Some(now);
                self.care.slow_attempts = attempts + u32::from(ailment == Ailment::Slow);
            }
        }
    }

    /// Cuts an append down to the entries that a short disk has room for: a write that fails would
    /// end the server. The leader takes the others for lost. False: none is left.
    pub(super) fn trim_to_room(&self, message: &mut Message) -> bool {
        let space = &self.shared.space;
        let Message::Append {
            entries, commit, ..
        } = message
        else {
            return true;
        };
        if entries.is_empty() || !space.is_short() {
            return true;
        }
        // Entries that a new leader may still cut off must not keep out its first one.
        let own = self.core.status();
        let unapplied = self.core.entries(self.handed + 1, own.commit, usize::MAX);
        let unsynced =
            (self.core).entries(own.commit.max(own.synced_index) + 1, Index::MAX, usize::MAX);
        let waiting = unapplied.iter().chain(unsynced).map(Entry::size);
        let pending = self.handed_bytes + waiting.sum::<usize>();
        let sizes = entries.iter().map(|one| (one.size(), one.index <= *commit));
        let (free, floor) = (space.ledger.available(Claim::Merge), space.floor());
        entries.truncate(fitting(sizes, pending, free, floor));
        if entries.is_empty() && pending == 0 {
            self.shared.vitals.refused();
        }
        !entries.is_empty()
    }
}
