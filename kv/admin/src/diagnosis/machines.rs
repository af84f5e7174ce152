//! What the machines give the servers: disks, clocks, the network, and a place of their own.

use super::replacing::replace;
use super::words::{list, time};
use super::{Check, Finding};
use crate::survey::{Group, Server, Survey};
use crate::table::size;
use ctrler::report::{Ailment, Quota};
use kv_machine::quota::BY_QUOTA;
use raft_api::phrases::{ARE_FREE, NOT_STORED, REFUSED};
use std::collections::BTreeMap;
use std::time::Duration;

/// With less free space, a disk is reported whatever the size of the data.
const LEAST_FREE: u64 = 256 << 20;
/// Syncs are slow if half of them take this long.
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// Or if one in a hundred takes this long, which may cost a leader its place.
const STALLED_SYNC: Duration = Duration::from_secs(1);
/// Fewer syncs say nothing about the half, and about the hundredth.
const LEAST_SYNCS: [u64; 2] = [10, 200];
/// A round trip is slow from this on: a fifth of the shortest election timeout.
const SLOW_LINK: Duration = Duration::from_millis(100);
/// A clock that differs from the others by this much is reported.
const MAX_SKEW_MS: i64 = 500;

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    let usual = usual_clock(survey);
    for (group, server) in survey.servers() {
        let found = [
            quota(group, server),
            disk(survey, group, server),
            sync(survey, group, server).filter(|_| group.ailment_of(server).is_none()),
            usual.and_then(|usual| clock(group, server, usual)),
        ];
        let found = found.into_iter().flatten();
        findings.extend(found.map(|finding| finding.about([(group, server)])));
    }
    findings.extend(survey.groups.iter().flat_map(|group| links(survey, group)));
    if !survey.is_local() {
        findings.extend(hosts(survey));
    }
    findings
}

/// How much of its quota a group has taken, in words.
pub fn taken(quota: Quota) -> String {
    let (percent, used, limit) = (quota.percent(), size(quota.used), size(quota.limit));
    format!(
        "taken {percent} % of its quota ({used} of {limit}), which the disk of node {} sets",
        quota.node
    )
}

/// Only a leader speaks of the quota.
fn quota(group: &Group, server: &Server) -> Option<Finding> {
    let why = server.said()?.status.writes_limited.as_ref();
    let why = why.filter(|why| why.contains(BY_QUOTA));
    let problem = match why {
        Some(why) => format!("{} is full. Writes are {why}.", group.name()),
        None => {
            let quota = server
                .report()?
                .quota
                .filter(|quota| server.leads() && quota.is_near())?;
            format!(
                "{} has {}. At 100 % it refuses writes.",
                group.name(),
                taken(quota)
            )
        }
    };
    let remedy =
        "Delete keys, or enlarge the disk of that node. Or let another group take a shard:";
    let mend = (remedy, "kvctl move SHARD GROUP");
    Some(Finding::new(Check::Disk, &problem, mend).critical_if(why.is_some()))
}

fn disk(survey: &Survey, group: &Group, server: &Server) -> Option<Finding> {
    let status = &server.said()?.status;
    // Only a follower says this, and only for lack of space.
    let is_outgrown = |why: &&String| why.starts_with(NOT_STORED);
    let limited = group
        .leader()
        .and_then(|leader| leader.said()?.status.writes_limited.as_ref());
    let refuses = limited.is_some_and(|why| why.starts_with(REFUSED) && why.contains(ARE_FREE));
    let effect = match status.writes_limited.as_ref().filter(is_outgrown) {
        Some(why) => format!("Writes are {why}."),
        None if status.disk_short && refuses => {
            "The group refuses writes now. Deleted keys leave a disk only if a merge has room."
                .to_owned()
        }
        None if group.ailment_of(server) == Some(Ailment::Full) => {
            "It is full, and stores no more writes. They go on while a majority has room."
                .to_owned()
        }
        None if status.disk_short => {
            "Below 8 MiB it stores no more, and without a majority that has room the group refuses \
             writes."
                .to_owned()
        }
        None if status.free_bytes < status.disk_bytes => format!(
            "That is less than its {} of files, of which a received snapshot makes a copy.",
            size(status.disk_bytes)
        ),
        None if status.free_bytes < LEAST_FREE => "It will soon be full.".to_owned(),
        None => return None,
    };
    let (name, free) = (group.name_of(server), size(status.free_bytes));
    let problem = format!("the disk of {name} has only {free} free. {effect}");
    let lead = "Free some space, or enlarge the disk. Or";
    let mend = replace(survey, group, server, lead, "on a larger one");
    let finding = Finding::new(Check::Disk, &problem, mend);
    Some(finding.critical_if(status.disk_short))
}

fn sync(survey: &Survey, group: &Group, server: &Server) -> Option<Finding> {
    let syncs = &server.report()?.syncs;
    let slow = |least, share, limit| {
        let time = Duration::from_micros(syncs.quantile(share)?);
        (syncs.count() >= least && time >= limit).then_some(time)
    };
    let (which, took) = match slow(LEAST_SYNCS[0], 0.5, SLOW_SYNC) {
        Some(took) => ("half", took),
        None => (
            "one in a hundred",
            slow(LEAST_SYNCS[1], 0.99, STALLED_SYNC)?,
        ),
    };
    let problem = format!(
        "the disk of {} is slow: {which} of its syncs in the last minutes took {} or more. Every \
         write waits for the syncs of a majority.",
        group.name_of(server),
        time(took)
    );
    let lead = "Keep other programs off that disk. Or";
    let mend = replace(survey, group, server, lead, "on a faster one");
    Some(Finding::new(Check::Sync, &problem, mend))
}

/// The bounds of the median clock. So the surveyor's own clock does not matter.
fn usual_clock(survey: &Survey) -> Option<(i64, i64)> {
    let clocks = survey.servers().filter_map(|(_, s)| s.said()?.clock);
    let (mut least, mut most): (Vec<i64>, Vec<i64>) = clocks.unzip();
    least.sort_unstable();
    most.sort_unstable();
    let middle = least.len() / 2;
    Some((*least.get(middle)?, *most.get(middle)?))
}

/// Only the part of a difference counts that slow answers cannot explain.
fn clock(group: &Group, server: &Server, usual: (i64, i64)) -> Option<Finding> {
    let (least, most) = server.said()?.clock?;
    let ahead = (least.saturating_sub(usual.1), "ahead of");
    let (skew, way) = ahead.max((usual.0.saturating_sub(most), "behind"));
    if skew < MAX_SKEW_MS {
        return None;
    }
    let problem = format!(
        "the clock of {} is {} {way} the others. Keys that expire at a time of day, and \
         certificates, go by the clocks.",
        group.name_of(server),
        time(Duration::from_millis(skew as u64))
    );
    let mend = (
        "Let its machine keep the time. There, with systemd:",
        "sudo timedatectl set-ntp true",
    );
    Some(Finding::new(Check::Clock, &problem, mend))
}

/// A finding for the links of a group that fail, and one for those that are slow. Members that do
/// not answer the surveyor either have their own.
fn links(survey: &Survey, group: &Group) -> Vec<Finding> {
    let (mut failed, mut slow) = (Vec::new(), Vec::new());
    for from in &group.servers {
        for (node, trip) in from.report().iter().flat_map(|report| &report.round_trips) {
            let is_it = |to: &&Server| to.node() == Some(*node) && to.said().is_some();
            let (Some(to), Some(own)) = (group.servers.iter().find(is_it), from.node()) else {
                continue;
            };
            let way = format!("from node {own} to node {node}");
            match trip.as_ref().map(|micros| Duration::from_micros(*micros)) {
                Err(why) => failed.push((from, to, format!("{way} ({why})"))),
                Ok(trip) if trip >= SLOW_LINK => {
                    slow.push((from, to, format!("{} {way}", time(trip))));
                }
                Ok(_) => {}
            }
        }
    }
    let failure = "members run, but cannot reach each other. Connections fail";
    let delay = "the network is slow, and every write and read waits for it. A round trip takes";
    let finding = |(what, links): (&str, Vec<(&Server, &Server, String)>)| {
        // The member with the most bad links is the likely cause; of two, the one that is called.
        let blame = |server: &&Server| {
            let called = links
                .iter()
                .filter(|l| l.1.address == server.address)
                .count();
            let calling = links
                .iter()
                .filter(|l| l.0.address == server.address)
                .count();
            (called + calling, called)
        };
        let cause = links.iter().flat_map(|l| [l.0, l.1]).max_by_key(blame)?;
        let ways = list(links.iter().map(|link| link.2.clone()));
        let problem = format!("in {}, {what} {ways}.", group.name());
        let address = &cause.address;
        let lead = format!("Check the firewall, the routes and the name of {address}. Or");
        let mend = replace(survey, group, cause, &lead, "nearer to the others");
        let finding = Finding::new(Check::Link, &problem, mend);
        Some(finding.about([(group, cause)]))
    };
    let both = [(failure, failed), (delay, slow)];
    both.into_iter().filter_map(finding).collect()
}

/// The largest set of voters of a group that have one host name, or one kernel.
fn crowd(group: &Group) -> Vec<&Server> {
    let machine = |server: &Server| server.report()?.machine;
    let beside = |one: &Server| -> Vec<&Server> {
        let is_beside = |other: &&Server| {
            let is_same = machine(one).is_some() && machine(one) == machine(other);
            is_same || (!one.address.is_empty() && one.host() == other.host())
        };
        let mut crowd: Vec<&Server> = group.voters().filter(is_beside).collect();
        // A member that is being replaced may have the address of its successor.
        crowd.sort_by_key(|server| &server.address);
        crowd.dedup_by_key(|server| &server.address);
        crowd
    };
    let crowds = group.voters().map(beside);
    crowds.max_by_key(Vec::len).unwrap_or_default()
}

/// One finding for the groups that one machine's failure stops, and one for those it only weakens.
fn hosts(survey: &Survey) -> Vec<Finding> {
    let mut crowded: BTreeMap<bool, Vec<(&Group, Vec<&Server>)>> = BTreeMap::new();
    for group in survey.groups.iter().filter(|group| !group.left) {
        let (crowd, voters) = (crowd(group), group.voters().count());
        if crowd.len() > 1 {
            let survives = voters - crowd.len() > voters / 2;
            crowded.entry(survives).or_default().push((group, crowd));
        }
    }
    let finding = |(survives, groups): (bool, Vec<(&Group, Vec<&Server>)>)| {
        let named = groups.iter().map(|(group, crowd)| {
            let addresses: Vec<&str> = crowd.iter().map(|s| s.address.as_str()).collect();
            format!("{} ({})", group.name(), addresses.join(", "))
        });
        let effect = match survives {
            true => "Its failure takes several votes at once",
            false => "Its failure leaves no majority",
        };
        let problem = format!(
            "members share a machine in {}. {effect}. They have the same host in their addresses, \
             or the same kernel boot id, as the containers of one machine do.",
            list(named)
        );
        let lead = "Give each member of a group a machine of its own:";
        let (group, crowd) = groups.first()?;
        let mend = replace(survey, group, crowd.last()?, lead, "on another one");
        let servers = groups
            .iter()
            .flat_map(|(group, crowd)| crowd.iter().map(|s| (*group, *s)));
        Some(Finding::new(Check::Host, &problem, mend).about(servers))
    };
    crowded.into_iter().filter_map(finding).collect()
}
