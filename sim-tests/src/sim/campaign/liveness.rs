//! The liveness phase: within bounded simulated time after healing, the cluster has converged and
//! serves every key.
//!
//! Converged means: one leader per group, equal states, every shard with its owner, nothing left to
//! delete, short logs, and no leftover files.

use super::health::health;
use super::machines::Machines;
use crate::campaign::plan::{Broken, Options, SPARES};
use crate::sim::nodes::Key;
use crate::sim::recorder::Recorder;
use ctrler_client::config::{Config, GroupId, Record, ShardId};
use kv_client::Client;
use kv_client::api::{KvStatus, ShardState};
use raft::protocol::Role;
use raft::store::listed_files;
use raft_api::{Member, MemberKind};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;
use world::random::random_u64;

/// Limit for all of it, after healing.
pub(super) const LIMIT: Duration = Duration::from_secs(90);
/// Longest log on an idle disk with small limits (bytes), without its two newest segments.
const LOG_AT_REST: u64 = 1 << 20;
/// Longest of those two segments (bytes). The newest segment is always kept, and so is the one
/// before it when the kept end of the log begins there. A segment is as long as what a member
/// received in one turn (the log task gathers 4 MiB), and after a silence that may be everything it
/// had missed.
const SEGMENT_AT_REST: u64 = 6 << 20;
/// Limit for an operation on the converged cluster.
const AT_REST: Duration = Duration::from_secs(15);
/// Time after which no leader sets a quota by the size that a disk had before healing.
const SIZES_HEARD: Duration = Duration::from_secs(3);
/// Limit for one question.
const SHORT: Duration = Duration::from_secs(2);

/// The invariant that is violated when the cluster does not converge.
pub fn id(options: &Options) -> &'static str {
    if options.core_only { "I18" } else { "I17" }
}

/// Waits until the cluster has converged (I17, or I18 when only a quorum was healed), then reads
/// and writes every key.
///
/// # Panics
/// When it does not converge in time. The message says what is missing, and shows that the servers
/// needed for it were healthy.
pub async fn quiet(machines: &Machines, options: &Options, recorder: &Recorder) {
    if options.core_only && options.broken == Broken::Hung {
        stir(machines).await;
    }
    if (1..=options.groups).any(|group| is_ample(machines, group)) {
        sleep(SIZES_HEARD).await;
    }
    let since = world::clock::now();
    let id = id(options);
    loop {
        let missing = missing(machines, options).await;
        if missing.is_empty() {
            break;
        }
        assert!(
            since.elapsed() < LIMIT,
            "{id}: not within {LIMIT:?} after healing: {missing:#?}\n{}\nservers that exited: {:#?}",
            health(machines).await,
            machines.exits()
        );
        sleep(Duration::from_millis(100)).await;
    }
    fresh(machines, options, recorder, id).await;
}

/// Whether the disks of a group have a size for the sake of a fault, and room for everything.
fn is_ample(machines: &Machines, group: GroupId) -> bool {
    let cluster = &machines.cluster;
    let size = |node| cluster.nodes.disk(cluster.key(group, node)).options().size;
    cluster
        .members(group)
        .into_iter()
        .all(|node| size(node) == Some(super::cluster::AMPLE))
}

/// Makes a configuration that every member group must enter. A leader whose disk hangs is deposed
/// only when it is asked to write something.
async fn stir(machines: &Machines) {
    let controller = machines.cluster.controller();
    let since = world::clock::now();
    while since.elapsed() < LIMIT {
        sleep(Duration::from_millis(100)).await;
        let Ok(config) = controller.query(None, SHORT).await else {
            continue;
        };
        // Pinning a shard to its owner is a change unless it is pinned there already; another owner
        // always is.
        let groups = config.groups.keys();
        let pins = (0..).zip(&config.shards).map(|(s, owner)| (s, *owner));
        let moves = groups.map(|group| (0, Some(*group)));
        for (shard, group) in pins.chain(moves) {
            let Some(group) = group else { continue };
            let made = controller.move_shard(shard, group, LIMIT).await;
            if made.is_ok_and(|num| num > config.num) {
                return;
            }
        }
        if config.groups.len() < 2 {
            return;
        }
    }
}

/// What is still missing for convergence; empty: nothing.
async fn missing(machines: &Machines, options: &Options) -> Vec<String> {
    let cluster = &machines.cluster;
    let (mut missing, mut unfit) = (Vec::new(), BTreeSet::new());
    for group in 0..=options.groups {
        match agree(machines, options, group).await {
            Ok(may_lag) => unfit.extend(may_lag),
            Err(what) => missing.push(format!("group {group}: {what}")),
        }
    }
    if !options.core_only {
        missing.extend(changing(machines, options).await);
    }
    if !missing.is_empty() {
        return missing;
    }
    let controller = cluster.controller();
    let Ok(config) = controller.query(None, SHORT).await else {
        return vec!["the controllers do not answer".into()];
    };
    let Ok(records) = controller.records(SHORT).await else {
        return vec!["the controllers do not answer".into()];
    };
    for group in config.groups.keys() {
        let settled = records.get(group).map_or(0, |r| r.settled);
        if settled < config.num {
            missing.push(format!(
                "group {group} has settled {settled}, the newest is {}",
                config.num
            ));
        }
    }
    missing.extend(owners(machines, options, &config, &records).await);
    missing.extend(leftovers(machines, options, &unfit));
    missing
}

/// I26: members that an operator cannot admit, and groups in which a change of the members has
/// not ended, although all members are healed.
async fn changing(machines: &Machines, options: &Options) -> Vec<String> {
    let mut missing = Vec::new();
    for key in machines.to_admit() {
        if let Err(reason) = machines.admit(key).await {
            let (group, node) = machines.site(key);
            missing.push(format!(
                "I26: node {node} of group {group} cannot be admitted: {reason}"
            ));
        }
    }
    for group in 0..=options.groups {
        let members = machines.cluster.membership(group).await;
        let open = |m: &Member| !matches!(m.kind, MemberKind::Voter | MemberKind::Learner(None));
        if let Some(members) = members.filter(|m| !m.committed || m.members.iter().any(open)) {
            missing.push(format!(
                "I26: the members of group {group} change: {members:?}"
            ));
        }
    }
    missing
}

/// I20: an idle disk holds the runs of one state, a short log when limits are small, and nothing
/// that a transfer, merge or crash left behind. Not asked of the `unfit` members.
fn leftovers(machines: &Machines, options: &Options, unfit: &BTreeSet<Key>) -> Vec<String> {
    const KNOWN: &[&str] = &["CURRENT", "IDENTITY", "USERS", "log/spare.tmp"];
    let mut found = Vec::new();
    let here = |key: &Key| machines.is_well(*key) && machines.is_tidy(*key) && !unfit.contains(key);
    for key in machines.all().into_iter().filter(here) {
        let disk = machines.cluster.nodes.disk(key);
        let listed = disk.read("CURRENT").and_then(|bytes| listed_files(&bytes));
        let (listed, mut unlisted) = (listed.unwrap_or_default(), 0);
        let (mut log, mut unknown) = (BTreeMap::new(), Vec::new());
        let files = disk.files();
        for (name, bytes) in &files {
            match name.as_str() {
                _ if listed.contains(name) => {}
                name if name.ends_with(".run") => unlisted += 1,
                name if name.starts_with("log/") && name.ends_with(".seg") => {
                    log.insert(name, *bytes);
                }
                name if KNOWN.contains(&name) => {}
                _ => unknown.push(name),
            }
        }
        let long = options.small_limits && is_long(log.into_values());
        // A leader keeps the runs of a snapshot for a follower that is broken forever, and any
        // member those of a backup that was given up.
        let may_pin = options.core_only || machines.has_backups();
        if long || (unlisted > 0 && !may_pin) || !unknown.is_empty() {
            let name = machines.cluster.nodes.name(key);
            found.push(format!("I20: {name} keeps {files:?}"));
        }
    }
    found
}

/// Whether a log is longer than an idle disk may hold, given the lengths of its segments, oldest
/// first.
fn is_long(segments: impl DoubleEndedIterator<Item = u64>) -> bool {
    let mut newest_first = segments.rev();
    let newest = newest_first.by_ref().take(2);
    newest.max().unwrap_or(0) > SEGMENT_AT_REST || newest_first.sum::<u64>() > LOG_AT_REST
}

/// Checks that a group has one leader, and that all its healthy members have applied the same
/// entries. Returns the unfit members: their disk was damaged, and they refuse to run on it, report
/// that they do not vote, or are refused by the others.
///
/// A leader whose disk hangs keeps leading until it is asked to write, and can send nobody a
/// snapshot. Of its group nothing else is asked.
async fn agree(
    machines: &Machines,
    options: &Options,
    group: GroupId,
) -> Result<BTreeSet<Key>, String> {
    let cluster = &machines.cluster;
    let (spoiled, older) = (machines.spoiled(), machines.older());
    let (mut leaders, mut hung) = (Vec::new(), false);
    let (mut states, mut unfit) = (BTreeMap::new(), BTreeSet::new());
    for node in cluster.members(group) {
        let key = cluster.key(group, node);
        if !machines.is_well(key) {
            if options.broken == Broken::Hung
                && let Some(status) = cluster.replica(group, node).await
                && status.role == Role::Leader
            {
                leaders.push((node, status.term));
                hung = true;
            }
            continue;
        }
        let damaged = spoiled.contains(&key);
        let Some(status) = cluster.replica(group, node).await else {
            if damaged {
                unfit.insert(key);
                continue;
            }
            return Err(format!("node {node} does not answer"));
        };
        if status.role == Role::Leader {
            leaders.push((node, status.term));
        }
        // Members that met a later start of an older disk refuse it forever, so it hears of no
        // leader.
        let refused = older.contains(&key) && status.leader.is_none();
        if damaged && (status.not_voting.is_some() || refused) {
            unfit.insert(key);
            continue;
        }
        states.insert(node, (status.applied, status.digest));
    }
    if leaders.len() != 1 {
        return Err(format!("leaders (node, term): {leaders:?}"));
    }
    if hung {
        return Ok(unfit);
    }
    let mut distinct = states.values();
    let first = distinct.next();
    match distinct.all(|state| Some(state) == first) {
        true => Ok(unfit),
        false => Err(format!("(applied, digest) differ: {states:?}")),
    }
}

/// I12: each shard is held by its owner alone, who serves it; a shard without an owner is held by
/// at most one group. I14: no copy is left to delete, except by a leader whose disk hangs.
async fn owners(
    machines: &Machines,
    options: &Options,
    config: &Config,
    records: &BTreeMap<GroupId, Record>,
) -> Vec<String> {
    let mut missing = Vec::new();
    let mut held: BTreeMap<ShardId, Vec<(GroupId, ShardState)>> = BTreeMap::new();
    for group in 1..=options.groups {
        let Some((key, page)) = leading(machines, group).await else {
            missing.push(format!(
                "I12: no member of group {group} says that it leads"
            ));
            continue;
        };
        if machines.is_well(key) && (page.dead > 0 || page.sweeping > 0) {
            missing.push(format!(
                "I14: group {group} has yet to delete {} copies of {} bytes",
                page.dead, page.sweeping
            ));
        }
        if let Some(why) = &page.replica.writes_limited
            && why.contains("of its quota")
            && !options.core_only
            && is_ample(machines, group)
        {
            missing.push(format!(
                "group {group} has ample disks, and writes are {why}"
            ));
        }
        // The controllers' record decides whether a group that left may be shut down.
        if let Some(record) = records.get(&group)
            && record.settled == config.num
            && record.holds == page.shards.is_empty()
        {
            missing.push(format!(
                "I12: group {group} has {} shards, but its record says that it holds some: {}",
                page.shards.len(),
                record.holds
            ));
        }
        for shard in page.shards {
            let holders = held.entry(shard.shard).or_default();
            holders.push((group, shard.state));
        }
    }
    for (shard, owner) in (0..).zip(&config.shards) {
        let holders = held.remove(&shard).unwrap_or_default();
        let right = match owner {
            Some(owner) => holders == [(*owner, ShardState::Serving)],
            None => holders.len() <= 1,
        };
        if !right {
            missing.push(format!(
                "I12: the owner of shard {shard} is {owner:?}, but its holders are {holders:?}"
            ));
        }
    }
    missing
}

/// The machine of the member that leads a group, and its status page; `None`: no member says that
/// it leads.
pub(super) async fn leading(machines: &Machines, group: GroupId) -> Option<(Key, KvStatus)> {
    let cluster = &machines.cluster;
    for node in cluster.members(group) {
        if let Some(page) = cluster.status(group, node).await
            && page.replica.role == Role::Leader
        {
            return Some((cluster.key(group, node), page));
        }
    }
    None
}

/// A new client that knows only one of the present controllers.
pub(super) async fn newcomer(machines: &Machines) -> Client {
    let (cluster, since) = (&machines.cluster, world::clock::now());
    loop {
        let all = machines.all().into_iter();
        let all = all.filter(|key| machines.serves(*key) && !machines.lost().contains(key));
        let mut all = Vec::from_iter(all.map(|key| machines.site(key)));
        all.retain(|(group, _)| [0, SPARES].contains(group));
        let any = random_u64() as usize % all.len().max(1);
        all.rotate_left(any);
        for (group, place) in all {
            let address = cluster.address(group, place);
            let client = Client::builder([address]).timeout(AT_REST);
            let client = client.build().expect("a well-formed address");
            let (_, status) = client.ctrlers().status(SHORT).await.remove(0);
            if status.is_ok_and(|it| it.leader.is_some() && it.not_voting.is_none()) {
                return client;
            }
        }
        assert!(since.elapsed() < LIMIT, "I17: no controller has a leader");
        sleep(Duration::from_millis(100)).await;
    }
}

/// A [`newcomer`] reads every key, writes a new key beside each, and reads one key of every shard
/// that has an owner.
pub(super) async fn fresh(machines: &Machines, options: &Options, recorder: &Recorder, id: &str) {
    use crate::history::Call;
    let client = newcomer(machines).await;
    let recording = recorder.recording(client.clone(), 0);
    let seconds: &[bool] = match options.work {
        crate::campaign::plan::Work::Batches => &[false, true],
        _ => &[false],
    };
    for n in 0..options.keys {
        for second in seconds {
            let key = super::work::key(options, n, *second);
            assert!(
                recording.perform(&key, Call::Get).await,
                "{id}: a read of {} was not answered within 15 s after healing; errors: {:#?}\n{}",
                String::from_utf8_lossy(&key),
                recorder.errors().last(),
                health(machines).await
            );
        }
        // A new key in the same shard.
        let tag = format!("fresh-{{k{n}}}");
        assert!(
            recording
                .perform(tag.as_bytes(), Call::Put("fresh".into()))
                .await,
            "{id}: a write of {tag} was not answered within 15 s after healing; errors: {:#?}\n{}",
            recorder.errors().last(),
            health(machines).await
        );
    }
    let config = client.ctrlers().query(None, AT_REST).await;
    let config = config.unwrap_or_else(|e| panic!("{id}: the controllers do not answer: {e:?}"));
    let owned = (0..).zip(&config.shards).filter(|(_, o)| o.is_some());
    let owned: Vec<ShardId> = owned.map(|(shard, _)| shard).collect();
    for shard in &owned {
        let key = machines.cluster.key_of(*shard, 0);
        assert!(
            recording.perform(&key, Call::Get).await,
            "{id}: a read of shard {shard} was not answered within 15 s after healing; errors: {:#?}\n{}",
            recorder.errors().last(),
            health(machines).await
        );
    }
    if options.redis > 0 {
        super::redis::serves(machines, recorder, &owned, id).await;
    }
    if options.long_pipelines {
        super::redis::reads_ahead(machines, id).await;
    }
}
