//! Times to live, counters and lists of keys with `kvctl`, which shares the keys with clients of
//! Redis.

use crate::cluster::Up;
use crate::machine::turn;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The replies of a server to lines of commands.
fn redis(port: u16, commands: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the port is open");
    let timeout = Some(Duration::from_secs(40));
    stream.set_read_timeout(timeout).expect("a timeout");
    let all = format!("{commands}\r\nquit\r\n");
    stream.write_all(all.as_bytes()).expect("the server reads");
    let mut replies = String::new();
    stream
        .read_to_string(&mut replies)
        .expect("the server answers and closes");
    replies
}

#[test]
fn kvctl_and_clients_of_redis_share_the_keys() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let proxy = up.ports.base + 2011;
    counters(&up, proxy);
    times_to_live(&up, proxy);
    versions(&up, proxy);
    lists(&up, proxy);
    let status = up.kvctl(&["status"]).ok();
    let port = format!("for any Redis client: 127.0.0.1:{proxy}\n");
    assert!(status.contains(&port), "{status}");
}

fn counters(up: &Up, proxy: u16) {
    assert_eq!(up.kvctl(&["incr", "n"]).ok(), "1\n");
    assert_eq!(
        redis(proxy, "incrby n 10\r\nget n"),
        ":11\r\n$2\r\n11\r\n+OK\r\n"
    );
    assert_eq!(up.kvctl(&["incr", "n", "-15"]).ok(), "-4\n");
    up.kvctl(&["put", "word", "x"]).ok();
    up.kvctl(&["incr", "word"]).fails(1, "not an integer");
}

fn times_to_live(up: &Up, proxy: u16) {
    let seconds = |args: &[&str]| -> f64 {
        let said = up.kvctl(args).ok();
        let number = said.trim_end().strip_suffix('s').expect("seconds");
        number.parse().expect("a number")
    };
    for args in [&["ttl", "t"][..], &["persist", "t"], &["expire", "t", "1s"]] {
        up.kvctl(args).fails(1, "t: no such key");
    }

    // Set here, seen there, and the other way round.
    up.kvctl(&["put", "--ttl", "1h", "t", "v"]).ok();
    assert!((3000.0..=3600.0).contains(&seconds(&["ttl", "t"])));
    assert!(redis(proxy, "ttl t").starts_with(":3"));
    redis(proxy, "expire t 100");
    assert!((10.0..=100.0).contains(&seconds(&["ttl", "t"])));
    up.kvctl(&["persist", "t"]).ok();
    assert_eq!(up.kvctl(&["ttl", "t"]).ok(), "unlimited\n");

    // It is gone when its time is over.
    up.kvctl(&["expire", "t", "1ms"]).ok();
    std::thread::sleep(Duration::from_millis(5));
    up.kvctl(&["get", "t"]).fails(1, "t: no such key");
}

fn versions(up: &Up, proxy: u16) {
    let version = || -> u64 {
        let said = up.kvctl(&["get", "--version", "v"]).ok();
        let (version, value) = said.split_once('\n').expect("two lines");
        assert_eq!(value, "x\n");
        version.parse().expect("a number")
    };
    up.kvctl(&["put", "v", "x"]).ok();
    let first = version();
    assert_eq!(version(), first, "a read changes nothing");
    redis(proxy, "del v\r\nset v x");
    assert!(version() > first);
}

fn lists(up: &Up, proxy: u16) {
    let lines = |args: &[&str]| -> Vec<String> {
        let said = up.kvctl(args).ok();
        said.lines().map(String::from).collect()
    };
    // More than one page.
    let wanted: BTreeSet<String> = (0..2500).map(|n| format!("list:{n}")).collect();
    let sets: Vec<String> = wanted.iter().map(|key| format!("set {key} x")).collect();
    redis(proxy, &sets.join("\r\n"));

    let found = lines(&["scan", "list:"]);
    assert_eq!(found.len(), 2500, "each once");
    assert_eq!(BTreeSet::from_iter(found), wanted);
    assert_eq!(up.kvctl(&["count", "list:"]).ok(), "2500\n");
    assert_eq!(lines(&["keys", "list:", "--limit=1200"]).len(), 1200);
    assert_eq!(up.kvctl(&["scan", "nothing:"]).ok(), "");

    let line = &lines(&["scan", "list:1234", "--json"])[0];
    let key: Value = serde_json::from_str(line).expect("JSON");
    assert_eq!(key, json!({"key": "list:1234"}));
}
