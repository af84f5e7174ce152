//! Watches and channels: the examples, `kvctl watch`, and both Redis ports.

#[allow(dead_code, reason = "its `main` expects the default ports")]
#[path = "../../client/examples/cache.rs"]
mod cache;
#[allow(dead_code, reason = "its `main` expects the default ports")]
#[path = "../../client/examples/lock.rs"]
mod lock;

use crate::cluster::Up;
use crate::machine::{signal, turn, until};
use crate::redis::{Redis, proxy};
use kv_client::Client;
use serde_json::Value;
use std::io::{Read, Write};
use std::time::Duration;
use world::clock::timeout;
use world::testing::block_on_test;

const PATIENCE: Duration = Duration::from_secs(60);

fn two_groups() -> Up {
    let up = Up::start(2, 1, 1);
    up.settled();
    up
}

/// Sends commands, and expects their replies. An empty command only reads.
#[track_caller]
fn talk(redis: &mut Redis, script: &[(&str, &str)]) {
    for (command, expected) in script {
        let reply = if command.is_empty() {
            redis.reply()
        } else {
            redis.ask(command)
        };
        assert!(
            reply == *expected || expected.starts_with('-') && reply.starts_with(expected),
            "{command}: {reply}, not {expected}"
        );
    }
}

#[test]
fn the_examples_fence_a_slow_holder_and_keep_a_copy() {
    let _turn = turn();
    let up = two_groups();
    let ctrlers = up.ctrlers.clone();
    let examples = async move {
        let client = Client::builder(ctrlers.split(',')).build().unwrap();
        let slow = lock::acquire(&client, Duration::from_millis(300))
            .await
            .unwrap();
        let next = lock::acquire(&client, 2 * PATIENCE).await.unwrap();
        assert_eq!(lock::write(&client, next, "next").await, Ok(true));
        assert_eq!(lock::write(&client, slow, "slow").await, Ok(false));
        lock::release(&client, next).await.unwrap();
        assert!(slow < next && next < lock::acquire(&client, PATIENCE).await.unwrap());

        client.put(b"rest", b"").await.unwrap();
        let mut cache = cache::Cache::load(&client, b"re").await.unwrap();
        client.put(b"record", &[7; 20_000]).await.unwrap();
        client.put(b"other", b"").await.unwrap();
        client.delete(b"rest").await.unwrap();
        cache.follow().await.unwrap();
        cache.follow().await.unwrap();
        let lengths = cache
            .values
            .iter()
            .map(|(key, (value, _))| (&key[..], value.len()));
        assert_eq!(
            lengths.collect::<Vec<_>>(),
            [(&b"record"[..], 20_000), (b"report", 4)]
        );
        for shard in 0..10 {
            client.flush_shard(shard).await.unwrap();
        }
        while !cache.values.is_empty() {
            cache.follow().await.unwrap();
        }
    };
    block_on_test(async { timeout(PATIENCE, examples).await.expect("events come") });
}

#[test]
fn kvctl_continues_at_a_cursor_after_kills_and_moves() {
    let _turn = turn();
    let up = two_groups();
    let said = up.kvctl(&["watch", "--limit=0"]).ok();
    let start = said.trim();
    talk(
        &mut Redis::connect(proxy(&up, 1, 1)),
        &[("mset a 1 b 2", "OK"), ("mget a b", "[1 2]")],
    );
    signal("KILL", &[up.pids()["kv-1-1"], up.pids()["kv-2-1"]]);
    up.kvctl(&["leave", "2"]).ok();
    let next = |cursor: &str| -> Value {
        let line = up
            .kvctl(&["watch", "--json", "--limit=1", "--from", cursor])
            .ok();
        serde_json::from_str(&line).expect("JSON")
    };
    let first = next(start);
    let second = next(first["cursor"].as_str().expect("text"));
    assert!(
        first["key"] != second["key"] && first["event"] == "put",
        "{first} {second}"
    );
    assert!(first["transaction"].is_string() && first["transaction"] == second["transaction"]);
    up.kvctl(&["put", "c\td", "3\n", "--ttl=10ms"]).ok();
    let cursor = second["cursor"].as_str().expect("text");
    let lines = up.kvctl(&["watch", "--limit=2", "--from", cursor]).ok();
    let fields = lines
        .lines()
        .map(|line| (&line[..3], line.split('\t').count()));
    assert_eq!(
        fields.collect::<Vec<_>>(),
        [("put", 4), ("exp", 3)],
        "{lines}"
    );
    up.kvctl(&["watch", "a", "--from", cursor])
        .fails(1, "of another key, prefix");
    up.kvctl(&["watch", "--from", &cursor[..20]])
        .fails(2, "not a cursor");
}

#[test]
fn messages_cross_servers_and_ports() {
    let _turn = turn();
    let up = two_groups();
    let [mut any, mut old] = [1, 2].map(|group| Redis::connect(proxy(&up, group, 1)));
    let [mut new, mut slotted] = [1, 2].map(|group| Redis::connect(proxy(&up, group, 1) - 1000));
    talk(
        &mut old,
        &[
            ("subscribe a b", "[subscribe a 1]"),
            ("", "[subscribe b 2]"),
            ("ssubscribe a", "[ssubscribe a 1]"),
            ("ping", "[pong ]"),
            ("get a", "-ERR Can't execute 'get'"),
        ],
    );
    new.ask("hello 3");
    talk(
        &mut new,
        &[
            ("psubscribe [ab]", "push psubscribe [ab] 1"),
            ("ping", "PONG"),
        ],
    );
    for channel in ["a", "b"] {
        assert_eq!(slotted.ask(&format!("publish {channel} x")), "2");
        assert_eq!(old.reply(), format!("[message {channel} x]"));
        assert_eq!(new.reply(), format!("push pmessage [ab] {channel} x"));
    }
    talk(
        &mut any,
        &[
            ("pubsub channels", "[a b]"),
            ("pubsub numsub a c", "[a 1 c 0]"),
            ("pubsub numpat", "1"),
            ("spublish a y", "1"),
        ],
    );
    let aborted = ["watch b", "set b 1", "multi", "publish a never", "exec"];
    assert_eq!(any.pipeline(&aborted)[4], "nil");
    assert_eq!(
        any.pipeline(&["multi", "incr b", "publish a z", "exec", "exists a"])[3..],
        ["[2 2]", "0"]
    );
    let spread = slotted.pipeline(&["multi", "mset a 1 b 1", "publish a never", "exec"]);
    assert!(spread[3].starts_with("-CROSSSLOT"), "{spread:?}");
    talk(
        &mut old,
        &[
            ("unsubscribe a", "[smessage a y]"),
            ("", "[message a z]"),
            ("", "[unsubscribe a 1]"),
            ("reset", "RESET"),
            ("get b", "2"),
        ],
    );

    talk(
        &mut slotted,
        &[
            (
                "config set notify-keyspace-events q",
                "-ERR CONFIG SET failed",
            ),
            ("config set notify-keyspace-events KEA", "OK"),
        ],
    );
    assert_eq!(
        any.ask("config get notify-*"),
        "[notify-keyspace-events AKE]"
    );
    old.ask("subscribe __keyspace@0__:a __keyevent@0__:expired");
    old.reply();
    any.pipeline(&["rename b a", "pexpire a 1"]);
    for event in ["rename_to", "expire", "expired"] {
        assert_eq!(old.reply(), format!("[message __keyspace@0__:a {event}]"));
    }
    assert_eq!(old.reply(), "[message __keyevent@0__:expired a]");
}

#[test]
fn a_subscriber_that_does_not_read_is_closed_and_holds_up_nobody() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let [mut any, mut slow, mut quick] = [(); 3].map(|()| Redis::connect(proxy(&up, 1, 1)));
    for subscriber in [&mut slow, &mut quick] {
        assert_eq!(subscriber.ask("subscribe c"), "[subscribe c 1]");
    }
    let payload = "x".repeat(8 << 20);
    let publish = format!(
        "*3\r\n$7\r\npublish\r\n$1\r\nc\r\n${}\r\n{payload}\r\n",
        payload.len()
    );
    until("one subscriber is left", PATIENCE, || {
        any.0
            .get_mut()
            .write_all(publish.as_bytes())
            .expect("it reads");
        assert!(quick.reply() == format!("[message c {payload}]"));
        (any.reply() == "1").then_some(())
    });
    slow.0.read_to_end(&mut Vec::new()).expect("it ends");
}
