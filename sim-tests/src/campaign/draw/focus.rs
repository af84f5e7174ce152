//! Focused plans: a small cluster, and one kind of trouble many times over.
//!
//! A mixed plan spends most of its time on servers that no fault hits, and lines up a vote and a
//! power failure once or not at all. A focused one tries that twenty times, at a quarter of the
//! cost. The subjects take turns, so a few consecutive seeds cover them all.

mod autopilot;
mod brakes;
mod clients;
mod consensus;
mod disks;
mod shards;
mod succession;

use super::Drawing;
use crate::campaign::fault::{Fault, Member, Scope, Target};
use crate::campaign::plan::{Options, Work};
use std::collections::BTreeSet;

/// Changes the options of a small cluster, and adds the events.
type Focus = fn(&mut Drawing);

/// All subjects, with their names.
const FOCUSES: &[(&str, Focus)] = &[
    ("votes", Drawing::votes),
    ("moves", Drawing::moves),
    ("recovery", Drawing::recovery),
    ("hanging disks", Drawing::hanging_disks),
    ("configurations", Drawing::configurations),
    ("damage", Drawing::damaged_disks),
    ("successions", Drawing::successions),
    ("members", Drawing::changing_members),
    ("timeouts", Drawing::timeouts),
    ("late replies", Drawing::late_replies),
    ("flushes", Drawing::flushes),
    ("absences", Drawing::absences),
    ("full disks", Drawing::full_disks),
    ("expiry", Drawing::expiring_sessions),
    ("disk errors", Drawing::disk_errors),
    ("handovers", Drawing::handovers),
    ("false arrivals", Drawing::false_arrivals),
    ("decay", Drawing::decay),
    ("stuck state", Drawing::stuck_state),
    ("repairs", Drawing::repairs),
    ("growth", Drawing::growth),
    ("failover", Drawing::dying_leaders),
    ("brakes", Drawing::brakes),
    ("sick disks", Drawing::sick_disks),
];

/// The group that most subjects are about.
const GROUP: u64 = 1;

fn node(group: u64, node: u64) -> Target {
    let member = Member::Node(node);
    Target { group, member }
}

/// A network that delivers frames twice, and late by up to `latest_ms`.
fn late(scope: Scope, drop_ppm: u64, latest_ms: u64) -> Fault {
    Fault::Messages {
        scope,
        drop_ppm,
        duplicate_ppm: 300_000,
        delay_ppm: 300_000,
        latest_ms,
        reset_ppm: 0,
        flip_ppm: 0,
    }
}

impl Drawing {
    /// Draws a plan about the subject whose turn it is.
    pub(super) fn focused(&mut self, turn: u64) {
        let (name, focus) = FOCUSES[(turn % FOCUSES.len() as u64) as usize];
        self.options = Options {
            focus: name.to_owned(),
            groups: 1,
            joined: 1,
            ctrlers: 1,
            shards: 2,
            clients: 3,
            keys: 4,
            work: self.draw.pick(&[Work::Mixed, Work::Appends]),
            pause_ms: 150,
            load_ms: 20_000,
            latency_ms: self.draw.pick(&[(1, 2), (1, 10)]),
            garbage_percent: self.draw.pick(&[0, 5, 50]),
            ..Options::default()
        };
        focus(self);
        let families: BTreeSet<&str> = self.events.iter().map(|e| e.fault.family()).collect();
        self.options.families = families.into_iter().map(str::to_owned).collect();
    }

    /// Times in the load phase, `least` to `most` ms apart.
    fn times(&mut self, least: u64, most: u64) -> Vec<u64> {
        let (mut times, mut at) = (Vec::new(), self.draw.between(200, 600));
        while at + least < self.options.load_ms {
            times.push(at);
            at += self.draw.between(least, most);
        }
        times
    }

    /// Adds a fault that lasts for the whole load phase.
    fn always(&mut self, fault: Fault) {
        self.add(0, self.options.load_ms, fault);
    }

    /// Makes the disks of a group of three hang for `by_ms`.
    fn hang_all_disks(&mut self, group: u64, at: u64, by_ms: u64) {
        for who in [1, 2, 3].map(|place| node(group, place)) {
            let hang = Fault::DiskHang {
                who,
                percent: 100,
                by_ms,
            };
            self.add(at, 500, hang);
        }
    }

    /// Gives the cluster this number of groups, which have all joined.
    fn groups(&mut self, groups: u64) {
        (self.options.groups, self.options.joined) = (groups, groups);
    }
}
