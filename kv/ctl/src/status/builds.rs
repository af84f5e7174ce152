//! The builds and feature levels that `status` shows.

use ctrler_client::config::GroupId;
use ctrler_client::level::Build;
use kv_admin::survey::Survey;
use std::collections::{BTreeMap, BTreeSet};

/// The level of a cluster, and what its servers run.
pub(super) struct Builds {
    /// `None`: the controllers do not answer, or are too old to say.
    level: Option<u32>,
    /// The groups whose leader is converting rows of level 1.
    converting: BTreeSet<GroupId>,
    /// By address. `None`: the server does not answer.
    servers: BTreeMap<String, Option<Build>>,
}

impl Builds {
    pub(super) fn of(survey: &Survey) -> Builds {
        let converting = survey.groups.iter().filter(|group| group.converts());
        let servers = survey.servers();
        let servers = servers.map(|(_, server)| (server.address.clone(), server.build().cloned()));
        Builds {
            level: survey.level,
            converting: converting.map(|group| group.id).collect(),
            servers: servers.collect(),
        }
    }

    /// The level that `upgrade finish` leads to, if a server reads a higher one than the cluster's.
    fn next(&self) -> Option<u32> {
        let reads = || self.servers.values().flatten().map(|build| build.reads);
        let level = self.level.or(reads().min())?;
        reads().max().filter(|newest| *newest > level)
    }

    /// Whether all servers answer and read a higher level than the cluster's, and none converts.
    pub(super) fn is_finish_due(&self) -> bool {
        let next = self.next();
        let reads_it = |build: &Option<Build>| build.as_ref().map(|build| build.reads) == next;
        next.is_some() && self.converting.is_empty() && self.servers.values().all(reads_it)
    }

    /// The level of the cluster, and what is left of an upgrade.
    pub(super) fn headline(&self) -> String {
        let level = match self.level {
            Some(level) => format!("feature level {level}"),
            None => "feature level not known".to_owned(),
        };
        match self.next() {
            None => level,
            Some(next) if self.is_finish_due() => {
                format!("{level}: run `kvctl upgrade finish`; all servers read level {next}")
            }
            Some(_) if !self.converting.is_empty() => {
                format!("{level}: when all groups are converted, run `kvctl upgrade finish`")
            }
            Some(next) => format!(
                "{level}: when all servers run and read level {next}, run `kvctl upgrade finish`"
            ),
        }
    }

    /// A line for the members that have the same build and level. `members`: number and address.
    pub(super) fn lines<'a>(&self, members: impl Iterator<Item = (u64, &'a str)>) -> Vec<String> {
        let mut alike: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (node, address) in members {
            if let Some(Some(build)) = self.servers.get(address) {
                let nodes = alike.entry(describe(build)).or_default();
                nodes.push(node.to_string());
            }
        }
        let line = |(build, nodes): (String, Vec<String>)| {
            let plural = if nodes.len() > 1 { "s" } else { "" };
            format!("node{plural} {}: {build}", nodes.join(", "))
        };
        alike.into_iter().map(line).collect()
    }
}

fn describe(build: &Build) -> String {
    let reads = build.reads;
    match (&build.version, build.level) {
        (None, _) => format!("reads levels up to {reads}"),
        (Some(version), Some(level)) if level == reads => format!("build {version}, level {level}"),
        (Some(version), Some(level)) => {
            format!("build {version}, level {level}, reads levels up to {reads}")
        }
        (Some(version), None) => format!("build {version}, reads levels up to {reads}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builds(level: Option<u32>, servers: &[Option<Build>]) -> Builds {
        let named = ["a", "b", "c"].map(String::from).into_iter();
        let servers = named.zip(servers.iter().cloned()).collect();
        let converting = BTreeSet::new();
        Builds {
            level,
            converting,
            servers,
        }
    }

    #[test]
    fn finish_is_due_when_all_servers_answer_and_read_a_higher_level() {
        let (new, old) = (Some(Build::own(3, Some(2))), Some(Build::own(2, Some(2))));
        let due = "feature level 2: run `kvctl upgrade finish`; all servers read level 3";
        let later = "when all servers run and read level 3, run `kvctl upgrade finish`";
        for (level, other, line) in [
            (Some(2), &new, due.to_owned()),
            (Some(2), &old, format!("feature level 2: {later}")),
            (Some(2), &None, format!("feature level 2: {later}")),
            (None, &old, format!("feature level not known: {later}")),
            (Some(3), &new, "feature level 3".to_owned()),
        ] {
            let builds = builds(level, &[new.clone(), other.clone()]);
            assert_eq!(builds.headline(), line);
            assert_eq!(builds.is_finish_due(), line == due);
        }
        let mut builds = builds(Some(1), &[new]);
        builds.converting.insert(1);
        assert!(builds.headline().contains("when all groups are converted"));
        assert!(!builds.is_finish_due());
    }

    #[test]
    fn members_of_one_build_and_level_share_a_line() {
        let (new, old) = (Some(Build::own(3, Some(2))), Some(Build::own(2, Some(2))));
        let builds = builds(Some(2), &[new.clone(), old, new]);
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(
            builds.lines([(1, "a"), (2, "b"), (3, "c"), (4, "d")].into_iter()),
            [
                format!("node 2: build {version}, level 2"),
                format!("nodes 1, 3: build {version}, level 2, reads levels up to 3"),
            ]
        );
    }
}
