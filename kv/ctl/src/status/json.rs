//! `status --json`.

use super::{Picture, role, speaker};
use crate::query;
use kv_client::api::ShardStatus;
use raft::replica::ReplicaStatus;
use raft_api::Member;
use serde_json::{Value, json};

pub(super) fn to_json(picture: &Picture) -> Value {
    let groups: Vec<Value> = picture
        .groups
        .iter()
        .map(|(group, members)| {
            let record = picture.records.get(group);
            let speaker = speaker(members);
            let quota = picture.report(*group).and_then(|report| report.quota);
            json!({
                "group": group,
                "config": speaker.map(|page| page.config),
                "settled": record.map(|r| r.settled),
                "left": record.and_then(|r| r.left),
                "leader": speaker.and_then(|page| page.replica.leader),
                "members": members.iter().map(|(at, page)| {
                    let mut member = member_json(at, page.as_ref().map(|p| &p.replica), picture);
                    if let Ok(page) = page {
                        member["redis"] = json!(page.redis);
                        member["redis_proxy"] = json!(page.redis_proxy);
                    }
                    member
                }).collect::<Vec<_>>(),
                "learners": picture.learners.get(group).map(|all| all.iter().map(learner_json).collect::<Vec<_>>()),
                "shards": speaker.map(|page| page.shards.iter().map(shard_json).collect::<Vec<_>>()),
                "copying": picture.copying(*group),
                "old_lock": picture.old_lock(*group),
                "quota_bytes": quota.map(|quota| quota.limit),
                "quota_used_bytes": quota.map(|quota| quota.used),
                "sweeping_bytes": speaker.map(|page| page.sweeping),
            })
        })
        .collect();
    let ctrlers = picture
        .ctrlers
        .iter()
        .map(|(at, page)| member_json(at, page.as_ref(), picture));
    json!({
        "config": match &picture.config {
            Ok(config) => query::to_json(config),
            Err(error) => json!({ "error": error }),
        },
        "not_served": picture.not_served().iter()
            .map(|(why, shards)| json!({ "why": why, "shards": shards }))
            .collect::<Vec<_>>(),
        "level": picture.builds.level,
        "upgrade_finish_due": picture.builds.is_finish_due(),
        "ctrlers": ctrlers.collect::<Vec<_>>(),
        "groups": groups,
        "autopilot": picture.autopilot.as_ref().map(kv_admin::overview::autopilot_json),
    })
}

fn member_json(at: &str, page: Result<&ReplicaStatus, &String>, picture: &Picture) -> Value {
    let (build, site) = (picture.builds.of(at), picture.exposure.site(at));
    match page {
        Err(error) => json!({ "address": at, "error": error }),
        Ok(p) => json!({
            "address": at,
            "node": p.node,
            "build": build.and_then(|build| build.version.as_deref()),
            "level": build.and_then(|build| build.level),
            "reads_level": build.map(|build| build.reads),
            "tls": picture.exposure.mode(at),
            "beyond_loopback": picture.exposure.is_exposed(at),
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
            "sick": picture.exposure.ailment(at).map(|ailment| ailment.name()),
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
