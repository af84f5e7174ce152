//! Reads at the member in a server's own zone, and several requests in flight.

use super::*;
use crate::redis::counts::cost;
use world::clock::now;
use world::observe::sink::hits;
use world::random::random_u64;

const ANSWERED: &str = "near read: a member in the zone answers";
const AVOIDED: &str = "near read: its member fails, and is avoided";

/// A key of a group.
async fn key_in(zones: &Zones, group: u64) -> String {
    tags(zones, group).await.remove(0)
}

/// Reads a key, which starts the probes of its group, and waits for their end.
async fn find_near_member(redis: &mut Connection, key: &str) {
    ask(redis, &format!("get {key}")).await;
    sleep(10 * ROUND_TRIP).await;
}

#[simulated::test]
async fn a_read_beside_a_follower_takes_one_trip_and_its_value_stays_in_the_zone() {
    across(2, |zones| async move {
        let (mut redis, value) = (client(3).await, "x".repeat(200_000));
        for group in [1, 2] {
            let key = key_in(&zones, group).await;
            ask(&mut redis, &format!("set {key}long {value}")).await;
            ask(&mut redis, &format!("set {key} v ex 1000")).await;
            find_near_member(&mut redis, &key).await;
            for line in [
                format!("get {key}"),
                format!("get {key};strlen {key}long;exists {key}other"),
                format!("mget {key} {key}other"),
            ] {
                // The follower's knowledge of its leader's time has lapsed.
                sleep(Duration::from_millis(300)).await;
                assert_eq!(trips(ask(&mut redis, &line)).await, 1, "{line}");
            }
            let before = zones.crossed();
            let long = ask(&mut redis, &format!("get {key}long")).await;
            assert!(matches!(long, Reply::Bulk(long) if long == value));
            let crossed = zones.crossed() - before;
            assert!(crossed < 50_000, "{crossed} bytes");
        }
        assert_eq!(hits(AVOIDED), 0);
    })
    .await;
}

/// Some query is always in flight, so a read that joined one would miss a write.
#[simulated::test]
async fn a_read_in_any_zone_sees_every_acknowledged_write() {
    across(2, |zones| async move {
        let (key, acknowledged) = (key_in(&zones, 2).await, Arc::<AtomicU64>::default());
        let read = |_, mut redis| {
            let (line, acknowledged) = (format!("get {key}"), acknowledged.clone());
            async move {
                while let least @ 0..60 = acknowledged.load(Relaxed) {
                    let found = number(&ask(&mut redis, &line).await) as u64;
                    assert!(found >= least, "{found} after {least}");
                    sleep(between(0, 10)).await;
                }
            }
        };
        let write = async {
            let mut redis = client(2).await;
            for _ in 0..60 {
                let count = number(&ask(&mut redis, &format!("incr {key}")).await);
                acknowledged.store(count as u64, Relaxed);
            }
        };
        let address = |n| redis_address(RedisPort::Proxy, 1, 1 + n as u64 % 3);
        tokio::join!(crowd(12, address, read), write);
        assert!(hits(ANSWERED) > 0);
    })
    .await;
}

#[simulated::test]
async fn followers_of_two_groups_never_show_half_of_a_transaction() {
    across(2, |zones| async move {
        let (one, other) = (key_in(&zones, 1).await, key_in(&zones, 2).await);
        let work = |n: usize, mut redis| {
            let (one, other) = (one.clone(), other.clone());
            async move {
                for round in 0..15 {
                    if n == 0 {
                        ask(&mut redis, &format!("mset {one} {round} {other} {round}")).await;
                    } else {
                        let both = ask(&mut redis, &format!("mget {one} {other}")).await;
                        let is_whole = matches!(&both, Reply::Array(all) if all[0] == all[1]);
                        assert!(is_whole, "{both:?}");
                    }
                    sleep(between(0, 200)).await;
                }
            }
        };
        crowd(5, |_| redis_address(RedisPort::Proxy, 1, 3), work).await;
        assert!(hits(ANSWERED) > 0);
    })
    .await;
}

/// The follower gets its read index before the leader has committed the key's expiry.
#[simulated::test]
async fn a_follower_serves_no_key_that_has_expired_at_its_leader() {
    across(1, |_| async move {
        let (mut writer, mut reader) = (client(1).await, client(3).await);
        ask(&mut writer, "set k v").await;
        find_near_member(&mut reader, "k").await;
        ask(&mut writer, "set k v px 300").await;
        // The key's time began a round trip before the reply.
        sleep(Duration::from_millis(302) - ROUND_TRIP).await;
        assert_eq!(ask(&mut reader, "get k").await, Reply::Null);
        assert_eq!(trips(ask(&mut reader, "get k")).await, 1);
    })
    .await;
}

#[simulated::test]
async fn a_paused_follower_delays_one_read_and_serves_again_afterwards() {
    across(2, |zones| async move {
        let (key, mut redis) = (key_in(&zones, 2).await, client(3).await);
        let (get, follower) = (format!("get {key}"), zones.cluster.key(2, 3));
        ask(&mut redis, &format!("set {key} v")).await;
        find_near_member(&mut redis, &key).await;
        zones.cluster.nodes.pause(follower);
        let first = trips(ask(&mut redis, &get)).await;
        assert!((3..=10).contains(&first), "{first} round trips");
        for _ in 0..10 {
            sleep(Duration::from_millis(300)).await;
            assert_eq!(trips(ask(&mut redis, &get)).await, 2);
        }
        assert_eq!(hits(AVOIDED), 1);
        zones.cluster.nodes.resume(follower);
        for _ in 0..10 {
            sleep(Duration::from_millis(500)).await;
            assert_eq!(ask(&mut redis, &get).await, Reply::bulk("v"));
        }
        let answered = hits(ANSWERED);
        assert_eq!(trips(ask(&mut redis, &get)).await, 1);
        assert_eq!(hits(ANSWERED), answered + 1);
    })
    .await;
}

#[simulated::test]
async fn a_follower_that_is_cut_off_from_its_group_serves_no_old_value() {
    across(2, |zones| async move {
        let (key, mut redis) = (key_in(&zones, 2).await, client(3).await);
        let (cluster, mut writer) = (&zones.cluster, client(2).await);
        ask(&mut writer, &format!("set {key} old")).await;
        find_near_member(&mut redis, &key).await;
        let others = [cluster.key(2, 1), cluster.key(2, 2)];
        cluster.nodes.partition(&[&others, &[cluster.key(2, 3)]]);
        ask(&mut writer, &format!("set {key} new")).await;
        let found = ask(&mut redis, &format!("get {key}")).await;
        assert_eq!((found, hits(AVOIDED)), (Reply::bulk("new"), 1));
        cluster.nodes.heal();
    })
    .await;
}

#[simulated::test]
async fn below_level_6_reads_go_to_the_leader() {
    let options = KvOptions {
        adjust: Arc::new(|replica| {
            (replica.level, replica.zone) = (5, format!("zone-{}", replica.node));
        }),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    let follower = redis_address(RedisPort::Proxy, 1, cluster.leader(1).await % 3 + 1);
    let test = async move {
        let mut redis = Connection::open(&follower).await.expect("open");
        for _ in 0..5 {
            find_near_member(&mut redis, "k").await;
        }
        assert_eq!((hits(ANSWERED), hits(AVOIDED)), (0, 0));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The mean latency of a command, for clients that pause at random for about a round trip.
async fn latency(zone: u64, clients: usize, line: &'static str, trip: Duration) -> Duration {
    const TIMES: u32 = 40;
    let repeat = move |_, mut redis| async move {
        let mut sum = Duration::ZERO;
        for _ in 0..TIMES {
            sleep(trip * (random_u64() % 200) as u32 / 100).await;
            let began = now();
            ask(&mut redis, line).await;
            sum += began.elapsed();
        }
        sum / TIMES
    };
    let address = |_| redis_address(RedisPort::Proxy, 1, zone);
    let each = crowd(clients, address, repeat).await;
    each.into_iter().sum::<Duration>() / clients as u32
}

#[simulated::test]
async fn a_few_clients_do_not_wait_for_each_others_round_trips() {
    across(1, |zones| async move {
        for trip in [20, 8].map(Duration::from_millis) {
            zones.set_round_trip(trip);
            for (zone, line) in [(1, "set k v"), (1, "get k"), (3, "set k v"), (3, "get k")] {
                // The first run opens the session, and finds the near member.
                latency(zone, 1, line, trip).await;
                let alone = latency(zone, 1, line, trip).await;
                for clients in [4, 16] {
                    let together = latency(zone, clients, line, trip).await;
                    assert!(
                        together <= alone * 5 / 4,
                        "{clients} × {line} in zone {zone}: {together:?}, alone {alone:?}"
                    );
                }
            }
        }
    })
    .await;
}

#[simulated::test]
async fn a_crowd_shares_its_entries_between_zones_too() {
    across(1, |zones| async move {
        for zone in [1, 3] {
            let sets = |n, mut redis| async move {
                for round in 0..20 {
                    ask(&mut redis, &format!("set {{k}}{n} {round}")).await;
                }
            };
            let address = |_| redis_address(RedisPort::Proxy, 1, zone);
            let spent = cost(&zones.cluster, crowd(64, address, sets)).await;
            assert!(8 * spent <= 64 * 20, "{spent} entries from zone {zone}");
        }
    })
    .await;
}
