//! Which members have lately lost their leadership, or have not taken it. A restart between two
//! surveys, or a leader that steps aside, shows in no other way.

use crate::record::{Action, Decision, Reason};
use crate::survey::{DiskId, GroupId, Survey};
use std::collections::BTreeMap;
use std::time::Duration;

/// The first backoff of a member.
const BACKOFF: Duration = Duration::from_secs(60);
/// How often it doubles at most.
const DOUBLINGS: u32 = 4;
/// A member is forgotten after so long without a transfer or a loss. It exceeds every backoff.
const FORGOTTEN: Duration = Duration::from_secs(1800);

#[derive(Clone, Copy, Debug, Default)]
struct Backoff {
    /// The transfers to the member for the sake of its zone.
    transfers: u32,
    /// The watched time since the last of those, or since it has lost its leadership.
    elapsed: Duration,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leadership {
    /// The member that each group of the last survey should have as its leader in the next.
    expected: BTreeMap<GroupId, DiskId>,
    backoffs: BTreeMap<DiskId, Backoff>,
}

impl Leadership {
    /// Takes in a survey that counts for this much `time`.
    pub(crate) fn observe(&mut self, survey: &Survey, time: Duration) {
        self.backoffs.retain(|_, backoff| {
            backoff.elapsed += time;
            backoff.elapsed < FORGOTTEN
        });
        self.expected.retain(|id, _| survey.groups.contains_key(id));
        for (id, group) in &survey.groups {
            if let Some(leader) = group.leading()
                && let Some(former) = self.expected.insert(*id, leader.server.disk)
                && former != leader.server.disk
            {
                self.backoffs.entry(former).or_default().elapsed = Duration::ZERO;
            }
        }
    }

    /// Takes in a committed decision. A leader that hands over as it is told has lost nothing.
    pub(crate) fn note(&mut self, survey: &Survey, decision: &Decision) {
        if let Action::Transfer(to) = decision.action
            && let Some(group) = survey.groups.get(&decision.group)
            && let Some(target) = group.voters().find(|one| one.node == to)
        {
            self.expected.insert(decision.group, target.server.disk);
            if decision.reason == Reason::Preferred {
                let backoff = self.backoffs.entry(target.server.disk).or_default();
                backoff.transfers = backoff.transfers.saturating_add(1);
                backoff.elapsed = Duration::ZERO;
            }
        }
    }

    /// Whether it is too early to make a member the leader for the sake of its zone.
    pub(crate) fn backs_off(&self, disk: DiskId) -> bool {
        self.backoffs.get(&disk).is_some_and(|backoff| {
            let doublings = backoff.transfers.saturating_sub(1).min(DOUBLINGS);
            backoff.elapsed < BACKOFF * 2u32.pow(doublings)
        })
    }
}
