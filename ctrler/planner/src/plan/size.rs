//! Grows a group that has fewer voters than are wanted.
//!
//! One voter becomes three in one step: of two voters, either one's failure would stop the group.
//! A spare need not be steady for that, because a learner that fails costs nothing but its copy.

use super::{MOST, Planning, Wait, is_apart, machines};
use crate::record::{Action, Drain, Growth, REST, Reason};
use crate::survey::{CONTROLLERS, Contact, Group, GroupId, Member, Role, Server};
use std::time::Duration;

/// The fewest voters to which a group grows.
const LEAST: u32 = 3;
/// For how long a learner may be absent while another spare could take its place.
const PATIENCE: Duration = Duration::from_secs(30);

impl Planning<'_> {
    pub(super) fn reach_size(&mut self) {
        let (survey, wanted) = (self.survey, self.record.wanted_voters().unwrap_or(0));
        for (&id, group) in &survey.groups {
            let is_short = group.voters().count() < wanted as usize;
            let result = match self.record.growth(id).cloned() {
                Some(growth) => self.continue_growth(id, group, &growth),
                None if is_short && (id == CONTROLLERS || group.has_joined) => {
                    self.begin_growth(id, group)
                }
                None => Ok(()),
            };
            if let Err(wait) = result {
                self.plan.waits.entry(id).or_insert(wait);
            }
        }
    }

    fn begin_growth(&mut self, id: GroupId, group: &Group) -> Result<(), Wait> {
        self.may_copy(id, group)?;
        if !group.voters().all(Member::is_heard) {
            return Err(Wait::Unsettled);
        } else if self.record.copies.len() + self.record.growths().count() >= MOST {
            return Err(Wait::Copies);
        }
        let present = Vec::from_iter(group.voters().map(|one| &one.server));
        let voters = LEAST.max(present.len() as u32 + 1);
        let servers = self.choose(id, group, &present, voters)?;
        self.decide(id, Action::Grow(Growth { voters, servers }), Reason::TooFew);
        Ok(())
    }

    fn continue_growth(&mut self, id: GroupId, group: &Group, growth: &Growth) -> Result<(), Wait> {
        if !group.can_admit() {
            return Ok(());
        }
        let voters = growth.voters;
        let mut present = Vec::from_iter(group.voters().map(|one| &one.server));
        if present.len() >= voters as usize {
            self.decide(id, Action::Finish, Reason::Next);
            return Ok(());
        }
        let has_no_vote = |new: &&Server| group.voters().all(|one| one.server.disk != new.disk);
        let learners = Vec::from_iter(growth.servers.iter().filter(has_no_vote));
        present.extend_from_slice(&learners);
        for learner in learners {
            let mut others = present.clone();
            others.retain(|other| other.disk != learner.disk);
            let has_successor = self.choose(id, group, &others, voters).is_ok();
            if let Some(reason) = self.failure(group, learner, has_successor) {
                self.decide(id, Action::Release(learner.clone()), reason);
                return Ok(());
            }
        }
        if present.len() < voters as usize {
            if self.is_within(REST, self.record.resting.get(&id).copied()) {
                return Err(Wait::Resting);
            }
            let servers = self.choose(id, group, &present, voters)?;
            self.decide(id, Action::Grow(Growth { voters, servers }), Reason::TooFew);
        }
        Ok(())
    }

    /// Why a server of a growth is given up.
    fn failure(&self, group: &Group, learner: &Server, has_successor: bool) -> Option<Reason> {
        let (survey, disk, after) = (self.survey, learner.disk, self.settings.replace_after);
        let member = group.with_disk(disk);
        let is_emptied = match member {
            Some(member) => matches!(member.contact, Contact::Emptied(_)),
            None => (survey.spares.iter())
                .any(|it| it.server.address == learner.address && it.server.disk != disk),
        };
        let is_impatient = has_successor && self.watch.is_gone(disk, PATIENCE);
        if is_emptied {
            Some(Reason::Emptied)
        } else if self.record.drain(learner, survey.now) == Some(Drain::ForGood) {
            Some(Reason::Drained)
        } else if is_impatient || self.watch.is_gone(disk, after) {
            // If it answers, the leader does not reach it, or an operator has removed it.
            let answers = survey.has_spare(disk);
            Some(if answers { Reason::Stuck } else { Reason::Gone })
        } else if member.is_some_and(|member| member.role == Role::Learner) {
            // An operator has taken its goal away.
            Some(Reason::Stuck)
        } else if self.watch.stands_still(disk, after) {
            let is_sick = survey.sick.contains_key(&disk);
            Some(if is_sick { Reason::Sick } else { Reason::Stuck })
        } else {
            None
        }
    }

    /// The spares that make so many `voters` together with the servers that are `present`, each on
    /// a machine of its own.
    fn choose(
        &self,
        id: GroupId,
        group: &Group,
        present: &[&Server],
        voters: u32,
    ) -> Result<Vec<Server>, Wait> {
        let missing = (voters as usize).saturating_sub(present.len());
        let mut spares: Vec<&Server> = self.offered(id);
        spares.retain(|spare| !self.promised.contains(&spare.disk));
        let offered = spares.len();
        spares.retain(|spare| is_apart(spare, present));
        match missing.saturating_sub(machines(&spares)) {
            0 => {}
            _ if offered >= missing => return Err(Wait::Crowded),
            lacking => return Err(Wait::Machines(lacking)),
        }
        // A smaller disk will do, but the quota is only three quarters of it.
        let bytes = group.data_bytes.saturating_add(group.data_bytes / 3);
        spares.retain(|spare| self.survey.has_room(spare.disk, bytes));
        let mut all = present.to_vec();
        for _ in 0..missing {
            let next = self.best(id, spares.clone(), &all).ok_or(Wait::NoRoom)?;
            spares.retain(|spare| spare.machine != next.machine);
            all.push(next);
        }
        Ok(all.into_iter().skip(present.len()).cloned().collect())
    }
}
