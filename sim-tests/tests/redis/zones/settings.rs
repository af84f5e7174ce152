//! The setting for leases reaches every member, and turning it off can be relied on.

use super::*;
use ctrler::leases::POLL_TIMEOUT;

/// The round trips of a `GET` beside the leader of group 1, which is in this zone.
async fn trips_of_get(zone: u64) -> u64 {
    let mut redis = client(zone).await;
    // The first reads find the leader, and let it ask for a lease.
    for _ in 0..3 {
        ask(&mut redis, "GET key").await;
        world::clock::sleep(5 * ROUND_TRIP).await;
    }
    trips(ask(&mut redis, "GET key")).await
}

#[simulated::test]
async fn the_setting_holds_for_new_leaders_and_after_restarts() {
    across(1, |zones| async move {
        let cluster = &zones.cluster;
        assert_eq!(trips_of_get(1).await, 1);
        cluster.set_leases(true).await;
        assert_eq!(trips_of_get(1).await, 0);

        cluster.nodes.stop(cluster.key(1, 2)).await;
        cluster.nodes.start(cluster.key(1, 2));
        world::clock::sleep(Duration::from_secs(3)).await;
        zones.lead(1, 2).await;
        assert_eq!(trips_of_get(2).await, 0);

        cluster.set_leases(false).await;
        assert_eq!(trips_of_get(2).await, 1);
    })
    .await;
}

#[simulated::test]
async fn a_leader_without_controllers_is_named_and_turns_leases_off_by_itself() {
    across(1, |zones| async move {
        let cluster = &zones.cluster;
        cluster.set_leases(true).await;
        assert_eq!(trips_of_get(1).await, 0);
        let (leader, controllers) = (cluster.key(1, 1), cluster.group(0));
        cluster.nodes.partition(&[&[leader], &controllers]);

        let unconfirmed = cluster.try_set_leases(false, Duration::from_secs(2)).await;
        let name = format!("node 1 of group 1 ({})", cluster.address(1, 1));
        assert_eq!(unconfirmed, [name]);
        assert_eq!(trips_of_get(1).await, 0);
        world::clock::sleep(POLL_TIMEOUT).await;
        assert_eq!(trips_of_get(1).await, 1);

        cluster.nodes.heal();
        cluster.set_leases(false).await;
    })
    .await;
}
