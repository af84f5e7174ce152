//! What a running Redis has served, and what it holds.

use super::settings;
use super::{Finding, Weight};
use crate::Failure;
use crate::args::Check;
use crate::data::shown_bytes;
use crate::import::redis::{
    Found, Login, Node, databases, each_master, fields, indexes, libraries, modules, scan,
};
use crate::import::{MAX_CONTENT, Stop, counted};
use crate::table::size;
use bytes::Bytes;
use kv_admin::follow::{command, elements, text};
use kv_redis::{MAX_STRING, Reply, table};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Bytes that a key takes on disk besides its name and value.
const KEY_BYTES: u64 = 35;
/// About the bytes that a short string takes in Redis besides its name and value.
const ENTRY_BYTES: u64 = 48;
/// Bytes of a key that is named as an example.
const SHOWN: usize = 60;
/// Commands with which people and other servers run a Redis. Applications do not need them.
const OPERATIONS: [&str; 16] = [
    "bgrewriteaof",
    "bgsave",
    "cluster",
    "config",
    "debug",
    "failover",
    "migrate",
    "module",
    "psync",
    "replconf",
    "replicaof",
    "restore-asking",
    "save",
    "shutdown",
    "slaveof",
    "sync",
];

/// The sums over all masters.
#[derive(Default)]
struct Survey {
    masters: u64,
    versions: BTreeSet<String>,
    /// By the name of the command.
    calls: BTreeMap<String, u64>,
    modules: BTreeSet<String>,
    indexes: BTreeSet<String>,
    renamed: BTreeSet<String>,
    libraries: BTreeSet<Bytes>,
    keys: u64,
    bytes: u64,
    /// The keys that cannot be imported: their number and the first, by the reason.
    left: BTreeMap<String, (u64, String)>,
    settings: BTreeMap<String, String>,
    max_memory: u64,
    /// The commands that the source has refused.
    refused: BTreeSet<&'static str>,
}

/// The findings, and the figures for JSON.
pub(super) fn survey(
    args: &Check,
    timeout: Duration,
) -> Result<(Vec<Finding>, serde_json::Value), Failure> {
    let (login, mut survey) = (
        Login::new(&args.redis, &args.access, timeout)?,
        Survey::default(),
    );
    let visit = |node: &mut Node<'_>| survey.ask(node).and_then(|()| survey.scan(node));
    // A node cannot block the runtime's thread.
    let visited = std::thread::scope(|scope| scope.spawn(|| each_master(&login, visit)).join());
    let visited = visited.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    visited.map_err(|Stop { why, code, .. }| Failure { message: why, code })?;
    let figures = json!({ "masters": survey.masters, "keys": survey.keys, "bytes": survey.bytes, "disk_bytes": 2 * survey.bytes });
    Ok((survey.findings(), figures))
}

fn listed<'a>(words: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(words.into_iter().map(|word| shown_bytes(word.as_bytes()))).join(", ")
}

impl Survey {
    /// Empty if the server refuses.
    fn text_of(&mut self, node: &mut Node<'_>, line: &'static str) -> Result<String, Stop> {
        let answer = node.ask_if_allowed(line, [])?;
        self.refused.extend(answer.is_none().then_some(line));
        Ok(answer.as_ref().map(text).unwrap_or_default())
    }

    fn ask(&mut self, node: &mut Node<'_>) -> Result<(), Stop> {
        self.masters += 1;
        self.versions
            .extend(Some(node.version.clone()).filter(|version| !version.is_empty()));
        // cmdstat_client|list:calls=3,usec=…
        for line in self.text_of(node, "INFO commandstats")?.lines() {
            if let Some((name, rest)) = line
                .strip_prefix("cmdstat_")
                .and_then(|line| line.split_once(":calls="))
            {
                let calls = rest.split(',').next().and_then(|calls| calls.parse().ok());
                *self.calls.entry(name.to_ascii_lowercase()).or_default() += calls.unwrap_or(0u64);
            }
        }
        // module:name=ReJSON,ver=… Two are built into the servers, and two are built in here.
        let info = self.text_of(node, "INFO modules")?;
        let known = ["lua", "vectorset", "ReJSON", "json", "search"];
        let unknown = modules(&info).filter(|name| !known.contains(name));
        self.modules.extend(unknown.map(str::to_owned));
        self.indexes.extend(indexes(node, &info)?);
        // Services that forbid CONFIG still show these.
        for line in self.text_of(node, "INFO memory")?.lines() {
            match line.split_once(':') {
                Some(("maxmemory", bytes)) => self.max_memory += bytes.parse().unwrap_or(0),
                Some(("maxmemory_policy", policy)) => {
                    _ = self
                        .settings
                        .insert("maxmemory-policy".into(), policy.into())
                }
                _ => {}
            }
        }
        for name in ["maxclients", "notify-keyspace-events", "timeout"] {
            let found = node.ask_if_allowed("CONFIG GET", [name.into()])?;
            self.refused.extend(found.is_none().then_some("CONFIG GET"));
            self.settings.extend(found.iter().flat_map(fields));
        }
        let renamed = renamed(node)?;
        self.refused
            .extend((renamed.is_none() && node.major_version() >= 7).then_some("COMMAND"));
        self.renamed.extend(renamed.unwrap_or_default());
        let libraries = libraries(node)?;
        self.refused
            .extend(libraries.is_none().then_some("FUNCTION DUMP"));
        self.libraries.extend(libraries.unwrap_or_default());
        Ok(())
    }

    fn scan(&mut self, node: &mut Node<'_>) -> Result<(), Stop> {
        let mut weighs = None;
        let all = databases(node)?;
        self.refused
            .extend(all.is_none().then_some("INFO keyspace"));
        for (number, _) in all.unwrap_or(vec![(0, 0)]) {
            let (mut large, left) = (Vec::new(), &mut self.left);
            let mut leave = |key: Bytes, why: &str| {
                let example = || (0, shown_bytes(&key[..key.len().min(SHOWN)]));
                left.entry(shown_bytes(why.as_bytes()))
                    .or_insert_with(example)
                    .0 += 1;
            };
            // STRLEN counts as a use of its key.
            scan(
                node,
                number,
                b"*",
                node.spares_keys,
                &mut leave,
                |node, found| {
                    for (key, is_string, bytes) in weighed(node, found, &mut weighs)? {
                        if is_string && bytes > MAX_STRING as u64 {
                            large.push((key, "long value"));
                            continue;
                        }
                        (self.keys, self.bytes) = (
                            self.keys + 1,
                            self.bytes + key.len() as u64 + bytes + KEY_BYTES,
                        );
                        large.extend(
                            (bytes > MAX_CONTENT as u64).then_some((key, "large collection")),
                        );
                    }
                    Ok(())
                },
            )?;
            large.into_iter().for_each(|(key, why)| leave(key, why));
        }
        self.refused
            .extend((weighs == Some(false)).then_some("MEMORY USAGE"));
        Ok(())
    }

    fn findings(mut self) -> Vec<Finding> {
        let source = format!(
            "version {}, {} with {} that can be imported, and {} function libraries",
            if self.versions.is_empty() {
                "unknown".into()
            } else {
                listed(&self.versions)
            },
            counted(self.masters, "master"),
            counted(self.keys, "key"),
            self.libraries.len(),
        );
        let disk = format!(
            "the data take about {}. With one group, each member needs a disk of {}; further groups share that",
            size(self.bytes),
            size(2 * self.bytes)
        );
        let mut all = vec![
            Weight::Note.of("source", source),
            Weight::Note.of("disk", disk),
        ];
        all.extend(commands(&self.calls));
        for name in &self.renamed {
            let name = shown_bytes(name.as_bytes());
            let text = format!(
                "the source has renamed {name}. Here it keeps its name, and `follow` needs --rename-command {name} NAME"
            );
            all.push(Weight::Problem.of("rename-command", text));
        }
        for (why, (keys, first)) in &self.left {
            all.push(Weight::Problem.of(
                "keys",
                format!(
                    "{} cannot be imported ({why}), such as {first}",
                    counted(*keys, "key")
                ),
            ));
        }
        for source in &self.libraries {
            let refusal = crate::import::check_library(source).err();
            all.extend(refusal.map(|why| {
                Weight::Problem.of(
                    "functions",
                    format!("a function library does not load: {why}"),
                )
            }));
        }
        if !self.indexes.is_empty() {
            let left = kv_admin::foreign::leaves_indexes(&Vec::from_iter(&self.indexes));
            all.push(Weight::Note.of("indexes", left));
        }
        if !self.modules.is_empty() {
            all.push(Weight::Note.of(
                "modules",
                format!(
                    "Holdfast has no modules but JSON and search; the source has loaded {}",
                    listed(&self.modules)
                ),
            ));
        }
        self.settings
            .insert("maxmemory".into(), self.max_memory.to_string());
        all.extend(settings::matches(&self.settings));
        if self.refused.contains("INFO keyspace") {
            all.push(Weight::Problem.of(
                "refused",
                "without INFO, neither the commands nor the databases besides 0 are checked",
            ));
        }
        if !self.refused.is_empty() {
            let refused = Vec::from_iter(self.refused).join(", ");
            all.push(Weight::Note.of(
                "refused",
                format!("this check is not complete: the source refuses {refused}"),
            ));
        }
        all
    }
}

/// Each key, whether it has a string, and the bytes of its value: unless they are measured, about
/// those that it takes in Redis. `weighs`: whether the server tells those, once that is known.
fn weighed(
    node: &mut Node<'_>,
    found: Vec<Found>,
    weighs: &mut Option<bool>,
) -> Result<Vec<(Bytes, bool, u64)>, Stop> {
    if let (None, Some((key, ..))) = (*weighs, found.first()) {
        *weighs = Some(
            node.ask_if_allowed("MEMORY USAGE", [key.clone()])?
                .is_some(),
        );
    }
    let (weighs, is_measured) = (*weighs == Some(true), node.spares_keys);
    let mut questions = Vec::new();
    for (key, ..) in found
        .iter()
        .filter(|(_, is_string, _)| weighs && !(*is_string && is_measured))
    {
        questions.push(command("MEMORY USAGE", [key.clone()]));
    }
    let mut answers = node.ask_all(&questions)?.into_iter();
    let number = |reply: Reply| text(&reply).parse::<u64>().unwrap_or(0);
    let weigh = |(key, is_string, len): Found| {
        if is_string && is_measured {
            return Ok((key, true, len as u64));
        }
        let bytes = match answers.next().map_or(0, number) {
            bytes if is_string && bytes > MAX_STRING as u64 => {
                number(node.ask("STRLEN", [key.clone()])?)
            }
            bytes if is_string => bytes.saturating_sub(key.len() as u64 + ENTRY_BYTES),
            bytes => bytes,
        };
        Ok((key, is_string, bytes))
    };
    found.into_iter().map(weigh).collect()
}

/// The commands that a server lists, and does not know by those names.
fn renamed(node: &mut Node<'_>) -> Result<Option<Vec<String>>, Stop> {
    if node.major_version() < 7 {
        return Ok(None);
    }
    let Some(names) = node.ask_if_allowed("COMMAND LIST", [])? else {
        return Ok(None);
    };
    let mut names = Vec::from_iter(elements(&names).iter().map(text));
    names.retain(|name| !name.contains('|'));
    let rows = node.ask_if_allowed("COMMAND INFO", names.iter().cloned().map(Bytes::from))?;
    let unknown =
        |(name, row): (&String, &Reply)| (*row == Reply::Null).then(|| name.to_ascii_uppercase());
    Ok(rows.map(|rows| {
        names
            .iter()
            .zip(elements(&rows))
            .filter_map(unknown)
            .collect()
    }))
}

/// About the commands that the source has served, and Holdfast lacks.
fn commands(calls: &BTreeMap<String, u64>) -> Vec<Finding> {
    let (mut all, mut operations) = (Vec::new(), Vec::new());
    for (name, calls) in calls.iter().filter(|(_, calls)| **calls > 0) {
        let shown = name.replace('|', " ").to_ascii_uppercase();
        if table::rows().any(|row| row.name == name) {
            continue;
        } else if OPERATIONS.contains(&name.split('|').next().unwrap_or(name)) {
            operations.push(shown);
        } else {
            let text = format!(
                "Holdfast has no {}, which has had {}",
                shown_bytes(shown.as_bytes()),
                counted(*calls, "call")
            );
            all.push(Weight::Problem.of("command", text));
        }
    }
    if !operations.is_empty() {
        all.push(Weight::Note.of(
            "operations",
            format!(
                "`kvctl` runs a cluster, in place of {}",
                listed(&operations)
            ),
        ));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_command_of_an_application_is_a_problem() {
        let calls = [
            ("get", 9),
            ("client|list", 1),
            ("client|pause", 2),
            ("json.set", 1),
            ("bf.add", 1),
            ("ft.search", 0),
            ("psync", 1),
        ];
        let found = commands(&calls.map(|(name, calls)| (name.to_owned(), calls)).into());
        assert_eq!(
            Vec::from_iter(found.iter().map(|one| (one.weight, &one.text[..]))),
            [
                (
                    Weight::Problem,
                    "Holdfast has no BF.ADD, which has had 1 call"
                ),
                (
                    Weight::Problem,
                    "Holdfast has no CLIENT PAUSE, which has had 2 calls"
                ),
                (Weight::Note, "`kvctl` runs a cluster, in place of PSYNC"),
            ]
        );
    }
}
