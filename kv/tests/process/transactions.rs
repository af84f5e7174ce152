//! Commands and transactions on keys of several shards and groups.

#[allow(dead_code, reason = "its `main` expects the default ports")]
#[path = "../../client/examples/transfers.rs"]
mod example;

use crate::cluster::{Up, kvctl};
use crate::http::{Scrape, port};
use crate::machine::{signal, turn, until};
use crate::redis::{Redis, proxy};
use futures_util::future::join_all;
use kv_client::Client;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use world::random::random_u64;
use world::testing::block_on_test;

const PATIENCE: Duration = Duration::from_secs(60);

/// Commands with their replies. The keys `a` and `b` are in the two halves of the slots.
const SCRIPT: &[(&str, &str)] = &[
    ("mset a 1 b 2 c 3", "OK"),
    ("dbsize", "3"),
    ("msetnx d 4 b 5", "0"),
    ("mget a b d a", "[1 2 nil 1]"),
    ("expireat a 4102444800", "1"),
    ("rename a b", "OK"),
    ("exists a b c", "2"),
    ("expiretime b", "4102444800"),
    ("copy b a", "1"),
    ("bitop or d a c", "1"),
    ("lcs d c", "3"),
    ("del a b c d e", "4"),
    ("rename a b", "-ERR no such key"),
    ("pfadd a x y", "1"),
    ("pfadd c y z", "1"),
    ("pfmerge b a c", "OK"),
    ("pfcount a b", "3"),
    ("setrange d 8388607 x", "8388608"),
    ("rename d b", "OK"),
    ("getrange b -1 -1", "x"),
    ("mset a 1 b text", "OK"),
    ("watch a b d", "OK"),
    ("multi", "OK"),
    ("incr a", "QUEUED"),
    ("incr b", "QUEUED"),
    ("expire b 1000", "QUEUED"),
    ("ttl b", "QUEUED"),
    (
        "exec",
        "[2 -ERR value is not an integer or out of range 1 1000]",
    ),
    ("persist b", "1"),
    // A watched key is absent before and afterwards.
    ("watch d", "OK"),
    ("mset d 1 c 1", "OK"),
    ("del d c", "2"),
    ("multi", "OK"),
    ("del b", "QUEUED"),
    ("exec", "nil"),
    ("mget a b", "[2 text]"),
    ("flushall", "OK"),
    ("mset a 1 b 2", "OK"),
    ("flushall", "OK"),
    ("keys *", "[]"),
];

#[test]
fn the_proxy_port_takes_any_keys_in_one_group_and_in_two() {
    let _turn = turn();
    for groups in [1, 2] {
        let up = Up::start(groups, 1, 1);
        up.settled();
        let mut redis = Redis::connect(proxy(&up, 1, 1));
        for (command, reply) in SCRIPT {
            assert_eq!(redis.ask(command), *reply, "{groups} groups: {command}");
        }
        kvctl(&up.ctrlers, &["batch"], b"put a 1\nput b 2\n").ok();
        assert_eq!(redis.ask("mget a b"), "[1 2]");
        let refusal = Redis::connect(up.ports.base + 1011).ask("mset a 1 b 2");
        assert!(refusal.starts_with("-CROSSSLOT "), "{refusal}");
    }
}

#[test]
fn transfers_keep_their_total_while_servers_are_killed_and_shards_move() {
    const ACCOUNTS: u64 = 10;
    let _turn = turn();
    let up = Up::start(3, 1, 1);
    up.settled();
    let (stop, done) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let tellers = || {
        let (stop, done, ctrlers) = (stop.clone(), done.clone(), up.ctrlers.clone());
        block_on_test(async move {
            let client = Client::builder(ctrlers.split(','))
                .timeout(PATIENCE)
                .build()
                .expect("a client");
            let teller = async |_| {
                while !stop.load(Relaxed) {
                    let [from, to, amount] = [ACCOUNTS, ACCOUNTS, 60].map(|n| random_u64() % n);
                    let moved = example::transfer(&client, from, to, amount)
                        .await
                        .expect("an outcome");
                    if done.fetch_add(moved.into(), Relaxed) % 5 == 0 {
                        assert_eq!(example::total(&client, ACCOUNTS).await, Ok(100 * ACCOUNTS));
                    }
                }
            };
            join_all((0..4).map(teller)).await;
        });
    };
    let faults = || {
        for round in 0..3 {
            up.kvctl(&[
                "move",
                &(4 * round).to_string(),
                &(1 + (round + 1) % 3).to_string(),
            ])
            .ok();
            signal("KILL", &[up.pids()[&format!("kv-{}-1", round + 1)]]);
            up.settled();
            let goal = done.load(Relaxed) + 30;
            until("transfers go on", PATIENCE, || {
                (done.load(Relaxed) >= goal).then_some(())
            });
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(tellers);
        let ended = scope.spawn(faults).join();
        stop.store(true, Relaxed);
        ended.expect("the faults are over");
    });
    for name in ["kv-1-1", "kv-2-1", "kv-3-1"] {
        until("no record and no lock is left", PATIENCE, || {
            let scrape = Scrape::of(port(&up, name));
            let left = scrape.find("holdfast_transactions", "")?
                + scrape.find("holdfast_locked_keys", "")?;
            (left == 0.0).then_some(())
        });
    }
}
