//! No lock and no place in a lock queue outlives its owner, so no leader's timeout has to free it.

use super::counts::on;
use super::*;
use kv_client::Op;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claim, Claims};
use world::clock::timeout;
use world::net::Kind;
use world::net::inject::{Verdict, set_judge};
use world::observe::sink::{at_sites, hits};
use world::random::random_u64;

const ABORTED: &str = "txn: its coordinator is silent";
const DROPPED: &str = "txn: its coordinator is dropped with locks";
const GRANTED_LATE: &str = "txn: locks are granted after their request was given up";

/// Waits until all timeouts of the leaders have passed, and reads the keys. No timeout may have
/// freed anything.
async fn nothing_is_left(keys: &[String]) -> Vec<i64> {
    sleep(Duration::from_secs(4)).await;
    let all = format!("multi;incrby {} 0;exec", keys.join(" 0;incrby "));
    let Reply::Array(values) = ask(&mut proxy(1).await, &all).await else {
        panic!("the transaction has failed");
    };
    at_sites(None);
    assert_no_timeout();
    values.iter().map(number).collect()
}

fn assert_no_timeout() {
    for timeout in [
        ABORTED,
        "txn: a shard asks about an old lock",
        "txn: a place in a lock queue lapses",
    ] {
        assert_eq!(hits(timeout), 0, "{timeout}");
    }
}

/// The claim of one key of shard 0.
pub(super) fn first_shard(key: &str) -> Claims {
    let claim = Claim {
        keys: [(key.to_owned().into(), false)].into(),
        ..Claim::default()
    };
    [(0, claim)].into()
}

fn put_all(keys: &[String], value: u32) -> Vec<Op> {
    let put = |key: &String| Op::Put {
        key: key.clone().into(),
        value: value.to_string().into(),
    };
    keys.iter().map(put).collect()
}

#[simulated::test]
async fn a_transaction_that_is_dropped_at_any_moment_frees_its_keys_and_stays_whole() {
    on(2, |cluster| async move {
        let (keys, client) = (two_keys(&cluster).await, cluster.client());
        let (mut redis, read) = (proxy(2).await, format!("mget {}", keys.join(" ")));
        client.batch(put_all(&keys, 0)).await.expect("no faults");
        // Each attempt lives longer than the last, until several in a row have reached their end.
        let (mut steps, mut finished) = (0, 0);
        while finished < 3 {
            steps += 1;
            let life = steps * Duration::from_micros(100);
            let written = timeout(life, client.batch(put_all(&keys, steps))).await;
            finished = if written.is_ok() { finished + 1 } else { 0 };
            sleep(Duration::from_millis(100)).await;
            let values = ask(&mut redis, &read).await;
            assert!(matches!(&values, Reply::Array(all) if all[0] == all[1]));
            assert_no_timeout();
        }
        assert!(hits(DROPPED) > 0 && hits(GRANTED_LATE) > 0);
        nothing_is_left(&keys).await;
    })
    .await;
}

#[simulated::test]
async fn a_waiter_that_is_dropped_gives_up_its_places() {
    on(2, |cluster| async move {
        let (keys, client) = (two_keys(&cluster).await, cluster.client());
        let holder = client.cluster().lock(first_shard(&keys[0])).await;
        let (holder, other) = (holder.expect("it is free"), cluster.client());
        let waiter = timeout(Duration::from_millis(600), other.batch(put_all(&keys, 1)));
        assert!(holder.during(waiter).await.is_err());
        assert!(hits("txn: it waits for a lock") > 0);
        drop(holder);
        assert_eq!(nothing_is_left(&keys).await, [0, 0]);
    })
    .await;
}

/// Lets a write of two groups wait at a locked key, while one of its shards moves from that group
/// to the other. It has two there: 0 stands for shard 0, and 1 for one beside it. The writer learns
/// of the move.
async fn wait_through_a_move(cluster: KvCluster, locked: usize, moved: usize) {
    let ([near, far], owners) = (two_keys(&cluster).await, cluster.config().await.shards);
    let beside = owners.iter().rposition(|owner| *owner == owners[0]);
    let beside = beside.expect("shard 0 is one") as ShardId;
    let keys = [
        near,
        far,
        String::from_utf8(cluster.key_of(beside, 0)).expect("text"),
    ];
    let (stranger, client) = (cluster.client(), cluster.client());
    let claims = first_shard(&keys[2 * locked]).into_values();
    let claims = claims.map(|claim| ([0, beside][locked], claim)).collect();
    let holder = stranger.cluster().lock(claims).await.expect("it is free");
    let (writer, puts) = (client.clone(), put_all(&keys, 1));
    let waiter = world::sync::spawn(async move { writer.batch(puts).await });
    let moved = [0, beside][moved];
    let the_move = async {
        while hits("txn: it waits for a lock") == 0 {
            sleep(Duration::from_millis(1)).await;
        }
        let other = 3 - owners[0].expect("an owner");
        cluster.move_shard(moved, other).await;
        cluster.settled().await;
        (client.get(&cluster.key_of(moved, 1)).await).expect("no faults");
    };
    holder.during(the_move).await;
    drop(holder);
    (waiter.await.expect("it has not panicked")).expect("no faults");
    assert_eq!(nothing_is_left(&keys).await, [1; 3]);
}

#[simulated::test]
async fn a_waiter_leaves_the_group_from_which_the_locked_key_has_moved() {
    on(2, |cluster| wait_through_a_move(cluster, 0, 0)).await;
}

#[simulated::test]
async fn a_waiter_leaves_the_group_from_which_another_of_its_keys_has_moved() {
    on(2, |cluster| wait_through_a_move(cluster, 0, 1)).await;
}

#[simulated::test]
async fn a_waiter_leaves_the_group_from_which_its_lowest_shard_has_moved() {
    on(2, |cluster| wait_through_a_move(cluster, 1, 0)).await;
}

#[simulated::test]
async fn a_request_for_locks_that_arrives_after_its_command_has_failed_holds_no_key() {
    let options = KvOptions {
        groups: 2,
        replicas: 1,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    let at = cluster.clone();
    let test = async move {
        let (keys, first) = (two_keys(&at).await, at.config().await.shards[0]);
        let first = first.expect("an owner");
        let set = |value| commands(&format!("mset {} {value} {} {value}", keys[0], keys[1]));
        let (mut redis, limit) = (proxy(3 - first).await, Duration::from_secs(20));
        assert!(redis.exchange(&set(1), limit).await[0].is_ok());
        sleep(Duration::from_millis(300)).await;
        at.nodes.pause(at.key(first, 1));
        let answer = redis.exchange(&set(2), limit).await;
        assert!(matches!(answer[0], Err(Failure::Refused(_))), "{answer:?}");
        at.nodes.resume(at.key(first, 1));
        assert_eq!(nothing_is_left(&keys).await, [1, 1]);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn calls_that_arrive_late_or_twice_leave_no_place_and_no_lock() {
    on(2, |cluster| async move {
        let keys = two_keys(&cluster).await;
        // The second copy of such a call is the one that its caller repeats at once.
        let is_late = |site| site == "call: it is given up, and arrives later";
        at_sites(Some(Box::new(move |site| {
            is_late(site) && random_u64().is_multiple_of(10)
        })));
        let write = |_| {
            let (client, keys) = (cluster.client(), keys.clone());
            world::sync::spawn(async move {
                for _ in 0..40 {
                    client.batch(put_all(&keys, 1)).await.expect("no faults");
                }
            })
        };
        for writer in Vec::from_iter((0..4).map(write)) {
            writer.await.expect("it has not panicked");
        }
        assert_eq!(nothing_is_left(&keys).await, [1, 1]);
        assert!(hits("txn: a poll of a lock queue comes too late") > 0);
    })
    .await;
}

#[simulated::test]
async fn keys_that_are_locked_after_an_abort_are_freed_by_their_coordinator() {
    on(2, |cluster| async move {
        let ([near, _], client) = (two_keys(&cluster).await, cluster.client());
        let further = [format!("{{{near}}}further")];
        // The leader's timeout ends the first attempt while its second request is on the way.
        let is_first = || hits(ABORTED) == 0;
        at_sites(Some(Box::new(move |site| {
            site == "txn: an open one counts as old" && is_first()
        })));
        set_judge(Some(Box::new(move |frame| {
            match frame.kind == Kind::Request && !frame.from.is_server() && is_first() {
                true => Verdict::Delay(Duration::from_millis(400)),
                false => Verdict::Pass,
            }
        })));
        let put = put_all(&further, 1);
        let job = Arc::new(move |keys: &mut Workspace<'static>| keys.run(&put));
        let written = (client.cluster()).transact(first_shard(&near), job, Default::default());
        written.await.expect("the second attempt commits");
        assert_eq!(hits(ABORTED), 1);
        assert_eq!(hits("txn: a shard asks about an old lock"), 0);
        let read = format!("get {}", further[0]);
        assert_eq!(number(&ask(&mut proxy(1).await, &read).await), 1);
    })
    .await;
}
