//! Members that stay sick are replaced, by spares that have room.

use super::*;
use crate::kv_scenarios::disks::put_all;
use crate::kv_scenarios::sick::with_reserves;
use sim_tests::campaign::fault::Sickness;
use sim_tests::sim::autopilot::spare_address;
use world::disk::SimDiskOptions;

#[simulated::test]
async fn members_that_stay_sick_are_replaced() {
    let cluster = start(with_reserves(options(1)), &ZONES, Mode::On, 10).await;
    sleep(seconds(STEADY)).await;
    let load = load(&cluster, 5);
    for (node, how) in [
        (1, Sickness::Full),
        (2, Sickness::Slow),
        (3, Sickness::Hangs),
    ] {
        let key = cluster.key(1, node);
        cluster.sicken(key, how, seconds(600));
        let spare = spare_address(node as u8);
        until_whole(&cluster, 40, |it| addresses(it, 1).contains(&&*spare)).await;
        cluster.nodes.kill(key);
    }
    let log = cluster.overview().await.log;
    let replaced = log.iter().filter(|entry| entry.action == "replace");
    let causes = replaced.filter_map(|entry| entry.text.split(", because its disk ").nth(1));
    let expected = ["is full", "is far slower than the others", "hangs"];
    assert_eq!(Vec::from_iter(causes), expected);
    finish(cluster, load).await;
}

/// The first spare has no room, and the disk of the second fills up when it has been chosen.
#[simulated::test]
async fn a_spare_needs_room_and_a_copy_that_stands_still_is_given_up() {
    let mut options = options(1);
    let adjust = options.adjust;
    options.adjust = Arc::new(move |own| {
        adjust(own);
        own.log.reserve_bytes = 1 << 20;
        (own.store.reserve_bytes, own.store.compress) = (256 << 10, false);
    });
    let cluster = start(options, &["b"; 3], Mode::On, 10).await;
    let leave = |number, free: u64| {
        let disk = (cluster.nodes).disk(cluster.key(sim_tests::campaign::plan::SPARES, number));
        disk.set_options(SimDiskOptions {
            capacity: disk.used().saturating_add(free),
            sparse: true,
            ..disk.options()
        });
    };
    put_all(&cluster, 0..100, |n| n as u8).await;
    (1..=3).for_each(|number| leave(number, 600 << 10));
    sleep(seconds(STEADY)).await;
    cluster.nodes.kill(cluster.key(1, 2));
    sleep(seconds(16)).await;
    let overview = cluster.overview().await;
    assert!(
        matches!(&overview.outlook.waits[..], [one] if one.cause == "no-room"),
        "{overview:?}"
    );
    assert!(overview.spares.iter().all(|one| one.obstacle.is_some()));

    leave(2, 1 << 30);
    while cluster.overview().await.copies.is_empty() {
        sleep(Duration::from_millis(200)).await;
    }
    leave(2, 600 << 10);
    leave(3, 1 << 30);
    let survey = until_whole(&cluster, 45, |_| true).await;
    assert_eq!(addresses(&survey, 1)[2], spare_address(3));
    assert_eq!(
        cluster.decisions().await[..3],
        ["replace", "abandon", "replace"]
    );
    cluster.nodes.finish().await;
}
