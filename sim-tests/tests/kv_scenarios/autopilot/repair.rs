//! Members that are gone, emptied or drained are replaced.

use super::*;
use ctrler::autopilot::Order;
use sim_tests::sim::autopilot::spare_address;

#[madsim::test]
async fn a_dead_member_and_a_dead_controller_are_replaced_in_their_zones_but_not_in_a_dry_run() {
    let cluster = start(options(1), &ZONES, Mode::Dry, 10).await;
    cluster.start_spare(9, "z", true);
    let load = load(&cluster, 5);
    let dead = cluster.leader(1).await;
    sleep(seconds(5)).await;
    cluster.nodes.kill(cluster.key(1, dead));
    sleep(seconds(STEADY + 6)).await;
    let overview = cluster.overview().await;
    let dry = overview.log.iter().filter(|entry| entry.is_dry);
    assert_eq!(Vec::from_iter(dry.map(|entry| &entry.action)), ["replace"]);
    assert_eq!((overview.spares.len(), overview.copies.len()), (4, 0));
    assert_eq!(cluster.voters(1).await, [1, 2, 3]);

    cluster.autopilot(Mode::On, 10).await;
    let survey = until_whole(&cluster, 20, |_| true).await;
    assert_eq!(addresses(&survey, 1)[2], spare_address(dead as u8));
    // The next leader knows that the spare is steady.
    cluster.nodes.kill(cluster.key(0, cluster.leader(0).await));
    let survey = until_whole(&cluster, 30, |_| true).await;
    assert_eq!(addresses(&survey, 0)[2], spare_address(9));
    sleep(seconds(5)).await;
    assert_eq!(cluster.decisions().await, ["replace", "finish"].repeat(2));
    finish(cluster, load).await;
}

/// The spares of the other test are not there, so only an empty disk at the address can help.
#[madsim::test]
async fn an_emptied_member_is_admitted_again_once() {
    let cluster = start(options(1), &[], Mode::On, 600).await;
    let (load, key) = (load(&cluster, 5), cluster.key(1, 2));
    sleep(seconds(5)).await;
    cluster.nodes.kill(key);
    cluster.start_empty(1, 2);
    sleep(seconds(25)).await;
    assert_eq!(cluster.decisions().await, [""; 0]);
    let is_new = |survey: &Survey| survey.servers().any(|(_, one)| one.node() == Some(4));
    until_whole(&cluster, 20, is_new).await;
    cluster.nodes.kill(key);
    cluster.start_empty(1, 2);
    sleep(seconds(40)).await;
    assert_eq!(cluster.decisions().await, ["replace", "finish"]);
    finish(cluster, load).await;
}

#[madsim::test]
async fn a_drained_machine_loses_its_leader_and_then_its_member() {
    let cluster = start(options(1), &[], Mode::On, 10).await;
    let (load, node) = (load(&cluster, 5), cluster.leader(1).await);
    let spare = cluster.start_spare(1, ZONES[node as usize - 1], false);
    let machine = cluster.address(1, node).replace(":7000", "");
    sleep(seconds(STEADY)).await;
    let is_done = |survey: &Survey| {
        let drains = survey
            .autopilot
            .iter()
            .flat_map(|overview| &overview.drains);
        drains.map(|drain| &drain.groups).eq([&Some(Vec::new())])
    };
    cluster
        .order(Order::Drain(machine.clone(), Some(seconds(600))))
        .await;
    until_whole(&cluster, 10, is_done).await;
    assert_ne!(cluster.leader(1).await, node);
    cluster.nodes.kill(cluster.key(1, node));
    sleep(seconds(20)).await;
    assert_eq!(cluster.decisions().await, ["transfer"]);

    cluster.nodes.start(cluster.key(1, node));
    cluster.order(Order::Drain(machine, None)).await;
    let survey = until_whole(&cluster, 20, is_done).await;
    assert_eq!(addresses(&survey, 1)[2], spare_address(1));
    // It starts as the member that it has become.
    cluster.nodes.restart(spare);
    until_whole(&cluster, 10, is_done).await;
    finish(cluster, load).await;
}
