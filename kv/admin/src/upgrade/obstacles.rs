//! What keeps a cluster from a level, by a survey of its servers. Each result has a line for each
//! server or group, with its name.

use crate::survey::{Group, Server, Survey};
use ctrler_client::level::Build;
use kv_machine::level_1::LEVEL_1;

/// The highest level that some server reads.
pub(super) fn newest(survey: &Survey) -> u32 {
    let builds = survey
        .servers()
        .filter_map(|(_, server)| build(server).ok());
    builds.map(|build| build.reads).max().unwrap_or(0)
}

/// All that keeps the cluster from being raised to level `to`.
pub(super) fn to_raising(survey: &Survey, to: u32) -> Vec<String> {
    let of_group = |group: &Group| {
        let mut lines = lines(group, |build| match build {
            Err(why) => Some(format!("cannot be reached; start or remove it ({why})")),
            Ok(build) => too_old(build, to).or_else(|| {
                let line = "is still at level 1; wait until its group has converted its data";
                (group.id > 0 && build.level == Some(LEVEL_1)).then(|| line.to_owned())
            }),
        });
        if lines.is_empty() && !group.is_complete {
            let name = group.name();
            lines.push(format!("{name}: no leader says who the members are"));
        }
        lines
    };
    survey.groups.iter().flat_map(of_group).collect()
}

/// The servers whose program does not read level `to`.
pub(super) fn older_servers(survey: &Survey, to: u32) -> Vec<String> {
    let of_group = |group: &Group| lines(group, |build| too_old(build.ok()?, to));
    survey.groups.iter().flat_map(of_group).collect()
}

/// The groups that are not known to be at level `to`. A group is there when all members that answer
/// are, and at least one does.
pub(super) fn groups_behind(survey: &Survey, to: u32) -> Vec<String> {
    let of_group = |group: &Group| {
        let levels = group.servers.iter().filter_map(|it| build(it).ok()?.level);
        if levels.min() >= Some(to) {
            return Vec::new();
        }
        lines(group, |build| match build.map(|build| build.level) {
            Err(why) => Some(format!("cannot be reached ({why})")),
            Ok(Some(level)) => (level < to).then(|| format!("is at level {level}")),
            Ok(None) => Some("does not say its level".to_owned()),
        })
    };
    survey.groups.iter().skip(1).flat_map(of_group).collect()
}

/// What a member runs, or why that is not known. An emptied server at its address does not count.
fn build(server: &Server) -> Result<&Build, &str> {
    let said = server.answer.as_ref().map_err(String::as_str)?;
    match &server.member {
        Some(member) if said.disk != Some(member.disk) => Err("another server answers there"),
        _ => said.build.as_ref().ok_or("it does not say what it runs"),
    }
}

fn too_old(build: &Build, to: u32) -> Option<String> {
    let reads = build.reads;
    let line = || format!("runs an older build, which reads levels up to {reads}; upgrade it");
    (reads < to).then(line)
}

/// A line for each server of which `say` says something.
fn lines(group: &Group, say: impl Fn(Result<&Build, &str>) -> Option<String>) -> Vec<String> {
    let line = |server| Some(format!("{} {}", group.name_of(server), say(build(server))?));
    group.servers.iter().filter_map(line).collect()
}
