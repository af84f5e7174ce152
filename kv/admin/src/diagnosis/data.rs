//! Shards that nobody can serve, moves and locks that are stuck, and backups.

use super::words::{list, time};
use super::{Check, Expectations, Finding};
use crate::survey::{Group, Move, Phase, Survey};
use crate::table::shards;
use ctrler_client::config::GroupId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Moves are stuck when none of them has advanced for this long.
pub const STUCK: Duration = Duration::from_secs(10);
/// The locks of a coordinator that has died are gone well before this age.
const OLD_LOCK: Duration = Duration::from_secs(5);
/// A daily backup may fail once.
const MAX_BACKUP_AGE: Duration = Duration::from_secs(2 * 86_400);
/// An archiver makes a cut every ten seconds.
const MAX_ARCHIVE_AGE: Duration = Duration::from_secs(300);

pub(super) fn check(survey: &Survey, expected: Expectations) -> Vec<Finding> {
    let mut findings = stuck_moves(survey);
    findings.extend(no_group(survey));
    findings.extend(survey.groups.iter().filter_map(converting));
    findings.extend(
        survey
            .groups
            .iter()
            .filter_map(|group| old_lock(survey, group)),
    );
    findings.extend(backup(survey, expected));
    findings.extend(archive(survey));
    findings
}

fn no_group(survey: &Survey) -> Option<Finding> {
    survey.config.as_ref().filter(|c| c.groups.is_empty())?;
    let problem = "the cluster has no group, so no shard is served.";
    let command = "kvctl join GID=HOST:PORT,HOST:PORT,HOST:PORT";
    let remedy = "If this machine was emptied and its cluster runs elsewhere, do not go on: start \
                  its servers empty with --join, and replace its members there. In a new cluster, \
                  start the members of a group, and let it join:";
    let mend = (remedy, command);
    Some(Finding::new(Check::Shards, problem, mend).critical_if(true))
}

fn converting(group: &Group) -> Option<Finding> {
    let name = group.converts().then(|| group.name())?;
    let problem = format!("{name} serves nothing until its data of feature level 1 are converted.");
    let remedy = "That needs a majority with the new programs. Their logs show how far it is, and \
                  this shows when it has ended:";
    let finding = Finding::new(Check::Shards, &problem, (remedy, "kvctl status --watch"));
    Some(Finding {
        group: Some(group.id),
        ..finding.critical_if(true)
    })
}

fn old_lock(survey: &Survey, group: &Group) -> Option<Finding> {
    let lock = group.leader()?.report()?.lock?;
    let age = Some(Duration::from_millis(lock.age_ms)).filter(|age| *age >= OLD_LOCK)?;
    let owner = (*survey.config.as_ref()?.shards.get(lock.home as usize)?)?;
    let problem = format!(
        "a transaction has locked keys of shard {} for {}. Shard {} in group {owner} decides it.",
        lock.shard,
        time(age),
        lock.home
    );
    let remedy = match survey.group(owner).and_then(Group::leader) {
        None => "That group has no leader. Start a majority of it, and the keys become free:",
        Some(_) => {
            "Its client may hold them for 30 s. Otherwise, check that both shards are served, and \
             that their groups reach each other:"
        }
    };
    let finding = Finding::new(Check::Lock, &problem, (remedy, "kvctl status --watch"));
    Some(Finding {
        group: Some(group.id),
        ..finding.critical_if(true)
    })
}

/// Why a move does not advance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoLeader(GroupId),
    NoSpace(GroupId),
    Unknown,
}

/// A move with a group that has no leader is stuck at once. The others only when nothing has
/// advanced for a while: shards wait for each other.
fn obstacle(survey: &Survey, shard: &Move) -> Option<Obstacle> {
    let is_leaderless = |id: &GroupId| survey.group(*id).is_some_and(|g| g.leader().is_none());
    if let Some(id) = [shard.to, shard.from].into_iter().find(is_leaderless) {
        return Some(Obstacle::NoLeader(id));
    }
    if survey.moves_still < STUCK {
        return None;
    }
    let mut members = survey.group(shard.to).into_iter().flat_map(|g| &g.servers);
    let lacks_space = members.any(|server| {
        let status = server.said().map(|said| &said.status);
        status.is_some_and(|s| s.disk_short || Some(s.free_bytes) < shard.bytes)
    });
    Some(match lacks_space {
        true => Obstacle::NoSpace(shard.to),
        false => Obstacle::Unknown,
    })
}

fn stuck_moves(survey: &Survey) -> Vec<Finding> {
    let mut stuck: BTreeMap<Obstacle, Vec<&Move>> = BTreeMap::new();
    for shard in &survey.moves {
        if let Some(obstacle) = obstacle(survey, shard) {
            stuck.entry(obstacle).or_default().push(shard);
        }
    }
    let finding = |(obstacle, moves): (Obstacle, Vec<&Move>)| {
        let mut ways: BTreeMap<(GroupId, GroupId), Vec<u32>> = BTreeMap::new();
        for shard in &moves {
            ways.entry((shard.from, shard.to))
                .or_default()
                .push(shard.shard);
        }
        let way = |((from, to), all)| format!("{} from group {from} to group {to}", shards(all));
        let (why, group, remedy, command) = match obstacle {
            Obstacle::NoLeader(id) => (
                format!("group {id} has no leader"),
                Some(id),
                format!("Start a majority of group {id}. The move then continues by itself:"),
                "kvctl status --watch".to_owned(),
            ),
            Obstacle::NoSpace(id) => (
                format!("a disk of group {id} is too full"),
                Some(id),
                format!("Free some space in group {id}, or give it a member with a larger disk:"),
                match survey.is_supervised() {
                    true => "holdfast drain MACHINE".to_owned(),
                    false => format!("kvctl member replace {id} NODE --with HOST:PORT"),
                },
            ),
            Obstacle::Unknown => (
                format!("nothing has advanced for {}", time(survey.moves_still)),
                None,
                "Check that the groups reach each other and the controllers; the logs of their \
                 leaders say what they wait for. Another leader takes the move up anew:"
                    .to_owned(),
                format!("kvctl transfer {}", moves[0].to),
            ),
        };
        let frozen = moves.iter().filter(|shard| shard.phase == Phase::Frozen);
        let frozen: Vec<u32> = frozen.map(|shard| shard.shard).collect();
        let mut problem = format!(
            "the move of {} is stuck: {why}.",
            list(ways.into_iter().map(way))
        );
        if !frozen.is_empty() {
            problem += &format!(" Nobody serves {} meanwhile.", shards(frozen.clone()));
        } else {
            let to = moves[0].to;
            problem += &format!(" To give it up, run `kvctl cancel --to {to}`.");
        }
        let finding = Finding::new(Check::Move, &problem, (remedy, command));
        Finding {
            group,
            ..finding.critical_if(!frozen.is_empty())
        }
    };
    stuck.into_iter().map(finding).collect()
}

fn backup(survey: &Survey, expected: Expectations) -> Option<Finding> {
    let known = survey.backups()?;
    if known.restoring {
        let problem = "a restore was begun and has not finished, so keys are missing.";
        let mend = (
            "Unless it is still running, repeat it; from an archive, with the --at that it printed:",
            "kvctl restore DIR",
        );
        return Some(Finding::new(Check::Backup, problem, mend).critical_if(true));
    }
    let usual = (!survey.is_local()).then_some(MAX_BACKUP_AGE);
    let limit = expected.max_backup_age.or(usual)?;
    let archived = survey.archive().and_then(|archive| archive.newest);
    let problem = match known.last.max(archived) {
        None => "the cluster was never backed up.".to_owned(),
        Some(last) => {
            let age = survey.age(last);
            (age > limit).then(|| format!("the last backup is {} old.", time(age)))?
        }
    };
    let problem = format!("{problem} Replication does not undo a deletion by mistake.");
    let mend = ("Make one now, and then every day:", "kvctl backup DIR");
    Some(Finding::new(Check::Backup, &problem, mend))
}

fn archive(survey: &Survey) -> Option<Finding> {
    let known = survey.archive()?;
    let lead_ms = known
        .newest
        .map_or(0, |newest| newest.saturating_sub(survey.unix_ms as u64));
    let problem = match known.newest.map(|newest| survey.age(newest)) {
        Some(_) if Duration::from_millis(lead_ms) > MAX_ARCHIVE_AGE => format!(
            "the newest cut of the archive is dated {} ahead, so a clock is wrong, or was wrong \
             when the archiver stopped.",
            time(Duration::from_millis(lead_ms))
        ),
        Some(age) if age <= MAX_ARCHIVE_AGE => {
            let problem = "the archiver cannot remove old cuts, so its store will fill.";
            let mend = (
                "It must store intact bases, and list and delete objects. Its output says what fails. Try:",
                "kvctl archive prune ARCHIVE --key-file FILE",
            );
            let fails = crate::archive::retention_fails(known.stamp.1);
            return fails.then(|| Finding::new(Check::Archive, problem, mend));
        }
        Some(age) => format!(
            "the newest moment that the archive can restore is {} old.",
            time(age)
        ),
        None => "the archive can restore nothing yet: its first cut is not complete.".to_owned(),
    };
    let mend = (
        "If an archiver runs, its output says why. If none is wanted, run `kvctl archive stop`. Else:",
        "kvctl archive run ARCHIVE --key-file FILE",
    );
    Some(Finding::new(Check::Archive, &problem, mend))
}
