//! A survey as the JSON that the page's script draws. Times of latencies are in microseconds.

use ctrler::report::{Activity, Latencies, Overload, PERIOD};
use ctrler_client::config::GroupId;
use kv_admin::diagnosis::Finding;
use kv_admin::overview::{autopilot_json, per_second};
use kv_admin::survey::{Answer, Group, Move, Phase, Server, Survey, Timeline};
use kv_admin::table::ranges;
use kv_client::api::{ShardState, ShardStatus};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// `pause`: how long these data are served.
pub(super) fn view(
    survey: &Survey,
    findings: &[Finding],
    timeline: Option<&Timeline>,
    pause: Duration,
) -> Value {
    let config = survey.config.as_ref();
    let groups = survey.groups.iter();
    let groups = groups.map(|g| group(survey, g, timeline.and_then(|all| all.last_of(g.id))));
    json!({
        "at": survey.unix_ms,
        "pause_ms": pause.as_millis() as u64,
        "config": config.map(|config| config.num),
        "level": survey.level,
        "backup": survey.backups().map(|known| known.last.map_or(json!("never"), Value::from)),
        "archive": survey.archive().map(|known| known.newest.map_or(json!("not yet"), Value::from)),
        "owners": config.map(|config| runs(&config.shards)),
        "pins": config.map(|config| &config.pins),
        "not_served": survey.not_served().into_values().flatten().collect::<Vec<_>>(),
        "moves": survey.moves.iter().map(moving).collect::<Vec<_>>(),
        "groups": groups.collect::<Vec<_>>(),
        "findings": findings,
        "autopilot": survey.autopilot.as_ref().map(autopilot_json),
        "loads": loads(survey),
        "admission": admission(survey),
        "plots": timeline.map(plots),
    })
}

/// Most bars of a chart of the shards.
const BARS: usize = 256;

/// The bytes and the requests per second of the shards. Of each run of `width`, the most.
fn loads(survey: &Survey) -> Value {
    let count = survey
        .config
        .as_ref()
        .map_or(0, |config| config.shards.len());
    let width = count.div_ceil(BARS).max(1);
    let mut bars = vec![(0, 0.0); count.div_ceil(width)];
    for (shard, load) in survey.loads() {
        if let Some((bytes, rate)) = bars.get_mut(shard as usize / width) {
            (*bytes, *rate) = (
                load.bytes.max(*bytes),
                per_second(load.rate.all()).max(*rate),
            );
        }
    }
    json!({ "width": width, "bars": bars })
}

/// The admitted and the refused commands of each kind of work, and the charged bytes of each use.
/// They are the sums of all servers that report them.
fn admission(survey: &Survey) -> Value {
    let sum = |figures: fn(&Overload) -> &Vec<(String, u64)>| {
        let mut sums = BTreeMap::<&str, u64>::new();
        let reports = survey.servers().filter_map(|(_, server)| server.overload());
        for (name, amount) in reports.flat_map(figures) {
            let sum = sums.entry(name).or_default();
            *sum = sum.saturating_add(*amount);
        }
        sums
    };
    json!({
        "admitted": sum(|of| &of.admitted),
        "refused": sum(|of| &of.refused),
        "charged": sum(|of| &of.charged),
    })
}

/// Each owner with the number of shards in a row that it has.
fn runs(owners: &[Option<GroupId>]) -> Vec<(Option<GroupId>, usize)> {
    let runs = owners.chunk_by(|a, b| a == b);
    runs.map(|run| (run[0], run.len())).collect()
}

fn moving(shard: &Move) -> Value {
    json!({
        "shard": shard.shard,
        "from": shard.from,
        "to": shard.to,
        "phase": shard.phase,
        "copied": shard.copied,
        "bytes": shard.bytes,
        "round": shard.rounds.map(|rounds| rounds.round),
        "bytes_per_second": shard.rounds.and_then(|rounds| rounds.bytes_per_second(shard.copied)),
        "left_ms": shard.left_ms(),
    })
}

fn group(survey: &Survey, group: &Group, last: Option<&Activity>) -> Value {
    let owners = survey
        .config
        .iter()
        .flat_map(|config| (0..).zip(&config.shards));
    let owned = owners.filter_map(|(shard, owner)| (*owner == Some(group.id)).then_some(shard));
    // A shard that moves counts once: at its old owner, until the new one has all of it.
    let has_arrived = |shard| {
        let at = survey.moves.binary_search_by_key(&shard, |one| one.shard);
        let way = at.map(|at| &survey.moves[at]);
        way.is_ok_and(|way| way.from == group.id && way.phase == Phase::Releasing)
    };
    let is_whole =
        |copy: &&ShardStatus| copy.state != ShardState::Arriving && !has_arrived(copy.shard);
    let copies = || Some(group.speaker()?.shards.iter().filter(is_whole));
    let leader = group.leader();
    let servers = group.servers.iter().map(|member| {
        let leads = leader.is_some_and(|leader| std::ptr::eq(leader, member));
        let mut shown = server(member, leads, leader);
        shown["sick"] = json!(group.ailment_of(member).map(|it| it.name()));
        if let Some(of) = member.overload() {
            shown["work"] = json!([of.waiting, of.all_refused()]);
            shown["charged"] = json!([of.all_charged(), of.limit]);
        }
        shown
    });
    let ports = |port: fn(&Answer) -> Option<String>| {
        Vec::from_iter(
            group
                .servers
                .iter()
                .filter_map(Server::said)
                .filter_map(port),
        )
    };
    json!({
        "id": group.id,
        "left": group.left,
        "has_leader": leader.is_some(),
        "term": group.speaker().map(|said| said.status.term),
        "shards": ranges(owned),
        "keys": copies().map(|all| all.map(|copy| copy.keys).sum::<u64>()),
        "bytes": copies().map(|all| all.map(|copy| copy.bytes).sum::<u64>()),
        "quota_percent": group.speaker().and_then(|said| Some(said.report.as_ref()?.quota?.percent())),
        "reads": last.map(|last| rate(&last.reads)),
        "writes": last.map(|last| rate(&last.writes)),
        "redis_proxy": ports(|said| said.redis_proxy.clone()),
        "redis_cluster": ports(|said| said.redis.clone()),
        "servers": servers.collect::<Vec<_>>(),
    })
}

fn server(server: &Server, leads: bool, leader: Option<&Server>) -> Value {
    let status = server.said().map(|said| &said.status);
    let role = match status {
        None => "down",
        Some(_) if leads => "leader",
        Some(_) if server.is_learner() => "learner",
        Some(_) if !server.votes() => "no vote",
        Some(status) if status.leader.is_none() => "candidate",
        Some(_) => "follower",
    };
    let report = server.report();
    let trips = report.iter().flat_map(|report| &report.round_trips);
    let mut to_leader = trips.filter(|(node, _)| Some(*node) == leader.and_then(Server::node));
    json!({
        "address": server.address,
        "node": server.node(),
        "site": server.sight().map(|of| [&of.server.zone, &of.server.machine]),
        "role": role,
        "lag": server.lag(),
        "silent_ms": server.member.as_ref().and_then(|member| member.silent_ms),
        "error": server.answer.as_ref().err(),
        "sync": report.and_then(|report| report.syncs.quantile(0.5)),
        "round_trip": to_leader.next().and_then(|(_, trip)| trip.as_ref().ok()),
        "disk": status.map(|status| status.disk_bytes),
        "free": status.map(|status| status.free_bytes).filter(|free| *free < u64::MAX),
        "memory": report.and_then(|report| report.memory),
        "uptime_ms": report.map(|report| report.uptime_ms),
        "build": server.build().and_then(|build| build.version.as_deref()),
    })
}

/// Events per second in one period.
fn rate(times: &Latencies) -> f64 {
    times.count() as f64 / PERIOD.as_secs_f64()
}

fn plots(timeline: &Timeline) -> Value {
    let periods = timeline.of_cluster();
    let series = |value: &dyn Fn(&Activity) -> Value| -> Vec<Value> {
        let values = periods.iter().map(|period| period.as_ref().map(value));
        values.map(Option::unwrap_or_default).collect()
    };
    let latency = |of: fn(&Activity) -> &Latencies| {
        json!({
            "p50": series(&|period| json!(of(period).quantile(0.5))),
            "p99": series(&|period| json!(of(period).quantile(0.99))),
        })
    };
    json!({
        "end": timeline.end_ms(),
        "period_ms": PERIOD.as_millis() as u64,
        "reads": series(&|period| json!(rate(&period.reads))),
        "writes": series(&|period| json!(rate(&period.writes))),
        "failures": series(&|period| json!(period.failures as f64 / PERIOD.as_secs_f64())),
        "read_time": latency(|period| &period.reads),
        "write_time": latency(|period| &period.writes),
        "sync_time": latency(|period| &period.syncs),
    })
}
