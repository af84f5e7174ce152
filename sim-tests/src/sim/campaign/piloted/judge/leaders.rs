//! Judges the transfers of leadership, and where the leaders are in the end.

use super::super::witness::Place;
use super::{Judge, SURVEY, Verdict, demand, place};
use kv_admin::survey::{Group, Server, Survey};

impl Judge<'_> {
    pub(super) fn transfer(&mut self, at: i64, to: Place, why: &str) -> Verdict {
        let last = self.story.transferred.replace(at);
        let is_soon = last.is_some_and(|last| at - last < 10_000 - 2 * SURVEY);
        demand(
            !is_soon || self.is_blind(at - 20_000, at),
            "too soon after the last",
        )?;
        if why == "preferred" {
            demand(self.is_preferred(to), "its zone is not preferred")?;
            let drain = self.story.drains.get(&self.location(to).1);
            let is_drained = drain.is_some_and(|end| end.is_none_or(|end| at < end - SURVEY));
            demand(!is_drained, "its machine is drained")?;
        }
        demand(
            why == "drained" || self.may_be_steady(at, to),
            "it is not steady",
        )
    }

    fn is_preferred(&self, server: Place) -> bool {
        self.story.preferred_zone == Some(self.location(server).0)
    }

    /// The groups of a healed cluster that could be led in the preferred zone, and are not.
    pub(in super::super) fn led_elsewhere(&self, survey: &Survey) -> Vec<u64> {
        let silent = survey.servers().filter(|(_, one)| !one.votes()).count();
        if 3 * silent > survey.servers().count() {
            return Vec::new();
        }
        let fits = |server: &Server| {
            let is_there = |at| self.is_preferred(at) && !self.is_drained_for_good(at);
            server.votes() && place(&server.address).is_some_and(is_there)
        };
        let is_due = |group: &&Group| {
            let may_move = group.id > 0 || silent == 0;
            may_move && group.servers.iter().any(fits) && !group.leader().is_some_and(fits)
        };
        let due = survey.groups.iter().filter(is_due);
        due.map(|group| group.id).collect()
    }
}
