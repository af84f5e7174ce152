//! What is wrong with a cluster, and what mends it: a pure function of a survey. `kvctl doctor`
//! prints the findings, and the page shows them. `kv/docs/doctor.md` lists the checks.

mod autopilot;
mod builds;
mod data;
mod machines;
mod members;
mod overload;
mod ports;
mod reach;
mod replacing;
mod security;
mod sick;
mod storage;
mod tags;
#[cfg(test)]
mod tests;
mod words;
mod zones;

pub use words::time;

pub use data::STUCK;
pub use machines::taken;
pub use reach::unreached;
pub use replacing::not_voting;
pub use security::{PlainText, plain_text};

use crate::survey::{Group, Server, Survey};
use ctrler_client::config::GroupId;
use serde::Serialize;
use std::time::Duration;
use words::printable;

/// What a finding is about. The names are part of the command line and of its JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Check {
    /// Groups without a leader
    Leader,
    /// Shards that no group can serve
    Shards,
    /// Groups that a new client does not reach
    Reach,
    /// Servers that do not answer
    Down,
    /// Members that do not vote
    Vote,
    /// Disks that are nearly full
    Disk,
    /// Members that are far behind
    Lag,
    /// Moves of shards that do not advance
    Move,
    /// Keys that a transaction has locked for long
    Lock,
    /// Members that reach each other slowly, or not at all
    Link,
    /// Syncs of the log that are slow, or hang
    Sync,
    /// Clocks that differ from the others
    Clock,
    /// Certificates that end soon
    Certificate,
    /// Plain text beyond loopback
    Tls,
    /// Different builds, and upgrades that are not finished
    Build,
    /// Members of one group on one machine
    Host,
    /// Groups of fewer than three
    Size,
    /// The age of the last backup, and restores that are not finished
    Backup,
    /// Following a Redis, until the cut-over
    Follow,
    /// Repairs that the autopilot cannot make, and a lack of spares
    Autopilot,
    /// Groups that the failure of one zone stops
    Zone,
    /// Keys that keep paying for transactions across groups
    Tag,
    /// The age of the newest moment that the archive can restore
    Archive,
    /// Servers that refuse work, or keep it waiting for memory
    Overload,
    /// Members without a Redis port, while others have one
    Redis,
    /// Servers that need more memory or a faster disk for their data
    Storage,
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Clients get errors, or soon will.
    Critical,
    /// The cluster serves, but is slower or less safe than it should be.
    Warning,
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// What it is about.
    pub check: Check,
    /// How urgent it is.
    pub severity: Severity,
    /// The group, if it concerns only one.
    pub group: Option<GroupId>,
    /// The addresses of the servers that it concerns.
    pub servers: Vec<String>,
    /// What is wrong, and what follows from it.
    pub problem: String,
    /// What to do. It leads up to the command.
    pub remedy: String,
    /// For a shell. Words in capitals are for the operator to fill in.
    pub command: String,
}

/// What the operator expects of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expectations {
    /// `None`: two days, and nothing of a cluster on loopback.
    pub max_backup_age: Option<Duration>,
}

/// All that is wrong, the most urgent first.
pub fn diagnose(survey: &Survey, expected: Expectations) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(members::check(survey));
    findings.extend(machines::check(survey));
    findings.extend(sick::check(survey));
    findings.extend(security::check(survey));
    findings.extend(builds::check(survey));
    findings.extend(data::check(survey, expected));
    findings.extend(autopilot::check(survey));
    findings.extend(zones::check(survey));
    findings.extend(overload::check(survey));
    findings.extend(ports::check(survey));
    findings.extend(storage::check(survey));
    findings.sort_by_key(|finding| (finding.severity, finding.check));
    findings
}

impl Finding {
    /// That of a cluster which [follows](crate::follow::is_paused) a Redis. No survey shows that.
    pub fn following() -> Finding {
        let problem = "the cluster follows a Redis, so copied keys do not expire, and other writers get READONLY.";
        let remedy =
            "Cut over before applications use it, or give that up with `kvctl follow cancel`:";
        Finding::new(
            Check::Follow,
            problem,
            (remedy, "kvctl follow finish URL --block-writes"),
        )
    }

    /// A warning about the whole cluster. `mend`: the remedy and its command.
    fn new(check: Check, problem: &str, mend: (impl AsRef<str>, impl AsRef<str>)) -> Finding {
        Finding {
            check,
            severity: Severity::Warning,
            group: None,
            servers: Vec::new(),
            problem: printable(&words::sentence(problem)),
            remedy: printable(mend.0.as_ref()),
            command: printable(mend.1.as_ref()),
        }
    }

    fn critical_if(mut self, is_critical: bool) -> Finding {
        if is_critical {
            self.severity = Severity::Critical;
        }
        self
    }

    /// Names the servers that it concerns.
    fn about<'a>(mut self, servers: impl IntoIterator<Item = (&'a Group, &'a Server)>) -> Finding {
        let (mut groups, addresses): (Vec<GroupId>, _) = servers
            .into_iter()
            .map(|(group, server)| (group.id, server.address.clone()))
            .unzip();
        groups.dedup();
        self.group = groups.first().copied().filter(|_| groups.len() == 1);
        self.servers = addresses;
        self
    }
}
