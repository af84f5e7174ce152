//! What the Redis ports say while a group or the controllers do not answer.

use crate::cluster::{Up, kv_args};
use crate::machine::{Ports, TempDir, restarted, signal, until};
use crate::program::{KV, Running, bare, say};
use crate::redis::{Redis, proxy};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(40);

/// Keys in the first and in the last half of the slots.
const KEYS: [&str; 2] = ["b", "a"];

fn cluster_port(up: &Up, group: u16) -> u16 {
    proxy(up, group, 1) - 1000
}

/// The only member of group 2, at a port and with its Redis ports behind that.
fn member(dir: &TempDir, port: u16, ctrlers: &str) -> Command {
    let at = |offset: u16| format!("127.0.0.1:{}", port + offset);
    let mut command = bare(KV);
    command
        .args(kv_args(2, 1, &format!("1={}", at(0)), ctrlers, &at(0)))
        .args(["--redis", &at(1), "--redis-proxy", &at(2), "--data"])
        .arg(dir.path().join("kv"));
    command
}

#[test]
fn a_paused_group_is_reported_and_the_other_one_stays_usable() {
    let _turn = crate::machine::turn();
    let up = Up::start(2, 1, 1);
    up.settled();
    let (well, paused) = (cluster_port(&up, 1), cluster_port(&up, 2));
    let (mut redis, mut any) = (Redis::connect(well), Redis::connect(proxy(&up, 1, 1)));
    let state = |redis: &mut Redis, state: &str| {
        until(state, PATIENCE, || {
            Some(redis.ask("cluster info")).filter(|info| info.contains(state))
        })
    };
    assert!(state(&mut redis, "state:ok").contains("slots_ok:16384\r\n"));
    let mut keys = KEYS;
    keys.sort_by_key(|key| redis.ask(&format!("get {key}")) != "nil");
    let [own, other] = keys;
    assert!(redis.ask(&format!("get {other}")).starts_with("-MOVED"));
    assert_eq!(any.ask(&format!("incr {other}")), "1");

    let pid = up.pids()["kv-2-1"];
    signal("STOP", &[pid]);
    let info = state(&mut redis, "slots_fail:8192\r\n");
    assert!(
        info.contains("state:fail") && info.contains("slots_ok:8192\r\n"),
        "{info}"
    );
    // All slots are listed, and with a server that answers.
    let slots = redis.ask("cluster slots");
    assert!(
        slots.starts_with("[[0 ") && slots.contains(" 16383 ["),
        "{slots}"
    );
    assert!(!slots.contains(&format!("127.0.0.1 {paused} ")), "{slots}");
    let nodes = redis.ask("cluster nodes");
    assert!(
        nodes.contains(&format!("@{paused} master,fail - ")),
        "{nodes}"
    );
    let shards = redis.ask("cluster shards");
    assert!(
        shards.contains("role master replication-offset 0 health fail"),
        "{shards}"
    );
    assert!(
        redis
            .ask(&format!("get {other}"))
            .starts_with("-CLUSTERDOWN")
    );
    assert_eq!(redis.ask(&format!("incr {own}")), "1");

    // The first of these share a log entry, and the others wait for it. The client's timeout holds
    // for all together, also where a read of the socket ends between two: each has 16 bytes.
    let (incr, get) = (format!("incr {other:9}"), format!("get {other:10}"));
    let replies = any.pipeline(&[&incr[..], &get].repeat(1500));
    let is_in_doubt = |pair: &&[String]| pair[0].starts_with("-UNKNOWN ");
    let in_doubt = replies.chunks(2).take_while(is_in_doubt).count();
    assert!((1..=128).contains(&in_doubt), "{in_doubt}: {}", replies[0]);
    for pair in replies.chunks(2).take(in_doubt) {
        assert!(pair[1].starts_with("-UNAVAILABLE "), "{}", pair[1]);
    }
    for reply in &replies[2 * in_doubt..] {
        let at_once = reply.ends_with("a command before this one has run out of time");
        assert!(reply.starts_with("-UNAVAILABLE ") && at_once, "{reply}");
    }

    // The other group owns all slots now, and cannot fetch half of them.
    up.kvctl(&["leave", "2", "--no-wait"]).ok();
    until("the slots are stranded", PATIENCE, || {
        let info = redis.ask("cluster info");
        (info.contains("cluster_size:1\r\n") && info.contains("slots_fail:8192\r\n")).then_some(())
    });

    signal("CONT", &[pid]);
    state(&mut redis, "state:ok");
    let sum = any.ask(&incr);
    assert!(sum == "2" || sum == (2 + in_doubt).to_string(), "{sum}");
}

#[test]
fn the_timeout_is_a_flag() {
    let _turn = crate::machine::turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let nobody = format!("127.0.0.1:{}", ports.base + 9);
    let with = |timeout: &str| {
        let mut command = member(&dir, ports.base, &nobody);
        command.env("KV_REDIS_TIMEOUT", timeout);
        command
    };
    say(with("0"), b"").fails(2, "expected 100ms to 1h");
    say(with("soon"), b"").fails(2, "is not a time");

    let _server = Running::start(with("1h"));
    let port = ports.base + 2;
    until("it listens", PATIENCE, || {
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    let mut redis = Redis::connect(port);
    assert_eq!(redis.ask("echo here"), "here");
    let stream = redis.0.get_mut();
    std::io::Write::write_all(stream, b"get k\r\n").expect("it is open");
    let longer = Some(Duration::from_secs(5));
    stream.set_read_timeout(longer).expect("a timeout");
    let peeked = restarted(|| stream.peek(&mut [0]));
    assert!(peeked.is_err(), "it has not waited");
}

/// `redis-cli -c` takes all before the last colon for the host.
#[test]
fn a_redirection_names_an_ipv6_address_without_brackets() {
    let _turn = crate::machine::turn();
    let (up, dir) = (Up::start(1, 1, 1), TempDir::new());
    let port = up.ports.base + 40;
    let mut command = member(&dir, port, &up.ctrlers);
    command.args(["--redis-announce", &format!("[::1]:{}", port + 1)]);
    let _server = Running::start(command);
    up.kvctl(&["join", &format!("2=127.0.0.1:{port}")]).ok();
    let mut redis = Redis::connect(cluster_port(&up, 1));
    let moved = until("a key is elsewhere", PATIENCE, || {
        let replies = KEYS.map(|key| redis.ask(&format!("get {key}")));
        replies
            .into_iter()
            .find(|reply| reply.starts_with("-MOVED"))
    });
    assert!(moved.ends_with(&format!(" ::1:{}", port + 1)), "{moved}");
}
