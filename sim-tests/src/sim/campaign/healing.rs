//! The end of the load phase: every fault ends, except that some members may stay broken forever.

use super::machines::Machines;
use super::network::{self, Cut, Vanish};
use super::{cluster, view};
use crate::campaign::fault::{Member, Target};
use crate::campaign::plan::{Broken, Options, Plan};
use crate::campaign::record::Band;
use crate::sim::nodes::Key;
use crate::sim::trace;
use ctrler_client::config::GroupId;
use std::collections::BTreeSet;
use std::time::Duration;
use world::disk::SimDiskOptions;

/// Longer than any run.
const FOREVER: Duration = Duration::from_secs(100_000);

/// Ends every fault and starts every server, except the members that stay broken. Returns their
/// band for the timeline.
pub fn heal(machines: &Machines, plan: &Plan) -> Option<Band> {
    let nodes = &machines.cluster.nodes;
    network::heal(nodes);
    cluster::reset_latency(nodes, &plan.options);
    let broken = broken(machines, &plan.options, plan.seed);
    cluster::reset_disks(machines, plan);
    for key in machines.all() {
        nodes.disk(key).on_crash(None);
        // A clock that jumped ahead stays there: clocks never go back.
        world::clock::inject::set_rate_ppm(nodes.sim(key), 0);
    }
    let how = plan.options.broken;
    let down = match how {
        Broken::Down => &broken,
        _ => &BTreeSet::new(),
    };
    machines.recover(down);
    break_forever(machines, &broken, how);
    let now = trace::now_us();
    let band = Band {
        from_us: now,
        to_us: now,
        family: "process".into(),
        servers: broken.iter().map(|key| machines.site(*key)).collect(),
        text: format!("{how:?} forever"),
        // No event of the plan.
        event: usize::MAX,
        effective: true,
    };
    (!broken.is_empty()).then_some(band)
}

/// The members that stay broken when only a quorum is healed: f of each group of 2f + 1. Members
/// with a damaged disk, or with an address that the group does not know, come first, then the
/// leader if the plan says so, then others by the seed.
fn broken(machines: &Machines, options: &Options, seed: u64) -> BTreeSet<Key> {
    let mut broken = BTreeSet::new();
    if !options.core_only {
        return broken;
    }
    let lost = machines.lost();
    // The group that no fault touches stays whole.
    let is_spared = |group: &GroupId| options.spared != 0 && *group == options.spared;
    for group in (0..=options.groups).filter(|group| !is_spared(group)) {
        let members = machines.cluster.group(group);
        let count = members.len();
        let leader = view::node(
            Target {
                group,
                member: Member::Leader,
            },
            count as u64,
        );
        let leader = options
            .broken_leader
            .then(|| machines.cluster.key(group, leader));
        let mut order = members.clone();
        order.rotate_left((seed.wrapping_add(group) % count as u64) as usize);
        // A stable sort: the seed decides among equals.
        order.sort_by_key(|key| (!lost.contains(key), Some(*key) != leader));
        broken.extend(&order[..(count - 1) / 2]);
    }
    broken
}

/// Breaks these members forever. Those that are to be down are down already.
fn break_forever(machines: &Machines, broken: &BTreeSet<Key>, how: Broken) {
    let nodes = &machines.cluster.nodes;
    for (n, key) in broken.iter().enumerate() {
        // A name that no event of the plan uses.
        let vanish = |which| {
            let what = (machines.site(*key), which);
            network::black_hole(usize::MAX - n, Some(what));
        };
        match how {
            Broken::Down => continue,
            Broken::CutOff => {
                let cuts = [Cut::Hearing(*key), Cut::Speech(*key)];
                cuts.into_iter().for_each(|cut| network::cut(nodes, cut));
            }
            Broken::Deaf => vanish(Vanish::Heard),
            Broken::Mute => vanish(Vanish::Said),
            Broken::Still => machines.pause(*key),
            Broken::Hung => {
                let disk = nodes.disk(*key);
                disk.set_options(SimDiskOptions {
                    stall: 1.0,
                    stalled: (FOREVER, FOREVER),
                    ..disk.options()
                });
            }
        }
        machines.give_up(*key);
    }
}
