//! What an operator is told when members change: it is true, short, and begins with what to do.

use crate::cluster::{Small, Up, kv_args, kvctl, peers};
use crate::machine::{turn, until};
use crate::program::{KV, KVCTL, Server};
use serde_json::Value;
use std::fs;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Runs a command of kvctl, given as one line, with time for a busy machine.
fn run(up: &Up, line: &str) -> crate::program::Said {
    let words: Vec<&str> = line.split(' ').collect();
    up.kvctl(&[&["--timeout", "30"], &words[..]].concat())
}

/// Empties a server, and returns the command that `status` names first for it.
fn empty(up: &Up, server: &mut Server) -> String {
    server.stop();
    fs::remove_dir_all(&server.data).expect("emptied");
    server.start();
    until("status names a command", PATIENCE, || {
        let text = String::from_utf8(up.kvctl(&["status"]).out).expect("text");
        let (_, rest) = text.split_once(" does not vote: run `kvctl ")?;
        assert!(text.lines().all(|line| line.len() <= 100), "{text}");
        assert_eq!(text.matches("`kvctl ").count(), 1, "{text}");
        assert!(!text.contains("can be stopped"), "{text}");
        Some(rest.split_once('`')?.0.to_owned())
    })
}

#[test]
fn an_emptied_member_is_told_the_command_that_works_every_time() {
    let _turn = turn();
    let Small { mut members, up } = Small::start();
    run(&up, "put k v").ok();
    // In the last round none of the members that the flags name is left.
    for (place, old, new) in [(2, 3, 4), (2, 4, 5), (0, 1, 6), (1, 2, 7), (2, 5, 8)] {
        let command = empty(&up, &mut members.servers[place]);
        assert_eq!(command, format!("member replace 2 {old}"));
        if old == 4 {
            run(&up, "member replace 2 3").fails(1, "run `kvctl member replace 2 4`");
        }
        let said = run(&up, &command).ok();
        assert_eq!(said, format!("node {new} is a member of group 2\n"));
    }
    for server in &members.servers {
        assert!(!server.said().contains("Some("), "{}", server.said());
    }

    // Removed for good, and then emptied: it has no place to take.
    run(&up, "member remove 2 8").ok();
    let server = &mut members.servers[2];
    server.stop();
    fs::remove_dir_all(&server.data).expect("emptied");
    server.start();
    let command = format!("member add 2 {}", members.addresses[2]);
    until("it names the command", PATIENCE, || {
        let why = members.page(2)?.replica.not_voting?;
        why.starts_with(&format!("run `kvctl {command}`"))
            .then_some(())
    });
    run(&up, &command).ok();

    // A server that was started with --join does not know which member it was.
    let address = format!("127.0.0.1:{}", up.ports.base + 44);
    let flags = ["--group", "2", "--join", &address, "--listen", &address];
    let flags = flags.into_iter().chain(["--ctrlers", &up.ctrlers]);
    let mut late = Server::new(up.dir.path(), "late", KV, flags.map(String::from).collect());
    late.start();
    run(&up, &format!("member replace 2 9 --with {address}")).ok();
    let command = empty(&up, &mut late);
    assert_eq!(command, "member replace 2 10");
    run(&up, &command).ok();
    assert_eq!(run(&up, "get k").ok(), "v\n");
}

#[test]
fn a_change_of_members_says_what_it_did() {
    let _turn = turn();
    let Small { members, up } = Small::start();
    let (second, third) = (&members.addresses[1], &members.addresses[2]);
    let spelled = third.replace("127.0.0.1", "localhost");
    let list = || {
        let list: Value =
            serde_json::from_str(&run(&up, "--json member list 2").ok()).expect("JSON");
        let members = list["members"].as_array().expect("members").iter();
        members.map(|m| m["address"].clone()).collect::<Vec<_>>()
    };
    // The leader meets itself at the other spelling.
    run(&up, "transfer 2 --to 3").ok();
    let before = list();
    for line in [
        "member replace 2 1".to_owned(),
        "member replace 2 2".to_owned(),
        "member replace 2 3".to_owned(),
        "member replace 0 1".to_owned(),
        format!("member replace 2 3 --with {spelled}"),
        format!("member replace 2 3 --with {second}"),
        format!("member replace 2 9 --with {second}"),
    ] {
        run(&up, &line).fails(1, "nothing was replaced");
    }
    assert_eq!(list(), before);

    for line in [format!("member add 2 {third}"), "member promote 2 3".into()] {
        let said = run(&up, &line).ok();
        assert!(said.ends_with("already; nothing was changed\n"), "{said}");
    }
    let said = run(&up, &format!("member add 2 {spelled}")).ok();
    let expected = format!("its address was changed from {third} to {spelled}\n");
    assert!(said.ends_with(&expected), "{said}");
    run(&up, "transfer 2 --to 1").ok();
    let said = run(&up, &format!("--json member add 2 {third}")).ok();
    let said: Value = serde_json::from_str(&said).expect("JSON");
    assert_eq!(said["previous_address"], spelled);
    assert_eq!(said["address"], *third);

    // A server of another group is named in words.
    let address = format!("127.0.0.1:{}", up.ports.base + 45);
    let flags = kv_args(
        7,
        1,
        &peers(std::slice::from_ref(&address)),
        &up.ctrlers,
        &address,
    );
    let mut other = Server::new(up.dir.path(), "other", KV, flags);
    other.start();
    until("it is refused", PATIENCE, || {
        let said = run(&up, &format!("member add 2 {address}"));
        assert_eq!(said.code, Some(1), "{said:?}");
        said.err.contains("found node 1 of group 7").then_some(())
    });
}

#[test]
fn status_lists_the_present_controllers() {
    let _turn = turn();
    let up = Up::start(1, 1, 3);
    let at = |n: u16| format!("127.0.0.1:{}", up.ports.base + n);
    let flags = ["serve-ctrler", "--join", &at(5), "--listen", &at(5)].map(String::from);
    let mut new = Server::new(up.dir.path(), "new", KVCTL, flags.into());
    new.start();
    run(&up, &format!("member replace 0 2 --with {}", at(5))).ok();

    for given in [up.ctrlers.clone(), at(0), at(5)] {
        until("the present ones are listed", PATIENCE, || {
            let said = kvctl(&given, &["status", "--json"], b"");
            let status: Value = serde_json::from_slice(&said.out).expect("JSON");
            let pages = status["ctrlers"].as_array()?.iter();
            let listed: Vec<_> = pages
                .map(|p| (p["node"].clone(), p["address"].clone()))
                .collect();
            let present = [(1, 0), (3, 2), (4, 5)].map(|(node, n)| (node.into(), at(n).into()));
            (listed == present).then_some(())
        });
    }
    let text = run(&up, "status").ok();
    assert!(!text.contains(&at(1)), "{text}");
    assert!(text.contains("set --ctrlers or KV_CTRLERS"), "{text}");

    // One that is down is still one of them.
    new.kill();
    let text = run(&up, "status").ok();
    assert!(text.contains(&format!("{}  no answer", at(5))), "{text}");
}
