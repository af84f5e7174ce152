//! Servers of different builds, upgrades that are not finished, and groups that stay behind.

use super::replacing::replace;
use super::words::subject;
use super::{Check, Finding};
use crate::survey::{Group, Server, Survey};
use ctrler_client::level::Build;

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let behind = survey
        .groups
        .iter()
        .filter_map(|group| behind(survey, group));
    behind.chain(upgrade(survey)).collect()
}

/// A group stays below the cluster's level while a member does not read it, and for 30 s while its
/// leader has not reached a member.
fn behind(survey: &Survey, group: &Group) -> Option<Finding> {
    let (cluster, own) = (survey.level?, group.leader()?.build()?.level?);
    let silent = group
        .servers
        .iter()
        .filter(|server| server.said().is_none());
    let silent: Vec<_> = silent.map(|server| (group, server)).collect();
    let (_, first) = silent.first().filter(|_| group.id > 0 && own < cluster)?;
    let problem = format!(
        "{} stays at feature level {own}, below the cluster's {cluster}, because {} not answer. It lacks what \
         the later levels bring.",
        group.name(),
        subject(&silent, ["does", "do"])
    );
    let mend = replace(survey, group, first, "Start it. Or", "on another machine");
    let finding = Finding::new(Check::Build, &problem, mend);
    Some(finding.about(silent))
}

fn upgrade(survey: &Survey) -> Option<Finding> {
    let builds = || survey.servers().filter_map(|(_, server)| server.build());
    let newest = builds().max_by_key(|build| age(build))?;
    let is_older = |(_, s): &(_, &Server)| s.build().is_some_and(|b| age(b) < age(newest));
    let older: Vec<_> = survey.servers().filter(is_older).collect();
    let reads = newest.reads;
    let version = newest.version.as_ref()?;
    if !older.is_empty() {
        let problem = format!(
            "{} an older build than the others, which run {version} and read feature level {reads}.",
            subject(&older, ["runs", "run"])
        );
        // Only the previous release, which reads one level less, can run beside a build.
        let remedy = match builds().all(|build| build.reads + 1 >= reads) {
            true => "Restart the older servers one by one with the new programs, and then:",
            false => {
                "They are too old to work with the others. Stop all servers, copy their \
                 directories, start them all with the new programs, and then:"
            }
        };
        let finding = Finding::new(Check::Build, &problem, (remedy, "kvctl upgrade finish"));
        return Some(finding.about(older));
    }
    let level = survey.level.filter(|level| *level < reads)?;
    let converts = survey.groups.iter().any(|group| group.converts());
    if converts || builds().count() < survey.servers().count() {
        return None;
    }
    let problem = format!(
        "the upgrade is not finished: all servers read feature level {reads}, and the cluster is \
         still at level {level}."
    );
    let remedy = "When no server has to go back to the older release any more:";
    Some(Finding::new(
        Check::Build,
        &problem,
        (remedy, "kvctl upgrade finish"),
    ))
}

/// Orders builds from old to new. Versions are compared by their numbers: 0.10 follows 0.9.
fn age(build: &Build) -> (u32, Vec<u64>) {
    let parts = build.version.iter().flat_map(|v| v.split(['.', '-', '+']));
    (build.reads, parts.map_while(|n| n.parse().ok()).collect())
}
