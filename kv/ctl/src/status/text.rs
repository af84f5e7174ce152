//! The text of `status`: a headline, the configuration, and a table of members per group.

use super::{Picture, exposure, report, role};
use crate::table::{Table, count, folded, ranges, shards, shown_bytes, shown_start, size};
use crate::{Io, autopilot, query};
use ctrler::autopilot::{Mode, Overview};
use kv_admin::archive::moment;
use kv_admin::served::headline;
use kv_admin::survey::{Answer, Group, Index, Server, Survey};
use kv_client::api::{ShardState, ShardStatus};
use raft::replica::ReplicaStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Result;

pub(super) fn print(picture: &Picture, io: &mut Io<'_>) -> Result<()> {
    let survey = &picture.survey;
    if let Some(line) = headline(&survey.not_served()) {
        writeln!(io.out, "{}\n", folded("", &line))?;
    }
    if let Some(config) = &survey.config {
        writeln!(
            io.out,
            "configuration {}: {}, {}",
            config.num,
            count(config.shards.len(), "shard"),
            count(config.groups.len(), "group")
        )?;
        writeln!(io.out, "{}", folded("", &picture.builds.headline()))?;
        match survey.archive().map(|archive| archive.newest) {
            Some(Some(newest)) => {
                let (at, age) = (moment::format(newest), survey.age(newest).as_secs());
                writeln!(io.out, "archived until {at}, {age} s ago")?;
            }
            Some(None) => writeln!(io.out, "archived: the first cut is not complete")?,
            None => {}
        }
        if survey.leases == Some(true) {
            writeln!(io.out, "leases are on: reads depend on the servers' clocks")?;
        }
        let nobody: Vec<u32> = query::owned(config, None).collect();
        if !nobody.is_empty() {
            print_note(&format!("shards without an owner: {}", ranges(nobody)), io)?;
        }
        query::print_pins(config, io)?;
    }
    writeln!(io.out, "\ncontrollers")?;
    print_members(picture.ctrlers(), picture, io)?;
    if picture.outdated {
        let note = "set --ctrlers or KV_CTRLERS to these addresses: the controllers have changed";
        print_note(note, io)?;
    }
    for group in picture.groups() {
        print_group(group, picture, io)?;
    }
    print_indexes(&picture.indexes, io)?;
    let is_used = |of: &&Overview| {
        of.settings.mode != Mode::Off || !of.spares.is_empty() || of.preferred_zone.is_some()
    };
    if let Some(overview) = survey.autopilot.as_ref().filter(is_used) {
        writeln!(io.out)?;
        autopilot::text::print(overview, io)?;
    }
    Ok(())
}

fn print_indexes(indexes: &[Index], io: &mut Io<'_>) -> Result<()> {
    if indexes.is_empty() {
        return Ok(());
    }
    writeln!(io.out, "\nindexes")?;
    let mut table = Table::new(&["NAME", "DOCUMENTS", "FAILED", "SIZE", "BACKFILL"]);
    for index in indexes {
        table.row(vec![
            shown_start(&index.name),
            index.documents.to_string(),
            index.failures.to_string(),
            size(index.bytes),
            (index.backfill).map_or("done".into(), |percent| format!("{percent} %")),
        ]);
    }
    table.print(io.out, "  ")
}

fn print_group(group: &Group, picture: &Picture, io: &mut Io<'_>) -> Result<()> {
    let (id, members, speaker) = (group.id, &group.servers, group.speaker());
    let mut facts = Vec::new();
    if let Some(page) = speaker {
        facts.push(format!("in configuration {}", page.config));
    }
    if let Some(record) = picture.survey.records.get(&id) {
        facts.push(format!("moves complete through {}", record.settled));
        if let Some(left) = record.left {
            facts.push(format!("left in {left} and still holds data"));
        }
    }
    writeln!(io.out, "\ngroup {id}  {}", facts.join(", "))?;
    print_members(members, picture, io)?;
    for learner in picture.learners.get(&id).into_iter().flatten() {
        let (node, at) = (learner.node, learner.address.as_deref().unwrap_or("?"));
        let note = format!("node {node} at {at} is a learner; see `kvctl member list {id}`");
        print_note(&note, io)?;
    }
    print_redis_ports(members, io)?;
    let Some(page) = speaker else {
        let note = "start its members; no member answers: its shards are not served";
        return print_note(note, io);
    };
    if group.leader().is_none() {
        let note = "start a majority of the members; no leader answers: its shards are not served";
        print_note(note, io)?;
    }
    print_shards(page, io)?;
    if awaits_shards(&picture.survey, group) {
        print_note(&format!("no shards yet: {}", autopilot::text::PACE), io)?;
    }
    let quota = report(group).and_then(|report| report.quota);
    if let Some(quota) = quota.filter(|quota| quota.is_near()) {
        let taken = kv_admin::diagnosis::taken(quota);
        print_note(&format!("warning: it has {taken}; see `kvctl doctor`"), io)?;
    }
    if let Some(lock) = picture.old_lock(group) {
        print_note(&lock.to_string(), io)?;
    }
    let mut copying = picture.copying(group).into_iter();
    copying.try_for_each(|shard| print_note(&shard.to_string(), io))
}

/// Whether a group that has joined owns no shard, while the autopilot is on.
fn awaits_shards(survey: &Survey, group: &Group) -> bool {
    survey.is_piloted()
        && survey.config.as_ref().is_some_and(|config| {
            config.groups.contains_key(&group.id) && !config.shards.contains(&Some(group.id))
        })
}

/// Prints where clients of Redis reach the members, if they do.
fn print_redis_ports(members: &[Server], io: &mut Io<'_>) -> Result<()> {
    let pages = || members.iter().filter_map(Server::said);
    let cluster: Vec<&str> = pages().filter_map(|page| page.redis.as_deref()).collect();
    let proxy = pages().filter_map(|page| page.redis_proxy.as_deref());
    let proxy: Vec<&str> = proxy.collect();
    for (clients, ports) in [
        ("clients of Redis Cluster", cluster),
        ("any Redis client", proxy),
    ] {
        if !ports.is_empty() {
            print_note(&format!("for {clients}: {}", ports.join(", ")), io)?;
        }
    }
    Ok(())
}

/// Prints the shards of a group, one line for those in the same state.
fn print_shards(page: &Answer, io: &mut Io<'_>) -> Result<()> {
    let mut by_state: BTreeMap<String, Vec<&ShardStatus>> = BTreeMap::new();
    // After many moves, each shard would have a line.
    let arrivals = BTreeSet::from_iter(page.shards.iter().map(|shard| shard.incarnation));
    for shard in page.shards.iter().filter(|s| s.state != ShardState::Absent) {
        let state = match shard.state {
            ShardState::Serving if arrivals.len() > 3 => "serving".to_owned(),
            _ => describe(shard),
        };
        by_state.entry(state).or_default().push(shard);
    }
    for (state, list) in by_state {
        let keys: u64 = list.iter().map(|s| s.keys).sum();
        let bytes: u64 = list.iter().map(|s| s.bytes).sum();
        let line = format!(
            "{}: {state}, {}, {}",
            shards(list.iter().map(|s| s.shard)),
            count(keys as usize, "key"),
            size(bytes)
        );
        print_note(&line, io)?;
    }
    if page.sweeping > 0 {
        writeln!(
            io.out,
            "  {} of shards that were handed off are still to be deleted",
            size(page.sweeping)
        )?;
    }
    Ok(())
}

fn describe(shard: &ShardStatus) -> String {
    let peer = shard
        .peer
        .map_or("another group".into(), |peer| format!("group {peer}"));
    let since = shard.incarnation;
    match shard.state {
        ShardState::Absent => "absent".into(),
        ShardState::Serving => format!("serving since configuration {since}"),
        ShardState::Arriving => format!("arriving from {peer} for configuration {since}"),
        ShardState::Leaving if shard.frozen => format!("leaving to {peer}, no longer served here"),
        ShardState::Leaving => format!("leaving to {peer}, still served here"),
        ShardState::Held => "held until it has an owner".into(),
    }
}

/// Prints a table of members, then its warnings, errors and builds: as cells, they would widen the
/// table.
fn print_members(members: &[Server], picture: &Picture, io: &mut Io<'_>) -> Result<()> {
    let pages = members.iter().filter_map(Server::said);
    let newest = pages.map(|page| page.status.commit).max().unwrap_or(0);
    let mut table = Table::new(&[
        "NODE", "ADDRESS", "ROLE", "TERM", "LOG", "COMMIT", "APPLIED", "LAG", "DISK", "FREE",
    ]);
    let mut notes = Vec::new();
    for server in members {
        let at = &server.address;
        match &server.answer {
            Ok(page) => {
                table.row(row(at, &page.status, newest));
                notes.extend(warnings(&picture.survey, &page.status));
            }
            Err(error) => {
                table.row(vec!["?".into(), at.clone(), "no answer".into()]);
                notes.push(match error.contains(at.as_str()) {
                    true => error.clone(),
                    false => format!("{at}: {error}"),
                });
            }
        }
    }
    table.print(io.out, "  ")?;
    let answered = members.iter();
    let answered = answered.filter_map(|server| Some((server.said()?.status.node, server)));
    let answered: Vec<_> = answered.collect();
    notes.extend(sites(&answered));
    notes.extend(exposure::lines(&answered));
    let addresses = answered.iter().map(|(node, s)| (*node, s.address.as_str()));
    notes.extend(picture.builds.lines(addresses));
    for note in notes {
        print_note(&note, io)?;
    }
    Ok(())
}

/// The zones and machines of members, if their flags name any.
fn sites(members: &[(u64, &Server)]) -> Option<String> {
    let site = |(node, server): &(u64, &Server)| {
        let (at, site) = (&server.address, &server.sight()?.server);
        let is_named = !at.starts_with(&format!("{}:", site.machine));
        let zone = (!site.zone.is_empty()).then(|| format!(" in {}", site.zone));
        let machine = is_named.then(|| format!(" on {}", site.machine));
        let place = String::from_iter(zone.into_iter().chain(machine));
        (!place.is_empty()).then(|| format!("node {node}{}", shown_bytes(place.as_bytes())))
    };
    let all = Vec::from_iter(members.iter().filter_map(site));
    (!all.is_empty()).then(|| all.join("; "))
}

fn print_note(note: &str, io: &mut Io<'_>) -> Result<()> {
    writeln!(io.out, "{}", folded("  ", note))
}

/// A member's row. `newest`: the highest commit index among the members, from which its lag is
/// counted.
fn row(at: &str, page: &ReplicaStatus, newest: u64) -> Vec<String> {
    let role = match &page.not_voting {
        Some(_) => format!("{}, no vote", role(page)),
        None => role(page),
    };
    let mut row = vec![page.node.to_string(), at.to_owned(), role];
    let lag = newest.saturating_sub(page.applied);
    let numbers = [page.term, page.last, page.commit, page.applied, lag];
    row.extend(numbers.map(|n| n.to_string()));
    row.push(size(page.disk_bytes));
    row.push(match page.free_bytes {
        u64::MAX => "?".into(),
        free => size(free),
    });
    row
}

/// What an operator has to know or do about a member.
fn warnings(survey: &Survey, page: &ReplicaStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(why) = &page.not_voting {
        let why = kv_admin::diagnosis::not_voting(survey, why);
        warnings.push(format!("node {} does not vote: {why}", page.node));
    }
    if page.disk_short {
        warnings.push(format!(
            "free some space: the disk of node {} has only {} free",
            page.node,
            size(page.free_bytes)
        ));
    }
    if let Some(why) = &page.writes_limited {
        warnings.push(format!("writes are {why}"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_admin::survey::made_up::healthy;

    #[test]
    fn only_an_empty_group_awaits_shards_and_only_from_an_autopilot_that_is_on() {
        let mut survey = healthy(2, 1);
        assert!(!awaits_shards(&survey, &survey.groups[2]));
        survey.autopilot.insert(Overview::default()).settings.mode = Mode::On;
        assert!(awaits_shards(&survey, &survey.groups[2]));
        assert!(!awaits_shards(&survey, &survey.groups[1]));
    }

    #[test]
    fn nobody_is_told_to_change_the_controllers_of_a_supervised_cluster() {
        let (mut survey, given) = (healthy(1, 1), ["former:7000".to_owned()]);
        assert!(Picture::of(survey.clone(), &given).outdated);
        survey.autopilot.insert(Overview::default()).is_supervised = true;
        assert!(!Picture::of(survey, &given).outdated);
    }
}
