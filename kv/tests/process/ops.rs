//! What an operator relies on: health checks, a truthful status, a benchmark that cleans up, logs
//! that are kept, and reasons for what does not work.

use crate::cluster::{Members, Up, kvctl};
use crate::machine::{Ports, TempDir, runs, signal, text_of, turn, until};
use crate::program::{Said, Server, say};
use serde_json::Value;
use std::fs;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(20);

#[test]
fn a_bench_deletes_its_keys_unless_it_is_told_to_keep_them() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let keys = || -> u64 {
        let status = up.status();
        let shards = status["groups"][0]["shards"].as_array().expect("shards");
        shards.iter().filter_map(|s| s["keys"].as_u64()).sum()
    };
    let bench = |more: &[&str]| {
        let args = ["bench", "--secs", "1", "--clients", "2", "--reads", "0"];
        up.kvctl(&[&args[..], more].concat()).ok()
    };
    up.kvctl(&["put", "bench", "mine"]).ok();

    // Making a long value takes no time of the measurement.
    let text = bench(&["--keys", "4", "--value", "1000000", "--json"]);
    let result: Value = serde_json::from_str(&text).expect("JSON");
    assert!(result["writes"]["count"].as_u64() > Some(0), "{text}");
    assert_eq!(keys(), 1, "only the bench's own keys are deleted");

    bench(&["--keys", "300", "--preload", "--keep"]);
    assert_eq!(keys(), 301);
    bench(&["--keys", "300", "--preload"]);
    assert_eq!(keys(), 1);
}

/// Runs the program of a server with its flags and a health check.
fn check(server: &Server, flag: &str) -> Said {
    let mut command = server.command();
    command.arg(flag);
    say(command, b"")
}

#[test]
fn a_member_without_a_leader_is_healthy_and_not_ready_and_status_names_its_shards() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    for server in &mut members.servers {
        server.start();
    }
    let is_ready = |server: &Server| {
        until("it is ready", PATIENCE, || {
            (check(server, "--ready").code == Some(0)).then_some(())
        });
    };

    // A group that has not joined needs no configuration to be ready.
    is_ready(&members.servers[0]);
    up.kvctl(&["join", &members.spec()]).ok();
    up.settled();
    up.kvctl(&["status"]).ok();
    let status = up.status();
    let member = &status["groups"][0]["members"][0];
    assert!(member["disk_free_bytes"].as_u64() > Some(0), "{member}");
    assert!(member["disk_short"].is_boolean(), "{member}");
    assert_eq!(member.get("writes_limited"), Some(&Value::Null), "{member}");
    is_ready(&members.servers[0]);

    // Without a majority there is no leader. On a busy machine the first reason may be another one.
    members.servers[1].kill();
    members.servers[2].kill();
    until("it has no leader", PATIENCE, || {
        let said = check(&members.servers[0], "--ready");
        (said.code == Some(1) && said.err.contains("no leader is known")).then_some(())
    });
    check(&members.servers[0], "--health").ok();

    // The first line of `status` says which shards are not served, and nothing repeats it.
    let said = up.kvctl(&["status"]);
    assert_eq!((said.code, said.err.as_str()), (Some(1), ""), "{said:?}");
    let text = String::from_utf8_lossy(&said.out).into_owned();
    let first = text.lines().next().unwrap_or_default();
    assert!(
        first.starts_with("NOT SERVED: shards ")
            && first.ends_with(" (group 2 has no leader that answers)"),
        "{text}"
    );
    let status = up.status();
    let shards = status["not_served"][0]["shards"].as_array();
    assert_eq!(shards.map(Vec::len), Some(5));
}

#[test]
fn a_group_that_waits_for_a_member_at_its_first_start_names_it() {
    let _turn = turn();
    let (ports, dir) = (Ports::find(), TempDir::new());
    let ctrlers = format!("127.0.0.1:{}", ports.base);
    let mut members = Members::new(dir.path(), 1, ports.base + 10, &ctrlers);
    members.servers[0].start();
    members.servers[1].start();
    until("it says so", PATIENCE, || {
        members.servers[0]
            .said()
            .contains("waits_for=[3]")
            .then_some(())
    });
    let said = members.servers[0].said();
    assert!(
        said.contains("not born yet") && said.contains(&members.addresses[2]),
        "{said}"
    );
    // It tries five times per second, and does not log each attempt.
    assert!(said.matches("not born yet").count() < 6, "{said}");
    check(&members.servers[0], "--ready").fails(1, &members.addresses[2]);

    members.servers[2].start();
    until("the group starts", PATIENCE, || {
        members.servers[0].said().contains("may vote").then_some(())
    });
}

#[test]
fn up_names_its_processes_and_adds_groups() {
    let _turn = turn();
    let mut up = Up::start(1, 1, 1);
    assert!(up.said().contains("so none may fail"), "{}", up.said());
    let pid = up.pids()["kv-1-1"];
    if fs::exists("/proc/self/comm").unwrap_or(false) {
        let comm = text_of(format!("/proc/{pid}/comm").as_ref());
        assert_eq!(comm, "kv\n");
        let line = text_of(format!("/proc/{pid}/cmdline").as_ref());
        assert!(line.starts_with("kv\0"), "{line}");
    }

    // Stopped, and started again with one group more.
    signal("TERM", &[up.pid()]);
    let ended = up.ended_within(PATIENCE);
    assert!(ended.is_some_and(|s| s.success()), "{}", up.said());
    up.set("--groups", 2);
    up.again();
    assert_eq!(up.status()["groups"].as_array().map(Vec::len), Some(2));
    until("the new group serves", PATIENCE, || {
        let text = up.kvctl(&["query"]).ok();
        text.contains("group 2  5 shards").then_some(())
    });
}

#[test]
fn up_keeps_logs_whose_files_are_removed_or_moved() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let log = up.data().join("kv-1-1.log");
    assert!(text_of(&log).contains("kv server started"));

    // Removed: the next lines start a new file.
    let pid = up.pids()["kv-1-1"];
    fs::remove_file(&log).expect("the log");
    signal("TERM", &[pid]);
    until("it runs again", PATIENCE, || {
        (up.pids()["kv-1-1"] != pid).then_some(())
    });
    until("the new log has its start", PATIENCE, || {
        text_of(&log).contains("kv server started").then_some(())
    });
    assert!(text_of(&log).contains("stopping"), "{}", text_of(&log));
    // After a clean exit there is no reason to print.
    let said = up.said();
    assert!(
        said.contains("ended: exit status: 0") && !said.contains("INFO"),
        "{said}"
    );

    // Moved: `up` still prints why a server cannot start. The identity is damaged while the server
    // is down, since a running one may save it again.
    let identity = up.data().join("kv-1-1").join("IDENTITY");
    fs::rename(&log, up.data().join("elsewhere.log")).expect("moved");
    let pid = up.pids()["kv-1-1"];
    signal("KILL", &[pid]);
    until("it has ended", PATIENCE, || (!runs(pid)).then_some(()));
    fs::write(&identity, b"nonsense").expect("damaged");
    until("the reason is printed", PATIENCE, || {
        up.said().contains("\n    error: ").then_some(())
    });
}

#[test]
fn an_unknown_outcome_names_the_silent_server_once() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    up.kvctl(&["put", "k", "v"]).ok();
    let address = format!("127.0.0.1:{}", up.ports.base + 11);
    let pid = up.pids()["kv-1-1"];
    signal("STOP", &[pid]);
    let said = kvctl(&up.ctrlers, &["put", "k", "w", "--timeout", "1500ms"], b"");
    signal("CONT", &[pid]);
    assert!(matches!(said.code, Some(3 | 4)), "{said:?}");
    assert_eq!(said.err.matches(&address).count(), 1, "{said:?}");
}
