//! Replaces voters that are gone, sick, emptied or drained.

use super::{MOST, Planning, Wait, crowding, is_apart, is_smaller};
use crate::record::{Action, Copy, Drain, REST, Reason};
use crate::survey::{CONTROLLERS, Contact, Group, GroupId, Member, Role, Server};

impl Planning<'_> {
    /// A copy goes on although its voter has returned. Or one that flaps would use up all spares.
    pub(super) fn end_copies(&mut self) {
        for (id, Copy { server, replaces }) in self.record.copies.clone() {
            let group = self.survey.groups.get(&id);
            let Some(group) = group.filter(|it| it.leader.is_some() && !it.is_changing) else {
                continue;
            };
            let role = group.with_disk(server.disk).map(|member| member.role);
            let has_place = replaces.is_none_or(|old| group.voters().any(|one| one.node == old));
            if role == Some(Role::Voter) {
                self.decide(id, Action::Finish, Reason::Next);
            } else if self.watch.is_gone(server.disk, self.settings.replace_after) {
                // The leader does not reach it, or an operator has removed it.
                let answers = self.survey.has_spare(server.disk);
                let reason = if answers { Reason::Stuck } else { Reason::Gone };
                self.decide(id, Action::Abandon, reason);
            } else if !has_place || role == Some(Role::Learner) {
                // An operator has come between.
                self.decide(id, Action::Abandon, Reason::Stuck);
            } else if (self.watch).stands_still(server.disk, self.settings.replace_after) {
                let is_sick = self.survey.sick.contains_key(&server.disk);
                let reason = if is_sick { Reason::Sick } else { Reason::Stuck };
                self.decide(id, Action::Abandon, reason);
            }
        }
    }

    pub(super) fn repair(&mut self) {
        let mut needs = Vec::new();
        for (id, group) in &self.survey.groups {
            if self.survey.is_outage() && !group.voters().all(Member::is_heard) {
                self.plan.waits.insert(*id, Wait::Outage);
            } else if group.margin() < 0 && !self.record.is_forming(*id) {
                self.plan.waits.insert(*id, Wait::NoMajority);
            } else if !self.survey.is_outage() && !self.record.is_copying(*id) {
                let all = group
                    .voters()
                    .filter_map(|one| Some((*id, group, one, self.need(one)?)));
                needs.extend(all);
            }
        }
        needs.sort_by_key(|(id, group, _, reason)| {
            (
                *reason == Reason::Drained,
                *id != CONTROLLERS,
                group.margin(),
                *reason == Reason::Sick,
            )
        });
        for (id, group, voter, reason) in needs {
            if self.record.copies.contains_key(&id) {
                continue;
            }
            let successor = self.successor(id, group, voter, reason);
            self.promised
                .extend(successor.iter().map(|spare| spare.disk));
            match self.may_copy(id, group).and(successor) {
                Ok(server) => {
                    self.plan.waits.remove(&id);
                    let replaces = Some(voter.node);
                    self.decide(id, Action::Begin(Copy { server, replaces }), reason);
                }
                Err(wait) => _ = self.plan.waits.entry(id).or_insert(wait),
            }
        }
    }

    /// Why a voter should be replaced.
    fn need(&self, voter: &Member) -> Option<Reason> {
        let (server, record) = (&voter.server, &self.record);
        let is_drained = record.drain(server, self.survey.now) == Some(Drain::ForGood);
        match &voter.contact {
            Contact::Emptied(empty)
                if !is_drained
                    && self.watch.has_stayed(empty.disk)
                    && !record.assigned.contains(&empty.disk)
                    // A wrong mount would be copied to at every restart.
                    && !self.is_within(REST, record.readmitted.get(&empty.address).copied()) =>
            {
                Some(Reason::Emptied)
            }
            Contact::Heard if self.watch.is_gone(server.disk, self.settings.replace_after) => {
                Some(Reason::Sick)
            }
            _ if self.watch.is_gone(server.disk, self.settings.replace_after) => Some(Reason::Gone),
            _ => is_drained.then_some(Reason::Drained),
        }
    }

    /// Whether a group may begin a copy.
    pub(super) fn may_copy(&self, id: GroupId, group: &Group) -> Result<(), Wait> {
        if !group.is_at_rest() || self.record.is_copying(id) {
            Err(Wait::Unsettled)
        } else if self.is_within(REST, self.record.resting.get(&id).copied()) {
            Err(Wait::Resting)
        } else if self.record.copies.len() >= MOST {
            Err(Wait::Copies)
        } else {
            Ok(())
        }
    }

    fn successor(
        &self,
        id: GroupId,
        group: &Group,
        voter: &Member,
        reason: Reason,
    ) -> Result<Server, Wait> {
        if let Some(Drain::Until(_)) = self.record.drain(&voter.server, self.survey.now) {
            return Err(Wait::Maintenance);
        }
        let voters = group.voters().map(|one| &one.server);
        let is_supervised = self.record.supervision.is_some();
        let mut spares = match &voter.contact {
            Contact::Emptied(empty) if reason == Reason::Emptied => vec![empty],
            _ if id == CONTROLLERS
                && !is_supervised
                && 2 * (self.record.unconfirmed + 1) >= voters.clone().count() =>
            {
                return Err(Wait::Unconfirmed);
            }
            _ => self.offered(id),
        };
        let mut keep = |fits: &dyn Fn(&Server) -> bool, otherwise| {
            spares.retain(|spare| fits(spare));
            spares.first().map(drop).ok_or(otherwise)
        };
        keep(&|_| true, Wait::NoSpare)?;
        // Supervised machines are seldom alike, and a lower quota is better than a missing copy.
        let all = Vec::from_iter(voters.clone());
        let is_large =
            |spare: &Server| !is_smaller(spare, &all) || is_supervised && self.is_ample(id, spare);
        keep(&is_large, Wait::SmallDisk)?;
        let has_room = |spare: &Server, bytes| self.survey.has_room(spare.disk, bytes);
        keep(&|spare| has_room(spare, group.data_bytes), Wait::NoRoom)?;
        let others = Vec::from_iter(voters.clone().filter(|one| one.disk != voter.server.disk));
        let before = crowding(voters);
        let is_spread = |spare: &Server| {
            let after = crowding(others.iter().copied().chain([spare]));
            after[0] <= before[0] && after[1] <= before[1]
        };
        keep(&is_spread, Wait::Crowded)?;
        if reason != Reason::Emptied {
            keep(&|spare| is_apart(spare, &others), Wait::Crowded)?;
            // Last, or an operator who has just started the right spare would be told to start one.
            let steady = self.spares(id);
            keep(&|spare| steady.contains(&spare), Wait::NoSpare)?;
        }
        let is_ample = |spare: &&Server| self.is_ample(id, spare);
        if spares.iter().any(is_ample) {
            spares.retain(is_ample);
        }
        self.best(id, spares, &others).cloned().ok_or(Wait::NoSpare)
    }
}
