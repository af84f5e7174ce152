//! `status --json`.

use super::{Picture, exposure, report, role};
use crate::query;
use kv_admin::survey::Server;
use kv_client::api::ShardStatus;
use raft_api::Member;
use serde_json::{Value, json};

pub(super) fn to_json(picture: &Picture) -> Value {
    let survey = &picture.survey;
    let groups: Vec<Value> = picture
        .groups()
        .map(|group| {
            let record = survey.records.get(&group.id);
            let speaker = group.speaker();
            let quota = report(group).and_then(|report| report.quota);
            json!({
                "group": group.id,
                "config": speaker.map(|page| page.config),
                "settled": record.map(|r| r.settled),
                "left": record.and_then(|r| r.left),
                "leader": speaker.and_then(|page| page.status.leader),
                "members": group.servers.iter().map(|server| {
                    let mut member = member_json(server);
                    if let Some(page) = server.said() {
                        member["redis"] = json!(page.redis);
                        member["redis_proxy"] = json!(page.redis_proxy);
                    }
                    member
                }).collect::<Vec<_>>(),
                "learners": picture.learners.get(&group.id).map(|all| all.iter().map(learner_json).collect::<Vec<_>>()),
                "shards": speaker.map(|page| page.shards.iter().map(shard_json).collect::<Vec<_>>()),
                "copying": picture.copying(group),
                "old_lock": picture.old_lock(group),
                "quota_bytes": quota.map(|quota| quota.limit),
                "quota_used_bytes": quota.map(|quota| quota.used),
                "sweeping_bytes": speaker.map(|page| page.sweeping),
            })
        })
        .collect();
    let ctrlers = picture.ctrlers().iter().map(member_json);
    json!({
        "config": match &survey.config {
            Some(config) => query::to_json(config),
            None => json!({ "error": survey.config_error }),
        },
        "not_served": survey.not_served().iter()
            .map(|(why, shards)| json!({ "why": why, "shards": shards }))
            .collect::<Vec<_>>(),
        "level": survey.level,
        "leases": survey.leases,
        "archive": survey.archive().map(|archive| json!({
            "newest_ms": archive.newest,
            "age_ms": archive.newest.map(|newest| survey.age(newest).as_millis() as u64),
        })),
        "upgrade_finish_due": picture.builds.is_finish_due(),
        "ctrlers": ctrlers.collect::<Vec<_>>(),
        "groups": groups,
        "indexes": picture.indexes.iter().map(kv_admin::overview::index_json).collect::<Vec<_>>(),
        "autopilot": survey.autopilot.as_ref().map(kv_admin::overview::autopilot_json),
    })
}

fn member_json(server: &Server) -> Value {
    let (at, build, report) = (&server.address, server.build(), server.report());
    let site = server.sight().map(|sight| &sight.server);
    match server.answer.as_ref().map(|said| &said.status) {
        Err(error) => json!({ "address": at, "error": error }),
        Ok(p) => json!({
            "address": at,
            "node": p.node,
            "build": build.and_then(|build| build.version.as_deref()),
            "level": build.and_then(|build| build.level),
            "reads_level": build.map(|build| build.reads),
            "tls": report.map(exposure::mode),
            "beyond_loopback": report.map(|report| !report.exposed.is_empty()),
            "zone": site.map(|site| &site.zone).filter(|zone| !zone.is_empty()),
            "machine": site.map(|site| &site.machine),
            "role": role(p),
            "term": p.term,
            "leader": p.leader,
            "last": p.last,
            "commit": p.commit,
            "applied": p.applied,
            "durable": p.durable,
            "base": p.base,
            "disk_bytes": p.disk_bytes,
            "disk_free_bytes": (p.free_bytes < u64::MAX).then_some(p.free_bytes),
            "disk_short": p.disk_short,
            "sick": server.health().and_then(|own| own.ailment).map(|ailment| ailment.name()),
            "not_voting": p.not_voting,
            "writes_limited": p.writes_limited,
            "digest": format!("{:016x}", p.digest),
            "matched": p.matched.iter().map(|(n, i)| (n.to_string(), json!(i)))
                .collect::<serde_json::Map<_, _>>(),
        }),
    }
}

fn learner_json(learner: &Member) -> Value {
    json!({ "node": learner.node, "address": learner.address, "behind": learner.behind })
}

fn shard_json(shard: &ShardStatus) -> Value {
    json!({
        "shard": shard.shard,
        "state": format!("{:?}", shard.state).to_lowercase(),
        "since_config": shard.incarnation,
        "frozen": shard.frozen,
        "peer": shard.peer,
        "keys": shard.keys,
        "bytes": shard.bytes,
    })
}
