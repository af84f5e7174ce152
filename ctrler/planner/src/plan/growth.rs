//! Forms a new group. It begins as one spare: a bootstrap of three waits for ever if one dies.

use super::{Planning, Wait, is_apart, machines};
use crate::record::{Action, Copy, REST, Reason};
use crate::survey::{GroupId, Member, Server};
use std::time::Duration;

/// The share of all quotas from which a cluster grows, in percent.
const FULL: u64 = 70;
/// For how long after its last step a new group holds up the moves of shards.
const AWAITED: Duration = Duration::from_secs(60);

impl<'a> Planning<'a> {
    pub(super) fn grow(&mut self) {
        match self.record.forming {
            Some((id, since)) if !self.is_within(REST, Some(since)) || self.has_joined(id) => {
                self.decide(id, Action::Discard, Reason::Stuck);
            }
            Some((id, _)) => {
                if let Err(wait) = self.complete(id) {
                    self.plan.waits.entry(id).or_insert(wait);
                }
            }
            None => self.found(),
        }
    }

    /// Whether a new group is about to join. Shards wait for it: one that has moved rests, so the
    /// last of several new groups would get none for an hour.
    pub(super) fn is_growing(&self) -> bool {
        self.is_within(AWAITED, self.record.forming.map(|(_, since)| since))
    }

    /// An operator may have given the number of a new group to another one.
    fn has_joined(&self, id: GroupId) -> bool {
        (self.survey.groups.get(&id)).is_some_and(|group| group.has_joined)
    }

    /// The spares that no repair waits for.
    fn unneeded(&self, id: GroupId) -> Vec<&'a Server> {
        let mut all = self.spares(id);
        all.retain(|spare| !self.promised.contains(&spare.disk));
        all
    }

    fn found(&mut self) {
        let (survey, id) = (self.survey, self.record.last_group + 1);
        let used: u64 = survey.shards.values().map(|shard| shard.bytes).sum();
        let quota: u64 = survey.groups.values().map(|group| group.quota).sum();
        // The quota of the last new group may be missing in it.
        let is_known = survey
            .groups
            .get(&self.record.last_group)
            .is_none_or(|last| last.is_settled);
        let is_full = is_known && quota > 0 && used >= quota / 100 * FULL;
        let spares = self.unneeded(id);
        let is_surplus = |kept| spares.len() >= self.settings.replicas + kept;
        // Unasked, it leaves a spare for a repair. Supervised machines need none: three more of
        // them make a group.
        let for_repair = usize::from(self.record.supervision.is_none());
        let (reason, kept) = match self.record.wanted_groups {
            0 if self.settings.keeps.is_some_and(is_surplus) => (Reason::Surplus, 0),
            0 if self.settings.grows && is_full => (Reason::Full, for_repair),
            0 => return,
            _ => (Reason::Asked, 0),
        };
        if reason != Reason::Asked && self.is_within(REST, self.record.discarded) {
            self.plan.waits.insert(id, Wait::Resting);
        } else if spares.len() < self.settings.replicas + kept {
            self.plan.waits.insert(id, Wait::NoSpare);
        } else if machines(&spares) < self.settings.replicas {
            self.plan.waits.insert(id, Wait::Crowded);
        } else if let Some(first) = self.best(id, spares, &[]) {
            self.decide(id, Action::Found(first.clone()), reason);
        }
    }

    fn complete(&mut self, id: GroupId) -> Result<(), Wait> {
        let group = self.survey.groups.get(&id).ok_or(Wait::Unsettled)?;
        self.may_copy(id, group)?;
        if !group.voters().all(Member::is_heard) {
            return Err(Wait::Unsettled);
        }
        let voters = Vec::from_iter(group.voters().map(|one| &one.server));
        let action = if voters.len() >= self.settings.replicas {
            Action::Join
        } else {
            let mut spares = self.unneeded(id);
            spares.first().ok_or(Wait::NoSpare)?;
            spares.retain(|spare| is_apart(spare, &voters));
            let server = self.best(id, spares, &voters).ok_or(Wait::Crowded)?.clone();
            Action::Begin(Copy {
                server,
                replaces: None,
            })
        };
        self.decide(id, action, Reason::Next);
        Ok(())
    }
}
