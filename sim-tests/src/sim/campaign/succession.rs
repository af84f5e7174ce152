//! Plans in which servers on other machines take the place of the first members, who then keep
//! running, die or start empty. In the end everybody must find everybody (I53).

use super::liveness::{self, LIMIT};
use super::machines::Machines;
use super::traffic::Stopped;
use crate::campaign::fault::{Down, Fate, Fault};
use crate::campaign::plan::{Options, Plan, SPARES};
use crate::sim::kv_cluster::{KvCluster, RedisPort};
use crate::sim::nodes::eventually;
use crate::sim::recorder::Recorder;
use crate::sim::redis::command;
use ctrler_client::config::GroupId;
use raft_api::{Goal, MemberChange, MemberKind};
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two attempts of the operator.
const PAUSE: Duration = Duration::from_millis(50);

/// Starts the servers that wait to join.
pub(super) fn start_successors(cluster: &KvCluster, options: &Options) {
    for (number, group) in (1..).zip(&options.successors) {
        cluster.start_joining_at(*group, SPARES, number);
    }
}

/// The machines whose servers are of a group, or wait for it.
fn places(cluster: &KvCluster, options: &Options, group: GroupId) -> Vec<(GroupId, u64)> {
    let first = cluster.members(group).into_iter().map(|node| (group, node));
    let later = (1..).zip(&options.successors);
    let later = later.filter_map(|(number, of)| (*of == group).then_some((SPARES, number)));
    first.chain(later).collect()
}

/// Asks until successor `by` has taken the place of a first member.
pub(super) async fn replace(machines: &Machines, options: &Options, node: u64, by: u64) {
    let (cluster, group) = (&machines.cluster, options.successors[by as usize - 1]);
    let (places, address) = (places(cluster, options, group), cluster.address(SPARES, by));
    let change = MemberChange::Add {
        address: Some(address.clone()),
        goal: Some(Goal::Replace(node)),
    };
    loop {
        let _ = cluster.try_change_among(group, &places, &change).await;
        if let Some(known) = cluster.membership_among(group, &places).await
            && known.committed
            && known.members.iter().all(|member| member.node != node)
            && (known.members.iter())
                .any(|it| it.kind == MemberKind::Voter && it.address.as_ref() == Some(&address))
        {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Lets a server that was replaced meet its fate.
pub(super) async fn retire(machines: &Machines, group: GroupId, node: u64, fate: Fate) {
    let key = machines.cluster.key(group, node);
    match fate {
        Fate::Runs => {}
        Fate::Dies(how) => machines.bury(key, how).await,
        Fate::Emptied => {
            machines.hold(key, Down::Power).await;
            machines.cluster.nodes.disk(key).wipe();
            machines.spoil(key, true);
            machines.release(key);
        }
    }
}

/// Finishes the replacements, and checks the healed cluster.
///
/// # Panics
/// When I53 is violated.
pub(super) async fn end(machines: Machines, plan: &Plan, recorder: Recorder, stopped: Stopped) {
    let (cluster, options) = (&machines.cluster, &plan.options);
    let mut running = Vec::new();
    for event in &plan.events {
        let Fault::Succeed { node, by, fate } = event.fault else {
            continue;
        };
        let done = tokio::time::timeout(LIMIT, replace(&machines, options, node, by)).await;
        assert!(done.is_ok(), "I53: {event} does not end");
        let group = options.successors[by as usize - 1];
        running.extend((fate == Fate::Runs).then_some((group, node)));
    }
    let controller = &liveness::newcomer(&machines).await.ctrlers().clone();
    eventually("I53: the groups settle the last moves", LIMIT, || async {
        let (config, records) = (controller.query(None, LIMIT), controller.records(LIMIT));
        let (config, records) = (config.await, records.await);
        (config.ok().zip(records.ok()))
            .is_some_and(|(config, all)| all.values().all(|it| it.settled >= config.num))
    })
    .await;
    liveness::fresh(&machines, options, &recorder, "I53").await;
    stopped.resting.write_once_more("I53").await;
    for (group, node) in &running {
        let places = places(cluster, options, *group);
        let present = cluster.membership_among(*group, &places).await;
        let present = present.expect("the group answers").members;
        let what = format!("I53: {group}/{node} says that it was removed, and where its group is");
        eventually(&what, LIMIT, || async {
            let status = cluster.replica(*group, *node).await;
            let why = status.and_then(|it| it.not_voting.filter(|_| it.leader.is_none()));
            let mut addresses = present.iter().filter_map(|member| member.address.as_ref());
            why.is_some_and(|why| addresses.all(|address| why.contains(address)))
        })
        .await;
    }
    let successors = (1..).zip(&options.successors).filter(|(_, of)| **of > 0);
    let successors = successors.map(|(number, _)| (SPARES, number));
    for place in (running.into_iter().filter(|(group, _)| *group > 0)).chain(successors) {
        let mut redis = cluster.redis_of(RedisPort::Proxy, &[place]);
        for shard in 0..options.shards {
            let key = cluster.key_of(shard, 0);
            let answer = redis.ask(&key, &[command(&[b"EXISTS", &key])]).await;
            assert!(
                answer.is_ok(),
                "I53: the proxy port of {place:?}: {answer:?}"
            );
        }
    }
}
