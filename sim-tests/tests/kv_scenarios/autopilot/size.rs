//! A supervised cluster of one machine grows to three.

use super::*;
use ctrler::autopilot::{Order, order};
use sim_tests::sim::autopilot::spare_address;
use sim_tests::sim::trace;
use world::Event;

/// One controller, and one group of one member.
///
/// # Panics
/// Later, when either of them has two voters.
async fn alone() -> KvCluster {
    let options = KvOptions {
        ctrlers: 1,
        replicas: 1,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    trace::check(|_, event| {
        if let Event::Membership { members, .. } = event {
            assert_ne!(members.voters.len(), 2, "{members:?}");
        }
    });
    cluster.order(Order::Supervise(3)).await;
    cluster
}

/// Starts the spares of a machine. The member has the machine's number, the controller ten more.
fn start_machine(cluster: &KvCluster, number: u8) {
    let machine = Some(format!("db{number}"));
    cluster.start_spare_at(number, "", machine.clone(), false);
    cluster.start_spare_at(10 + number, "", machine, true);
}

/// Waits until the spares of two machines are voters, and the autopilot has noticed that.
async fn until_on(cluster: &KvCluster, limit: u64, machines: [u8; 2]) {
    let is_done = |it: &Survey| it.autopilot.as_ref().is_some_and(|it| it.copies.is_empty());
    let survey = until_whole(cluster, limit, is_done).await;
    for number in machines {
        assert!(addresses(&survey, 1).contains(&spare_address(number).as_str()));
        assert!(addresses(&survey, 0).contains(&spare_address(10 + number).as_str()));
    }
}

#[simulated::test]
async fn one_copy_becomes_three_within_seconds_of_the_third_machine() {
    let cluster = alone().await;
    let load = load(&cluster, 5);
    start_machine(&cluster, 2);
    cluster.order(Order::Supervise(3)).await;
    sleep(seconds(10)).await;
    let overview = cluster.overview().await;
    assert_eq!(overview.log.len(), 1, "{overview:#?}");
    let waits = overview.outlook.waits.iter();
    let waits = waits.filter(|wait| wait.text.ends_with("a spare on one more machine"));
    assert_eq!(Vec::from_iter(waits.map(|wait| wait.group)), [0, 1]);

    start_machine(&cluster, 3);
    until_on(&cluster, 25, [2, 3]).await;
    let decisions = cluster.decisions().await;
    assert_eq!(decisions, ["grow", "grow", "finish", "finish"]);
    finish(cluster, load).await;
}

#[simulated::test]
async fn a_machine_that_dies_during_the_growth_stops_nothing_and_another_takes_its_place() {
    let cluster = alone().await;
    let load = load(&cluster, 5);
    start_machine(&cluster, 2);
    start_machine(&cluster, 3);
    while cluster.overview().await.copies.len() < 4 {
        sleep(Duration::from_millis(100)).await;
    }
    for place in [3, 13] {
        let key = cluster.key(sim_tests::campaign::plan::SPARES, place);
        cluster.nodes.kill(key);
    }
    sleep(seconds(10)).await;
    // The next term of the controllers finds the growth in their log.
    cluster.nodes.restart(cluster.key(0, 1));
    start_machine(&cluster, 4);
    until_on(&cluster, 70, [2, 4]).await;
    finish(cluster, load).await;
}

#[simulated::test]
async fn supervision_is_refused_until_the_upgrade_is_finished() {
    let options = KvOptions {
        previous_release: true,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    let own = cluster.clone();
    let given = async move { order(&own.controller(), Order::Supervise(3), seconds(30)).await };
    let refusal = cluster.nodes.at_desk(given).await.expect_err("too early");
    assert!(refusal.to_string().contains("upgrade finish"), "{refusal}");
    cluster.nodes.finish().await;
}
