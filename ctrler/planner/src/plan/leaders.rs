//! Moves leaders off drained machines, into the preferred zone, and off machines with too many.

use super::Planning;
use crate::record::{Action, Reason};
use crate::survey::{CONTROLLERS, Contact, Group, GroupId, Member};
use std::cmp::Reverse;
use std::time::Duration;

/// The least time between two transfers.
const PAUSE: Duration = Duration::from_secs(10);

impl<'a> Planning<'a> {
    pub(super) fn drain_leaders(&mut self) {
        let mut all = self.transfers().into_iter();
        if let Some((id, _, to)) = all.find(|(_, from, _)| self.is_drained(from)) {
            self.decide(id, Action::Transfer(to.node), Reason::Drained);
        }
    }

    /// The controllers come last, and only in a healthy cluster: their next leader begins with an
    /// empty [`Watch`](crate::Watch), which would delay a repair.
    pub(super) fn prefer_zone(&mut self) {
        let all = self.transfers().into_iter();
        let all = all.filter(|(_, from, to)| !self.is_preferred(from) && self.is_preferred(to));
        let all = all.filter(|(id, ..)| *id != CONTROLLERS || self.is_healthy());
        if let Some((id, _, to)) = all.min_by_key(|(id, ..)| *id == CONTROLLERS) {
            self.decide(id, Action::Transfer(to.node), Reason::Preferred);
        }
    }

    /// Moves no leader out of the preferred zone.
    pub(super) fn spread_leaders(&mut self) {
        let all = self.transfers().into_iter();
        let all = all.filter(|(_, from, to)| !self.is_preferred(from) || self.is_preferred(to));
        let all = all.filter(|(_, from, to)| self.leaders(from) >= self.leaders(to) + 2);
        if let Some((id, _, to)) = all.min_by_key(|(_, from, _)| Reverse(self.leaders(from))) {
            self.decide(id, Action::Transfer(to.node), Reason::Uneven);
        }
    }

    fn is_drained(&self, member: &Member) -> bool {
        self.record.drain(&member.server, self.survey.now).is_some()
    }

    fn is_preferred(&self, member: &Member) -> bool {
        self.record.prefers(&member.server)
    }

    /// Whether all voters are steady, and no server is on its way to a vote.
    fn is_healthy(&self) -> bool {
        let mut voters = self.survey.groups.values().flat_map(Group::voters);
        voters.all(|one| self.watch.is_steady(one.server.disk))
            && self.record.newcomers().next().is_none()
    }

    /// Whether a member is likely to take the leadership, and to keep it. One in the preferred zone
    /// would be asked again at once, so it must meet more conditions.
    fn is_trusted(&self, member: &Member) -> bool {
        let disk = member.server.disk;
        let is_doubtful = self.watch.backs_off(disk) || self.survey.short.contains(&disk);
        self.watch.is_steady(disk) && !(is_doubtful && self.is_preferred(member))
    }

    /// The number of leaders on the machine of a member.
    fn leaders(&self, beside: &Member) -> usize {
        let all = self.survey.groups.values().filter_map(Group::leading);
        all.filter(|leader| leader.server.machine == beside.server.machine)
            .count()
    }

    /// Each leader that may hand over now, with its best successor. A transfer would start a
    /// snapshot anew, and a machine that flaps would attract leaders.
    fn transfers(&self) -> Vec<(GroupId, &'a Member, &'a Member)> {
        let transfer = |(id, group): (&GroupId, &'a Group)| {
            let is_free = group.is_at_rest() && !group.is_busy && !self.record.is_copying(*id);
            let from = group.leading().filter(|_| is_free)?;
            // In a rolling reboot, the others have just started.
            let will_do = |one: &Member| self.is_drained(from) && one.contact == Contact::InStep;
            let fits =
                |one: &&Member| (self.is_trusted(one) || will_do(one)) && !self.is_drained(one);
            let others = group
                .voters()
                .filter(|one| one.node != from.node)
                .filter(fits);
            let to = others.min_by_key(|one| {
                let is_trusted = self.is_trusted(one);
                let is_wanted = is_trusted && self.is_preferred(one);
                (!is_trusted, !is_wanted, self.leaders(one))
            })?;
            Some((*id, from, to))
        };
        match self.is_within(PAUSE, self.record.transferred) {
            true => Vec::new(),
            false => self.survey.groups.iter().filter_map(transfer).collect(),
        }
    }
}
