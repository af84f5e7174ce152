//! Moves leaders off drained machines, and off those that have too many.

use super::Planning;
use crate::record::{Action, Reason};
use crate::survey::{Contact, Group, GroupId, Member};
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

    pub(super) fn spread_leaders(&mut self) {
        let all = self.transfers().into_iter();
        let all = all.filter(|(_, from, to)| self.leaders(from) >= self.leaders(to) + 2);
        if let Some((id, _, to)) = all.min_by_key(|(_, from, _)| Reverse(self.leaders(from))) {
            self.decide(id, Action::Transfer(to.node), Reason::Uneven);
        }
    }

    fn is_drained(&self, member: &Member) -> bool {
        self.record.drain(&member.server, self.survey.now).is_some()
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
            let is_steady = |one: &Member| self.watch.is_steady(one.server.disk);
            // In a rolling reboot, the others have just started.
            let will_do = |one: &Member| self.is_drained(from) && one.contact == Contact::InStep;
            let fits = |one: &&Member| (is_steady(one) || will_do(one)) && !self.is_drained(one);
            let others = group
                .voters()
                .filter(|one| one.node != from.node)
                .filter(fits);
            let to = others.min_by_key(|one| (!is_steady(one), self.leaders(one)))?;
            Some((*id, from, to))
        };
        match self.is_within(PAUSE, self.record.transferred) {
            true => Vec::new(),
            false => self.survey.groups.iter().filter_map(transfer).collect(),
        }
    }
}
