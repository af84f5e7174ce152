//! Connections that share an entry or a query: none is held up by another, or hears another's fate.

use super::*;
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{Call, Claim, Notice, TxnId};
use world::clock::now;

fn far_proxy(_: usize) -> String {
    redis_address(RedisPort::Proxy, 2, 1)
}

/// Locks a key for two seconds, as a coordinator does that dies.
pub(super) async fn lock(cluster: &KvCluster, shard: ShardId, key: &str) -> TxnId {
    let mut claim = Claim::default();
    claim.keys.insert(key.to_owned().into(), false);
    let begun = cluster
        .client()
        .cluster()
        .step(shard, Step::Begin(1, claim).into())
        .await;
    match begun {
        Ok(StepReply::Granted(id, _)) => id,
        other => panic!("{other:?}"),
    }
}

/// The second key is locked anew while the scan still waits for the first.
#[simulated::test]
async fn a_scan_waits_in_the_lines_of_all_locked_keys_at_once() {
    let cluster = groups(1).await;
    let (shard, at) = (
        kv_client::slot::shard(b"{k}", KvOptions::default().shards),
        cluster.clone(),
    );
    let test = async move {
        let client = at.client();
        let abort = |id| client.cluster().call(shard, Call::Tell(id, Notice::Abort));
        for [one, other] in [["{k}1", "{k}2"], ["{k}2", "{k}1"]] {
            let mut redis = proxy(1).await;
            ask(&mut redis, "mset {k}1 v {k}2 v;dbsize").await;
            let (first, second) = (lock(&at, shard, one).await, lock(&at, shard, other).await);
            let count = world::sync::spawn(async move { ask(&mut redis, "dbsize").await });
            // All of this has to fit into the time for which the leader holds the count.
            sleep(Duration::from_millis(60)).await;
            abort(second).await.expect("it is ended");
            let third = lock(&at, shard, other).await;
            abort(first).await.expect("it is ended");
            let counted = tokio::time::timeout(Duration::from_millis(500), count).await;
            assert_eq!(
                counted.expect("in time").expect("a reply"),
                Reply::Integer(2)
            );
            abort(third).await.expect("it is ended");
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_locked_key_holds_up_no_stranger() {
    let cluster = groups(2).await;
    let (shard, at) = (a_shard(&cluster).await, cluster.clone());
    let key = String::from_utf8(cluster.key_of(shard, 0)).expect("text");
    let test = async move {
        ask(&mut proxy(2).await, &format!("set {key} 0")).await;
        lock(&at, shard, &key).await;
        let add = |n: usize, mut redis| {
            let own = if n.is_multiple_of(2) {
                key.clone()
            } else {
                format!("{{{key}}}{n}")
            };
            let verb = if n % 4 < 2 { "incr" } else { "strlen" };
            async move {
                let began = now();
                ask(&mut redis, &format!("{verb} {own}")).await;
                began.elapsed() > Duration::from_millis(300)
            }
        };
        let waited = crowd(80, far_proxy, add).await;
        assert_eq!(waited, Vec::from_iter((0..80).map(|n| n % 2 == 0)));
        assert_eq!(
            number(&ask(&mut proxy(2).await, &format!("get {key}")).await),
            20
        );
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The group commits the entry, and its answers are lost.
#[simulated::test]
async fn an_unknown_outcome_reaches_every_connection_of_the_entry() {
    let cluster = groups(2).await;
    // Two shards: a write that is sent again in the session of its own would count twice.
    let owners = cluster.config().await.shards;
    let shards = (0..).zip(owners).filter(|(_, owner)| *owner == Some(1));
    let key = |(shard, _)| String::from_utf8(cluster.key_of(shard, 0)).expect("text");
    let (keys, at) = (Vec::from_iter(shards.map(key).take(2)), cluster.clone());
    let test = async move {
        for key in &keys {
            ask(&mut proxy(2).await, &format!("set {key} 0")).await;
        }
        world::net::inject::set_judge(Some(Box::new(|frame| {
            let is_answer = frame.kind == world::net::Kind::Reply && frame.from.group == Some(1);
            match is_answer && frame.channel == kv_client::api::CHANNEL {
                true => world::net::inject::Verdict::Drop,
                false => world::net::inject::Verdict::Pass,
            }
        })));
        let add = |n: usize, mut redis: Connection| {
            let incr = commands(&format!("incr {}", keys[n % 2]));
            async move {
                redis
                    .exchange(&incr, Duration::from_secs(20))
                    .await
                    .remove(0)
            }
        };
        for answer in crowd(20, far_proxy, add).await {
            assert!(matches!(answer, Err(Failure::Unknown(_))), "{answer:?}");
        }
        world::net::inject::set_judge(None);
        for key in &keys {
            let sum = say_to(&at, at.redis(RedisPort::Proxy), &format!("get {key}")).await;
            assert_eq!(number(&sum), 10);
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// A read that joined a query under way would miss the write before it.
#[simulated::test]
async fn each_connection_of_a_crowd_reads_its_own_write() {
    let cluster = groups(2).await;
    let test = async move {
        let write_and_read = |n, mut redis| async move {
            let mut other = proxy(1).await;
            for round in 1..=10 {
                ask(&mut other, &format!("incr k{n}")).await;
                assert_eq!(number(&ask(&mut redis, &format!("get k{n}")).await), round);
            }
        };
        crowd(30, far_proxy, write_and_read).await;
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_pop_takes_from_its_first_list_with_an_element_whatever_their_groups() {
    let cluster = groups(2).await;
    let [near, far] = two_keys(&cluster).await;
    let test = async move {
        let mut redis = proxy(1).await;
        for pop in ["blpop @ 1", "blmpop 1 4 @ left"] {
            let lists = format!("none {far} {far} {near}");
            pipe(&mut redis, &format!("rpush {near} a;rpush {far} b")).await;
            for list in [&far, &near] {
                let Reply::Array(job) = ask(&mut redis, &pop.replace('@', &lists)).await else {
                    panic!("{pop} has found nothing");
                };
                assert_eq!(job[0], Reply::bulk(list.clone()));
            }
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_leader_that_is_cut_off_answers_no_read_and_no_script() {
    let cluster = groups(1).await;
    let at = cluster.clone();
    let test = async move {
        let leader = at.leader(1).await;
        let reads = ["get k", "eval return(redis.call('get',KEYS[1])) 1 k"];
        let ask_all = |n: usize, mut redis: Connection| async move {
            ask(&mut redis, &format!("set k old;{}", reads[n])).await;
            redis
        };
        let address = |_| redis_address(RedisPort::Proxy, 1, leader);
        let connections = crowd(2, address, ask_all).await;
        let others = at
            .group(1)
            .into_iter()
            .filter(|key| *key != at.key(1, leader));
        at.nodes
            .partition(&[&[at.key(1, leader)], &Vec::from_iter(others)]);
        for (mut redis, read) in connections.into_iter().zip(reads) {
            let answer = redis
                .exchange(&commands(read), Duration::from_millis(200))
                .await;
            assert!(answer[0].is_err(), "{read}: {answer:?}");
        }
        at.nodes.heal();
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The server has learned the keys of one caller, and must not take them for another's.
#[simulated::test]
async fn a_script_that_names_no_key_does_not_wait_for_the_keys_of_its_last_caller() {
    let cluster = groups(2).await;
    let at = cluster.clone();
    let test = async move {
        let ([near, far], mut redis) = (two_keys(&at).await, proxy(1).await);
        let script = "return(redis.call('incr',ARGV[1])+redis.call('incr',ARGV[2]))";
        for _ in 0..3 {
            ask(&mut redis, &format!("eval {script} 0 {near} {far}")).await;
        }
        ask(&mut redis, &format!("get {far}")).await;
        lock(&at, 0, &near).await;
        let (began, other) = (now(), format!("eval {script} 0 {{{near}}}2 {{{far}}}2"));
        assert_eq!(ask(&mut redis, &other).await, Reply::Integer(2));
        let took = began.elapsed();
        assert!(took < Duration::from_secs(1), "{took:?}");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// Eight transactions lock the key in turns, for 150 ms each.
#[simulated::test]
async fn reads_of_a_hot_key_do_not_pass_its_whole_line() {
    let cluster = groups(2).await;
    let at = cluster.clone();
    let test = async move {
        let ([near, far], mut redis) = (two_keys(&at).await, proxy(1).await);
        ask(&mut redis, &format!("mset {near} 0 {far} 0")).await;
        let hold = |ticket: u64| {
            let (client, key) = (at.client(), Bytes::from(near.clone()));
            world::sync::spawn(async move {
                let mut claim = Claim::default();
                claim.keys.insert(key.clone(), false);
                for ticket in (ticket..).step_by(8) {
                    let id = loop {
                        let (keys, locks) = (vec![key.clone()], true);
                        let wait = Call::Wait {
                            keys,
                            ticket,
                            locks,
                        };
                        client.cluster().call(0, wait).await.expect("an answer");
                        let begin = Step::Begin(ticket, claim.clone());
                        if let Ok(StepReply::Granted(id, _)) =
                            client.cluster().step(0, begin.into()).await
                        {
                            break id;
                        }
                    };
                    sleep(Duration::from_millis(150)).await;
                    let abort = Call::Tell(id, Notice::Abort);
                    client.cluster().call(0, abort).await.expect("it is ended");
                }
            })
        };
        let holders = Vec::from_iter((1..=8).map(hold));
        sleep(Duration::from_secs(2)).await;
        for read in [format!("get {near}"), format!("mget {near} {far}")] {
            let began = now();
            ask(&mut redis, &read).await;
            let took = began.elapsed();
            assert!(took < Duration::from_millis(900), "{read}: {took:?}");
        }
        holders.iter().for_each(|holder| holder.abort());
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
