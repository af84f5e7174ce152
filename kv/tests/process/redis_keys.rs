//! Transactions and commands on many keys, at the proxy port of real servers.

use crate::cluster::Up;
use crate::http::{Scrape, port};
use crate::machine::until;
use crate::redis::{Redis, proxy};
use std::collections::BTreeSet;
use std::time::Duration;

/// The last reply to commands that are sent at once.
fn last(redis: &mut Redis, commands: &str) -> String {
    let commands: Vec<&str> = commands.split("; ").collect();
    redis.pipeline(&commands).pop().expect("a reply")
}

fn fill(redis: &mut Redis, keys: usize) {
    let sets: Vec<String> = (0..keys).map(|n| format!("set k{n} {n}")).collect();
    for sets in sets.chunks(500) {
        redis.pipeline(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    }
}

/// Entries in the log of the first group.
fn entries(up: &Up) -> u64 {
    let commit = up.status()["groups"][0]["members"][0]["commit"].as_u64();
    commit.expect("a number")
}

#[test]
fn a_watch_guards_its_transaction_whatever_comes_between() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let [mut redis, mut other] = [(); 2].map(|()| Redis::connect(proxy(&up, 1, 1)));
    for (change, before_exec) in [
        ("set k 2", "multi; unwatch"),
        ("set k 3", "exec; multi"),
        ("set k 4", "watch k; multi"),
        ("flushall", "multi"),
        ("set k 5; del k", "multi"),
        ("set k 6; flushall", "multi"),
    ] {
        assert_eq!(redis.ask("watch k"), "OK");
        last(&mut other, change);
        let exec = last(&mut redis, &format!("{before_exec}; set k lost; exec"));
        assert_eq!(exec, "nil", "{change}, then {before_exec}");
    }

    let mut redis = Redis::connect(up.ports.base + 1011);
    let many: String = (0..1025).map(|n| format!(" {{k}}{n}")).collect();
    let changed = format!("watch{many}; set {{k}}1024 new; multi; set k lost; exec");
    assert_eq!(last(&mut redis, &changed), "nil");

    // The cluster port refuses keys of two slots.
    let exec = last(&mut redis, "watch k elsewhere; multi; set k lost; exec");
    assert!(exec.starts_with("-EXECABORT"), "{exec}");
    assert_eq!(
        last(&mut redis, "watch k elsewhere; unwatch; multi; get k; exec"),
        "[nil]"
    );
}

#[test]
fn commands_about_the_connection_wait_for_their_transaction() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    for (begin, end) in [
        ("", "discard"),
        ("", "get; exec"),
        ("watch k; incr k; ", "exec"),
    ] {
        let commands = format!("{begin}multi; client setname early; {end}; client getname");
        assert_eq!(last(&mut redis, &commands), "nil", "{commands}");
    }
    let named = "multi; client getname; client setname me; incr k; client getname; exec";
    assert_eq!(last(&mut redis, named), "[nil OK 2 me]");
}

#[test]
fn commands_on_many_keys_and_a_flush_cost_one_entry() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    fill(&mut redis, 3000);
    let some: String = (0..1000).map(|n| format!(" k{n}")).collect();
    let values: Vec<String> = (0..1000).map(|n| n.to_string()).collect();
    assert_eq!(
        redis.ask(&format!("mget{some}")),
        format!("[{}]", values.join(" "))
    );
    assert_eq!(redis.ask(&format!("exists none{some}")), "1000");

    // The leader sets the quota in its first seconds, with an entry that would be counted below.
    until("the quota is set", Duration::from_secs(30), || {
        Scrape::of(port(&up, "kv-1-1")).find("holdfast_quota_bytes", "")
    });
    // Opens the sessions that the pipeline above may not have used.
    assert_eq!(redis.ask("flushall"), "OK");
    assert_eq!(redis.ask(&format!("del{some}")), "0");
    assert_eq!(redis.ask("set k7 7"), "OK");
    fill(&mut redis, 3000);
    let before = entries(&up);
    let after = redis.pipeline(&[&format!("del{some}"), "set k7 new", "dbsize"]);
    assert_eq!(after, ["1000", "OK", "2001"]);
    assert_eq!(last(&mut redis, "flushall; dbsize"), "0");
    assert_eq!(entries(&up) - before, 1 + 1 + 1);

    // Beyond the limits of a transaction they are carried out in parts. What follows a deletion in
    // parts comes after all of them.
    fill(&mut redis, 3000);
    let key = |n| format!("${}\r\nk{n}\r\n", format!("k{n}").len());
    let keys: String = (0..17_000).map(key).collect();
    let [exists, unlink] =
        ["exists", "unlink"].map(|name| format!("*17001\r\n$6\r\n{name}\r\n{}", keys.trim_end()));
    let after = redis.pipeline(&[&exists, &unlink, "set k7 new", "del k7"]);
    assert_eq!(after, ["3000", "3000", "OK", "1"]);

    let info = last(
        &mut redis,
        "set a 1 ex 100; set b 1; set c 1 exat 4102444800; info keyspace",
    );
    assert!(info.contains("db0:keys=3,expires=2,"), "{info}");
}

pub fn a_scan_passes_many_empty_shards_in_one_call() {
    let up = Up::start_with(1, 1, 1, &["--shards", "4096"]);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    fill(&mut redis, 200);
    let (mut found, mut cursor, mut calls) = (Vec::new(), "0".to_owned(), 0);
    while calls == 0 || cursor != "0" {
        let reply = redis.ask(&format!("scan {cursor}")).replace(['[', ']'], "");
        let mut words = reply.split_whitespace().map(str::to_owned);
        cursor = words.next().expect("a cursor");
        found.extend(words);
        calls += 1;
    }
    assert!(calls <= 21, "{calls} calls for 200 keys, ten at a time");
    assert_eq!(
        (found.len(), found.iter().collect::<BTreeSet<_>>().len()),
        (200, 200)
    );
    assert_eq!(redis.ask("keys *"), format!("[{}]", found.join(" ")));
    assert!(found.contains(&redis.ask("randomkey")));
    assert_eq!(last(&mut redis, "flushall; randomkey"), "nil");
}

#[test]
fn no_command_on_all_keys_leaves_out_a_group_that_is_down() {
    let _turn = crate::machine::turn();
    let up = Up::start(2, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    fill(&mut redis, 100);
    let paused = [up.pids()["kv-2-1"]];
    crate::machine::signal("STOP", &paused);
    let replies = redis.pipeline(&["dbsize", "flushall", "keys *", "info keyspace"]);
    crate::machine::signal("CONT", &paused);
    for reply in &replies[..3] {
        assert!(reply.starts_with("-UNAVAILABLE"), "{reply}");
    }
    assert!(!replies[3].contains("db0"), "{}", replies[3]);
    assert_eq!(redis.ask("dbsize"), "100");
}
