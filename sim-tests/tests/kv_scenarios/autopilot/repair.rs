//! Members that are gone, emptied or drained are replaced.

use super::*;
use ctrler::autopilot::{CHANNEL, Change, Copy, Order, Request};
use ctrler_client::leader::Reply;
use sim_tests::sim::autopilot::spare_address;
use world::codec::{decode_versioned, encode_versioned};

#[simulated::test]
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
#[simulated::test]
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

#[simulated::test]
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

#[simulated::test]
async fn a_group_that_waits_for_a_spare_names_the_zone_that_lacks_one() {
    let cluster = start(options(1), &["a"], Mode::On, 10).await;
    let load = load(&cluster, 5);
    sleep(seconds(STEADY)).await;
    cluster.nodes.kill(cluster.key(1, 2));
    sleep(seconds(20)).await;
    let waits = cluster.overview().await.outlook.waits;
    let is_named = |text: &str| text.ends_with("in the zone \"b\"");
    assert!(
        matches!(&waits[..], [one] if one.cause == "crowded" && is_named(&one.text)),
        "{waits:?}"
    );
    cluster.start_spare(2, "b", false);
    until_whole(&cluster, STEADY + 20, |_| true).await;
    finish(cluster, load).await;
}

#[simulated::test]
async fn a_learner_is_admitted_only_with_the_disk_the_era_and_the_members_that_were_seen() {
    let cluster = start(options(1), &[], Mode::Off, 600).await;
    cluster.nodes.kill(cluster.key(1, 2));
    cluster.start_empty(1, 2);
    sleep(seconds(5)).await;
    let (survey, leader) = (cluster.survey().await, cluster.leader(1).await);
    let sight = |node| {
        let mut all = survey.servers().filter_map(|(_, server)| server.sight());
        let own = all.find(|one| one.server.address == cluster.address(1, node));
        own.expect("it answers")
    };
    let (era, index) = (sight(leader).era, &sight(leader).leads);
    let index = index.as_ref().expect("it leads").1.index;
    let admit = async |disk, seen| {
        let (mut server, replaces) = (sight(2).server.clone(), Some(2));
        server.disk = disk;
        let request = Request::Change(1, Change::Admit(Copy { server, replaces }, seen));
        let body = encode_versioned(&request).to_vec();
        let reply = cluster.call(1, leader, CHANNEL, body, seconds(5)).await;
        match decode_versioned(&reply.expect("a reply")) {
            Some(Reply::Done(())) => "done".to_owned(),
            Some(Reply::Invalid(why)) => why,
            other => panic!("{other:?}"),
        }
    };
    let disk = sight(2).server.disk;
    assert!(admit(!disk, (era, index)).await.contains("another disk"));
    assert!(admit(disk, (era + 1, index)).await.contains("recovered"));
    assert_eq!(admit(disk, (era, index)).await, "done");
    until_whole(&cluster, 20, |_| true).await;
    assert_ne!(admit(disk, (era, index)).await, "done");
    cluster.nodes.finish().await;
}
