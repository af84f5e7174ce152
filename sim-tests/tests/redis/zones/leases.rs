//! Which commands use a lease, and leases while a group grows. I8 judges the index of every read.

use super::*;
use raft_api::{Goal, MemberChange};
use sim_tests::sim::trace;

/// The time limit of a command that a fault may leave unanswered.
const SHORT: Duration = Duration::from_millis(100);

#[simulated::test]
async fn only_commands_that_cannot_write_are_answered_by_a_lease() {
    across(1, |zones| async move {
        zones.cluster.set_leases(true).await;
        let mut redis = client(1).await;
        let lines = [
            ("get k", 0),
            ("eval_ro return(redis.call('get',KEYS[1])) 1 k", 0),
            // It changes nothing here, but on a stale state it would leave the key in place.
            ("eval return(redis.call('del',KEYS[1])) 1 k", 1),
            ("watch k;unwatch", 1),
        ];
        for (line, expected) in lines {
            let mut least = u64::MAX;
            // The first times also fill the server's caches.
            for _ in 0..4 {
                sleep(5 * ROUND_TRIP).await;
                let succeeds = async {
                    let replies = pipe(&mut redis, line).await;
                    assert!(!matches!(replies[0], Reply::Error(_)), "{replies:?}");
                };
                least = least.min(trips(succeeds).await);
            }
            assert_eq!(least, expected, "{line}");
        }
    })
    .await;
}

/// The reply of a member's proxy port to one command, if it comes in time.
async fn try_at(place: u64, line: &str) -> Option<Reply> {
    let address = redis_address(RedisPort::Proxy, 1, place);
    let mut redis = Connection::open(&address).await.ok()?;
    let lines = commands(line);
    redis.exchange(&lines, SHORT).await.pop()?.ok()
}

/// Raises a counter at one member and reads it there, in turn. `highest` is the highest value that
/// any member has acknowledged.
async fn count_until(place: u64, stop: Arc<AtomicBool>, highest: Arc<AtomicU64>) {
    while !stop.load(Relaxed) {
        if let Some(Reply::Integer(value)) = try_at(place, "incr n").await {
            highest.fetch_max(value as u64, Relaxed);
        }
        let before = highest.load(Relaxed);
        if let Some(Reply::Bulk(value)) = try_at(place, "get n").await {
            let seen: u64 = String::from_utf8_lossy(&value).parse().expect("a number");
            assert!(seen >= before, "member {place} read {seen} after {before}");
        }
        sleep(Duration::from_millis(40)).await;
    }
}

#[simulated::test]
async fn reads_by_a_lease_are_linearizable_while_members_are_added() {
    let (all, places) = (groups(1).await, [11, 12]);
    all.set_leases(true).await;
    for place in places {
        all.start_joining(1, place);
    }
    let cluster = all.clone();
    let test = async move {
        let (stop, highest) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let count = |place| world::sync::spawn(count_until(place, stop.clone(), highest.clone()));
        let clients = [1, 2, 3].map(count);
        for place in places {
            sleep(Duration::from_secs(1)).await;
            let leader = cluster.key(1, cluster.leader(1).await);
            let change = MemberChange::Add {
                address: Some(cluster.address(1, place)),
                goal: Some(Goal::Vote),
            };
            let _ = cluster.try_change(1, &change).await;
            // The leader is cut off before, during or after the promotion of the new member.
            sleep(between(1, 300)).await;
            let mut rest = cluster.group(1);
            rest.retain(|key| *key != leader);
            cluster.nodes.partition(&[&[leader], &rest]);
            sleep(Duration::from_millis(1500)).await;
            cluster.nodes.heal();
            cluster.add(1, place).await;
        }
        stop.store(true, Relaxed);
        for task in clients {
            task.await.expect("no read is stale");
        }
        assert_eq!(cluster.voters(1).await.len(), 5);
        assert!(trace::marks().contains_key("lease: a read needs no round"));
    };
    all.nodes.run(test).await;
    all.nodes.finish().await;
}
