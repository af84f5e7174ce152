//! Commands and transactions on keys of several shards and groups.

use crate::cluster::{Up, kvctl};
use crate::machine::{signal, turn, until};
use crate::redis::{Redis, proxy};
use kv_client::{Client, Op};
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::claims;
use std::time::Duration;
use world::testing::block_on_test;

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
fn kvctl_txn_takes_the_branch_that_its_conditions_choose() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let txn = |text: &str| kvctl(&up.ctrlers, &["txn"], text.as_bytes());
    let once = "if a absent\nif b != 2\nput a 1\nput b 2\nget b\nelse\nput c again";
    assert_eq!(txn(once).ok(), "b\t2\n");
    txn(once).fails(1, "a condition on a does not hold");
    let found = up.kvctl(&["get", "a", "--version"]).ok();
    let fenced = format!(
        "if a version {}\nif b exists\nif c = again\nput a 3",
        found.lines().next().expect("a version")
    );
    txn(&fenced).ok();
    txn(&fenced).fails(1, "nothing was changed");
    txn("delete a\nif b = 2").fails(2, "must stand before");
    txn("delete a\nif b > 2").fails(2, "line 2: expected");
    assert_eq!(
        up.kvctl(&["mget", "a", "b", "c"]).ok(),
        "a\t3\nb\t2\nc\tagain\n"
    );
}

#[test]
fn status_says_what_an_old_lock_waits_for() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    up.settled();
    let (ctrlers, pids) = (up.ctrlers.clone(), up.pids());
    let paused = block_on_test(async move {
        let client = Client::builder(ctrlers.split(',')).build().unwrap();
        let mut claims =
            claims(&["a", "b"].map(|key| Op::Delete { key: key.into() }), 10).into_iter();
        let [(primary, first), (other, second)] = [(); 2].map(|()| claims.next().unwrap());
        let Ok(StepReply::Granted(id, _)) = client
            .cluster()
            .step(primary, Step::Begin(7, first).into())
            .await
        else {
            panic!("it does not begin");
        };
        let group = client.config().await.unwrap().shards[primary as usize].unwrap();
        let pid = pids[&format!("kv-{group}-1")];
        signal("STOP", &[pid]);
        client
            .cluster()
            .step(other, Step::Lock(id, second).into())
            .await
            .unwrap();
        pid
    });
    until("the lock is shown", Duration::from_secs(60), || {
        String::from_utf8_lossy(&up.kvctl(&["status"]).out)
            .contains("waits for a leader")
            .then_some(())
    });
    signal("CONT", &[paused]);
    up.kvctl(&["put", "a", "free"]).ok();
}
