//! Keys and the passing of time: outages, wrong clocks, short leaderships, groups of two levels.

use super::{PORTS, a_shard, another_leader, groups, say};
use kv_redis::Reply;
use sim_tests::sim::{KvCluster, KvOptions, RedisPort};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::clock::{now, unix_ms};

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: i64 = 3_600_000;

/// The group is down when the time of day of some keys comes. Whatever is asked first afterwards,
/// they are gone. So is one whose TTL has run out.
#[simulated::test]
async fn an_outage_does_not_prolong_a_key_with_a_time_of_day() {
    let cluster = groups(1).await;
    for port in PORTS {
        for first in ["get token", "getdel token", "set token w xx"] {
            let at = unix_ms() + 8000;
            say(&cluster, port, &format!("set token v pxat {at}")).await;
            say(&cluster, port, &format!("set later v pxat {}", at + 30_000)).await;
            say(&cluster, port, "set lock v px 9000").await;
            cluster.kill_group(1);
            sleep(10 * SECOND).await;
            cluster.start_group(1);
            assert_eq!(say(&cluster, port, first).await, Reply::Null, "{first}");
            let left = say(&cluster, port, "pttl later").await;
            assert!(matches!(left, Reply::Integer(20_000..=28_000)), "{left:?}");
            assert_eq!(
                say(&cluster, port, "pexpiretime later").await,
                Reply::Integer(at + 30_000)
            );
            assert_eq!(say(&cluster, port, "get lock").await, Reply::Null);
        }
    }
    cluster.nodes.finish().await;
}

/// Whichever member is asked first, and whatever it is asked.
#[simulated::test]
async fn a_ttl_runs_on_during_an_outage() {
    let cluster = groups(1).await;
    for port in PORTS {
        for first in ["get token", "getdel token", "set token w xx"] {
            say(&cluster, port, "set token v px 8000").await;
            say(&cluster, port, "set later v px 60000").await;
            let since = now();
            cluster.kill_group(1);
            sleep(10 * SECOND).await;
            cluster.start_group(1);
            assert_eq!(say(&cluster, port, first).await, Reply::Null, "{first}");
            let left = super::number(&say(&cluster, port, "pttl later").await);
            let late = left + since.elapsed().as_millis() as i64 - 60_000;
            assert!((-100..2000).contains(&late), "{late} ms late");
        }
    }
    cluster.nodes.finish().await;
}

/// No timer notices that all machines were suspended together.
#[simulated::test]
async fn a_ttl_runs_on_while_the_machines_are_suspended() {
    let cluster = groups(1).await;
    for port in PORTS {
        say(&cluster, port, "set token v px 30000").await;
        say(&cluster, port, "set {a}later v px 90000").await;
        (cluster.group(1).into_iter()).for_each(|key| cluster.nodes.wake_after(key, 60 * SECOND));
        assert_eq!(say(&cluster, port, "get token").await, Reply::Null);
        say(&cluster, port, "set {a}lock v px 30000").await;
        sleep(5 * SECOND).await;
        let found = say(&cluster, port, "exists {a}later {a}lock").await;
        assert_eq!(found, Reply::Integer(2));
    }
    cluster.nodes.finish().await;
}

/// Both groups stop when a moving shard is frozen, and its old one stays away for long.
#[simulated::test]
async fn a_ttl_runs_on_while_a_frozen_shard_waits_for_its_old_group() {
    let cluster = groups(2).await;
    let key = String::from_utf8(cluster.key_of(0, 0)).expect("text");
    let marks = ["move: a shard is frozen", "round: frozen for the last"];
    let freezes = || marks.map(world::observe::sink::hits);
    for _ in 0..20 {
        let from = cluster.config().await.shards[0].expect("an owner");
        say(&cluster, RedisPort::Proxy, &format!("set {key} v px 9000")).await;
        let before = freezes();
        let outage = async {
            while freezes() == before {
                sleep(Duration::from_millis(1)).await;
            }
            (1..=2).for_each(|group| cluster.kill_group(group));
        };
        tokio::join!(cluster.move_shard(0, 3 - from), outage);
        cluster.start_group(3 - from);
        sleep(12 * SECOND).await;
        cluster.start_group(from);
        let found = say(&cluster, RedisPort::Proxy, &format!("get {key}")).await;
        assert_eq!(found, Reply::Null);
        cluster.settled().await;
    }
    cluster.nodes.finish().await;
}

/// The clock of one member jumps while the group is down, and another member stays away.
#[simulated::test]
async fn an_outage_is_no_longer_for_one_wrong_clock() {
    let cluster = groups(1).await;
    for (wrong, absent) in [(1, None), (2, Some(3)), (3, Some(1))] {
        say(&cluster, RedisPort::Proxy, "set token v px 5000").await;
        say(&cluster, RedisPort::Proxy, "set lock v px 60000").await;
        cluster.kill_group(1);
        cluster.nodes.time_of_day(cluster.key(1, wrong), HOUR_MS);
        sleep(10 * SECOND).await;
        let present = (1..=3).filter(|node| Some(*node) != absent);
        present.for_each(|node| cluster.nodes.start(cluster.key(1, node)));
        let found = say(&cluster, RedisPort::Proxy, "mget token lock").await;
        assert_eq!(found, Reply::Array(vec![Reply::Null, Reply::bulk("v")]));
        cluster.nodes.time_of_day(cluster.key(1, wrong), 0);
        cluster.start_group(1);
        sleep(3 * SECOND).await;
    }
    cluster.nodes.finish().await;
}

/// A client waits through an outage that is longer than the life of an idle session.
#[simulated::test]
async fn an_outage_ends_no_session() {
    let cluster = groups(1).await;
    let client = cluster.client();
    let put = |client: kv_client::Client| async move { client.put(b"key", b"value").await };
    cluster
        .nodes
        .run(put(client.clone()))
        .await
        .expect("no faults");
    cluster.kill_group(1);
    (cluster.group(1).into_iter()).for_each(|key| cluster.nodes.time_of_day(key, 2 * HOUR_MS));
    cluster.start_group(1);
    // To open a session drops those that have expired.
    cluster
        .nodes
        .run(put(cluster.client()))
        .await
        .expect("no faults");
    cluster
        .nodes
        .run(put(client))
        .await
        .expect("its session lives");
    assert!(world::observe::sink::hits("expiry: the time of an outage is added") > 0);
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_leader_with_a_wrong_clock_ends_no_key_early_or_late() {
    let cluster = groups(1).await;
    for (port, wrong) in PORTS.into_iter().zip([HOUR_MS, -HOUR_MS]) {
        let leader = cluster.key(1, cluster.leader(1).await);
        cluster.nodes.time_of_day(leader, wrong);
        say(
            &cluster,
            port,
            &format!("set token v pxat {}", unix_ms() + 3000),
        )
        .await;
        sleep(2 * SECOND).await;
        assert_eq!(say(&cluster, port, "get token").await, Reply::bulk("v"));
        sleep(SECOND + SECOND / 10).await;
        assert_eq!(say(&cluster, port, "get token").await, Reply::Null);
        another_leader(&cluster, 1).await;
        cluster.nodes.time_of_day(leader, 0);
        sleep(3 * SECOND).await;
    }
    cluster.nodes.finish().await;
}

/// Each leader stops in an orderly way after less than a second.
#[simulated::test]
async fn short_leaderships_add_up() {
    let cluster = groups(1).await;
    say(&cluster, RedisPort::Proxy, "set lock v px 10000").await;
    let mut led = Duration::ZERO;
    while led < 14 * SECOND {
        let leader = cluster.key(1, cluster.leader(1).await);
        let since = now();
        sleep(SECOND * 6 / 10).await;
        led += since.elapsed();
        cluster.nodes.stop(leader).await;
        cluster.nodes.start(leader);
    }
    assert_eq!(
        say(&cluster, RedisPort::Proxy, "get lock").await,
        Reply::Null
    );
    cluster.nodes.finish().await;
}

/// Two members of group 2 run the previous release, so that group stays at its level.
#[simulated::test]
async fn commands_and_shards_pass_between_groups_of_two_levels() {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(|replica| {
            if replica.group == 2 && replica.node != 1 {
                replica.level = sim_tests::sim::upgrades::PREVIOUS;
            }
        }),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    let shard = a_shard(&cluster).await;
    let key = String::from_utf8(cluster.key_of(shard, 0)).expect("text");
    let at = unix_ms() + HOUR_MS;
    for (port, owner) in [(PORTS[0], 2), (PORTS[0], 1), (PORTS[1], 2), (PORTS[1], 1)] {
        say(&cluster, port, &format!("set {key} v pxat {at}")).await;
        cluster.move_shard(shard, owner).await;
        cluster.settled().await;
        let left = say(&cluster, port, &format!("pttl {key}")).await;
        assert!(
            matches!(left, Reply::Integer(3_500_000..=3_600_000)),
            "{left:?}"
        );

        assert_eq!(
            say(&cluster, port, &format!("pexpireat {key} {at}")).await,
            Reply::Integer(1)
        );
        sleep(SECOND / 3).await;
        let moment = say(&cluster, port, &format!("pexpiretime {key}")).await;
        assert_eq!(moment, Reply::Integer(at), "in group {owner}");
        assert_eq!(
            say(&cluster, RedisPort::Proxy, "dbsize").await,
            Reply::Integer(1)
        );
        assert_eq!(
            say(&cluster, RedisPort::Proxy, "flushall").await,
            Reply::ok()
        );
        assert_eq!(
            say(&cluster, port, &format!("get {key}")).await,
            Reply::Null
        );
    }
    cluster.nodes.finish().await;
}
