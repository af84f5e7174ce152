//! Schedules that chance rarely produces, each aimed at one kind of mistake; and damage beyond what
//! a group can stand.

mod consensus;
mod disks;
mod moves;

use super::Drawing;
use crate::campaign::fault::{Fault, Member, Part, Scope, Target};

/// Adds the events of one schedule, from a time on (ms), to a group. A schedule about moving shards
/// draws groups of its own.
type Template = fn(&mut Drawing, u64, u64);

/// All schedules. One that is listed twice is drawn twice as often.
const TEMPLATES: &[Template] = &[
    Drawing::figure_8,
    Drawing::figure_8,
    Drawing::returns_after_its_successor,
    Drawing::restart_around_a_vote,
    Drawing::reads_after_an_election,
    Drawing::late_votes,
    Drawing::late_acknowledgements,
    Drawing::newer_log_and_higher_term,
    Drawing::long_tail,
    Drawing::snapshot_behind_the_log,
    Drawing::overtaken_transfers,
    Drawing::snapshot_over_a_bad_network,
    Drawing::torn_tails,
    Drawing::full_log,
    Drawing::replaced_under_way,
    Drawing::power_after_cuts,
    Drawing::back_and_forth,
    Drawing::all_leave,
    Drawing::deposed_movers,
    Drawing::an_hour_at_once,
];

/// Most clients that may have several operations under way each. The linearizability check of a
/// history with more of them takes too long.
pub(super) const MOST_PIPELINED: u64 = 3;

pub(super) fn leader(group: u64) -> Target {
    let member = Member::Leader;
    Target { group, member }
}

pub(super) fn follower(group: u64) -> Target {
    let member = Member::Follower(0);
    Target { group, member }
}

/// A network that loses, duplicates, delays and corrupts frames and breaks connections.
fn rough(scope: Scope) -> Fault {
    Fault::Messages {
        scope,
        drop_ppm: 100_000,
        duplicate_ppm: 100_000,
        delay_ppm: 200_000,
        latest_ms: 400,
        reset_ppm: 5000,
        flip_ppm: 500,
    }
}

impl Drawing {
    /// Adds one schedule, in six seeds of ten.
    pub(super) fn templates(&mut self) {
        if !self.draw.percent(60) {
            return;
        }
        let (at, group) = (self.at(), self.group());
        let template = self.draw.pick(TEMPLATES);
        template(self, at, group);
    }

    /// A random member of the group, by node id: it stays the same whoever leads.
    fn one_of(&mut self, group: u64) -> Target {
        let member = Member::Node(self.draw.between(1, self.members(group)));
        Target { group, member }
    }

    /// Gives each client several operations under way, and reduces the number of clients and their
    /// pace so that the histories can still be checked.
    fn pipelined(&mut self) {
        let options = &mut self.options;
        options.clients = options.clients.min(MOST_PIPELINED);
        let least = if options.load_ms > 60_000 { 100 } else { 40 };
        (options.depth, options.pause_ms) = (3, least.max(options.padding as u64 / 600));
    }

    /// Damages a majority of one group or more: each member loses its disk or gets a corrupt log.
    pub(super) fn beyond(&mut self) {
        let group = self.group();
        for node in 1..=self.members(group) {
            let at_ms = self.at();
            let member = Member::Node(node);
            let who = Target { group, member };
            let fault = match self.draw.percent(50) {
                true => Fault::EmptyDisk(who),
                false => Fault::Rot {
                    who,
                    part: Part::Log,
                    at: self.draw.next_u64(),
                },
            };
            let for_ms = self.draw.between(100, 2000);
            self.add(at_ms, for_ms, fault);
        }
    }
}
