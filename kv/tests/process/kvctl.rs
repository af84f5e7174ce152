//! `kvctl` against real clusters: answers, exit codes, messages, standard input, arbitrary bytes.

use crate::cluster::{Up, kvctl};
use crate::machine::turn;
use crate::program::{KVCTL, Said, bare, say, say_into};
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const MAX_VALUE: usize = 128 << 20;

/// `kvctl` for this cluster, to be given arguments.
fn kvctl_of(up: &Up) -> Command {
    let mut command = bare(KVCTL);
    command.env("KV_CTRLERS", &up.ctrlers);
    command
}

#[test]
fn commands_answer_with_output_and_exit_code() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    reads_and_writes(&up);
    values_that_look_like_flags(&up);
    switches_in_the_environment(&up);
    arbitrary_bytes(&up);
    longest_keys_and_values(&up);
    refused_changes_of_the_configuration(&up);
    addresses_of_the_wrong_kind(&up);
    overviews(&up);
}

fn reads_and_writes(up: &Up) {
    let done = |args: &[&str], out: &str| assert_eq!(up.kvctl(args).ok(), out, "{args:?}");
    let refused = |args: &[&str], why: &str| up.kvctl(args).fails(1, why);

    // The key is absent.
    refused(&["get", "k"], "k: no such key");
    refused(&["delete", "k"], "k: no such key");
    refused(&["cas", "k", "a", "b"], "k: not changed: the key is absent");
    refused(&["get", "\u{1b}[2Jk"], "\\u{1b}[2Jk: no such key");

    // It exists.
    done(&["put", "k", "a"], "");
    done(&["get", "k"], "a\n");
    done(&["get", "--raw", "k"], "a");
    done(&["append", "k", "bc"], "3\n");
    refused(&["cas", "k", "x", "y"], "k: not changed: the value is abc");
    refused(&["cas", "--absent", "k", "y"], "not changed");
    done(&["cas", "k", "abc", "y"], "");
    done(&["get", "k"], "y\n");

    // It is deleted and made anew.
    done(&["delete", "k"], "");
    done(&["cas", "--absent", "k", "z"], "");
    done(&["put", "k", ""], "");
    done(&["get", "--raw", "k"], "");
}

fn values_that_look_like_flags(up: &Up) {
    up.kvctl(&["put", "k", "--flag"]).ok();
    assert_eq!(up.kvctl(&["get", "k"]).ok(), "--flag\n");
    up.kvctl(&["put", "k", "--", "--help"]).ok();
    assert_eq!(up.kvctl(&["get", "k"]).ok(), "--help\n");
    // Clap would print the help and report success.
    up.kvctl(&["put", "k", "--help"])
        .fails(2, "kvctl put KEY -- --help");
}

fn switches_in_the_environment(up: &Up) {
    up.kvctl(&["put", "k", "v"]).ok();
    for (raw, printed) in [("1", "v"), ("true", "v"), ("", "v\n"), ("0", "v\n")] {
        let mut command = kvctl_of(up);
        command.env("KV_RAW", raw).env("KV_TIMEOUT", "");
        command.args(["get", "k"]);
        assert_eq!(say(command, b"").ok(), printed, "KV_RAW={raw}");
    }
}

fn arbitrary_bytes(up: &Up) {
    let with = |args: &[&str], stdin: &[u8]| kvctl(&up.ctrlers, args, stdin);

    // From standard input.
    let bytes: Vec<u8> = (0..=255).cycle().take(1000).collect();
    with(&["put", "bytes", "-"], &bytes).ok();
    assert_eq!(up.kvctl(&["get", "--raw", "bytes"]).out, bytes);
    with(&["cas", "bytes", "-", "short"], &bytes).ok();
    with(&["append", "bytes", "-"], b"\0\xff\n").ok();
    let value = up.kvctl(&["get", "--raw", "bytes"]).out;
    assert_eq!(value, b"short\0\xff\n");
    with(&["cas", "bytes", "-", "-"], b"").fails(2, "only one value");

    // As arguments.
    let (key, value) = (OsStr::from_bytes(b"\xff\xfe"), OsStr::from_bytes(b"\x80"));
    let mut put = kvctl_of(up);
    put.arg("put").arg(key).arg(value);
    say(put, b"").ok();
    let mut get = kvctl_of(up);
    get.args(["get", "--raw"]).arg(key);
    assert_eq!(say(get, b"").out, b"\x80");
}

fn longest_keys_and_values(up: &Up) {
    let with = |args: &[&str], stdin: &[u8]| kvctl(&up.ctrlers, args, stdin);
    let is_unchanged = |long: &[u8]| up.kvctl(&["get", "--raw", "long"]).out == long;

    let too_long: Vec<u8> = (0..=255).cycle().take(MAX_VALUE + 1).collect();
    let long = &too_long[1..];
    with(&["put", "long", "-"], long).ok();
    assert!(is_unchanged(long), "128 MiB come back");
    with(&["put", "longer", "-"], &too_long).fails(1, "the limit is 134217728");
    up.kvctl(&["get", "longer"]).fails(1, "no such key");
    up.kvctl(&["append", "long", "x"]).fails(1, "134217728");
    assert!(is_unchanged(long));

    let key = "k".repeat((64 << 10) + 1);
    up.kvctl(&["put", &key, "v"]).fails(1, "the limit is 65536");
    up.kvctl(&["put", &key[1..], "v"]).ok();
    assert_eq!(up.kvctl(&["get", &key[1..]]).ok(), "v\n");
}

fn refused_changes_of_the_configuration(up: &Up) {
    for (args, says) in [
        (&["move", "10", "1"][..], "10"),
        (&["move", "0", "7"], "7"),
        (&["unpin", "10"], "expected one from 0 to 9"),
        (&["leave", "7"], "group 7 never joined"),
        (&["query", "1000"], "1000"),
    ] {
        up.kvctl(args).fails(1, says);
    }
}

fn addresses_of_the_wrong_kind(up: &Up) {
    let member = format!("127.0.0.1:{}", up.ports.base + 11);
    let nobody = format!("127.0.0.1:{}", up.ports.base + 40);

    // The group has joined: other addresses are looked at once.
    up.kvctl(&["join", &format!("1={member}")])
        .fails(1, "group 1 is a member already");
    up.kvctl(&["join", "--if-absent", &format!("1={member}")])
        .ok();
    let said = up.kvctl(&["join", &format!("1={nobody}")]);
    said.fails(1, "group 1 is a member already");
    assert!(said.took < Duration::from_secs(5), "{said:?}");

    // The group has not joined.
    up.kvctl(&["join", &format!("2={member}")])
        .fails(1, "is a member of group 1, not of group 2");
    up.kvctl(&["join", "--timeout", "1", &format!("2={nobody}")])
        .fails(3, "group 2 cannot join: no member of group 2 is ready");

    // A controller is no member, and a member no controller.
    up.kvctl(&["join", "--timeout", "1", &format!("2={}", up.ctrlers)])
        .fails(3, "a controller, not a member");
    let said = kvctl(&member, &["put", "k", "v"], b"");
    said.fails(3, "expected a controller, found a member of group 1");
    assert!(said.took < Duration::from_secs(5), "{said:?}");
}

fn overviews(up: &Up) {
    let status = up.kvctl(&["status"]).ok();
    for line in [
        "configuration 1: 10 shards, 1 group",
        "shards 0-9: serving since configuration 1",
    ] {
        assert!(status.contains(line), "{status}");
    }
    let bench = ["bench", "--secs=1", "--keys=100", "--clients=4", "--json"];
    let text = up.kvctl(&bench).ok();
    let result: Value = serde_json::from_str(&text).expect("bench prints JSON");
    assert!(result.is_object(), "{text}");
}

#[test]
fn leadership_moves_on_request() {
    let _turn = turn();
    let up = Up::start(1, 3, 3);
    up.kvctl(&["put", "k", "before"]).ok();
    for group in ["0", "1"] {
        // To each member in turn, the present leader included.
        for node in [1, 2, 3, 3] {
            let to = node.to_string();
            let done = up.kvctl(&["transfer", group, "--to", &to, "--json"]).ok();
            let done: Value = serde_json::from_str(&done).expect("JSON");
            assert_eq!(done["leader"], node, "{done}");
            assert_eq!(up.kvctl(&["get", "k"]).ok(), "before\n");
        }
        let said = up.kvctl(&["transfer", group]).ok();
        assert!(said.contains("leads") && !said.contains(" 3 "), "{said}");
        let nobody = up.kvctl(&["transfer", group, "--to", "9"]);
        nobody.fails(1, "still leads: expected another voter");
    }
    up.kvctl(&["transfer", "7"])
        .fails(1, "group 7 never joined");
    // There is only one machine.
    let said = up.kvctl(&["transfer", "--balance"]).ok();
    assert_eq!(said, "no group has a new leader\n");
}

#[test]
fn results_are_printed_as_json() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let ask = |args: &[&str]| -> (Option<i32>, Value) {
        let said = up.kvctl(&[&args[..1], &["--json"], &args[1..]].concat());
        let answer = serde_json::from_slice(&said.out);
        (
            said.code,
            answer.unwrap_or_else(|e| panic!("{e}: {said:?}")),
        )
    };
    for (args, code, answer) in [
        (&["put", "k", "v"][..], 0, json!({"key": "k", "length": 1})),
        (
            &["get", "k"],
            0,
            json!({"key": "k", "found": true, "value": "v"}),
        ),
        (&["get", "x"], 1, json!({"key": "x", "found": false})),
        (&["append", "k", "w"], 0, json!({"key": "k", "length": 2})),
        (
            &["cas", "k", "a", "b"],
            1,
            json!({"key": "k", "changed": false, "exists": true, "value": "vw"}),
        ),
        (
            &["cas", "k", "vw", "b"],
            0,
            json!({"key": "k", "changed": true}),
        ),
        (&["incr", "n", "4"], 0, json!({"key": "n", "value": 4})),
        (
            &["ttl", "n"],
            0,
            json!({"key": "n", "found": true, "ttl_ms": null}),
        ),
        (&["ttl", "x"], 1, json!({"key": "x", "found": false})),
        (
            &["expire", "n", "1h"],
            0,
            json!({"key": "n", "found": true}),
        ),
        (&["persist", "x"], 1, json!({"key": "x", "found": false})),
        (&["count", "n"], 0, json!({"prefix": "n", "keys": 1})),
        (&["delete", "k"], 0, json!({"key": "k", "deleted": true})),
        (&["delete", "k"], 1, json!({"key": "k", "deleted": false})),
        (
            &["move", "3", "2"],
            0,
            json!({"shard": 3, "group": 2, "config": 2}),
        ),
    ] {
        assert_eq!(ask(args), (Some(code), answer), "{args:?}");
    }
    let pinned = "pinned to group 2 by move: shard 3\n";
    assert!(up.kvctl(&["query"]).ok().contains(pinned));
    // While the shard moves, the status is an error: the shard is not served.
    up.settled();
    assert!(up.kvctl(&["status"]).ok().contains(pinned));

    // Bytes that are not UTF-8 are hexadecimal, and --raw overrides --json.
    kvctl(&up.ctrlers, &["put", "bytes", "-"], b"\xff\x00").ok();
    assert_eq!(ask(&["get", "bytes"]).1["value_hex"], "ff00");
    let raw = up.kvctl(&["get", "--raw", "bytes", "--json"]);
    assert_eq!(raw.out, b"\xff\0");
}

#[test]
fn a_batch_is_applied_as_a_whole_or_not_at_all() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let batch = |text: &str| kvctl(&up.ctrlers, &["batch"], text.as_bytes());

    let said = batch("put {b}1 x\nappend {b}1 yz\n[\"put\",\"{b}2\",\"two words\"]\n").ok();
    assert_eq!(said, "{b}1: 1 bytes\n{b}1: 3 bytes\n{b}2: 9 bytes\n");
    let said = up.kvctl(&["mget", "{b}1", "{b}2"]).ok();
    assert_eq!(said, "{b}1\txyz\n{b}2\ttwo words\n");
    up.kvctl(&["mget", "{b}1", "nowhere"])
        .fails(1, "nowhere: no such key");

    // A cas that finds another value, and a line that cannot be read.
    batch("put {b}1 changed\ncas {b}2 other new\n").fails(1, "nothing was changed");
    batch("put {b}1 changed\nput\n").fails(2, "line 2");
    assert_eq!(up.kvctl(&["get", "{b}1"]).ok(), "xyz\n");
}

/// Outputs that cannot be written: a full disk, and a pipe that nobody reads.
fn deaf() -> [Stdio; 2] {
    let full = fs::OpenOptions::new().write(true).open("/dev/full");
    let (reader, pipe) = std::io::pipe().expect("a pipe");
    drop(reader);
    [full.expect("a full device").into(), pipe.into()]
}

/// Runs `kvctl` with this standard output.
fn run_into(up: &Up, args: &[&str], out: Stdio) -> Said {
    let mut command = kvctl_of(up);
    command.args(args);
    say_into(command, b"", Some(out))
}

#[test]
fn a_change_succeeds_whether_or_not_it_can_be_printed() {
    let _turn = turn();
    if !Path::new("/dev/full").exists() {
        return;
    }
    let up = Up::start(2, 1, 1);
    let succeeds_with = |args: &[&str], out: Stdio, line: &str| {
        let said = run_into(&up, args, out);
        assert_eq!(said.code, Some(0), "{args:?}: {said:?}");
        let warned = said.err.contains("warning") && said.err.contains(line);
        assert!(warned, "{args:?}: {said:?}");
    };

    let mut value = String::new();
    for out in deaf() {
        value.push('x');
        succeeds_with(&["append", "k", "x"], out, &format!("): {}\n", value.len()));
        assert_eq!(up.kvctl(&["get", "k"]).ok(), format!("{value}\n"));
    }

    let second = format!("2=127.0.0.1:{}", up.ports.base + 21);
    let join = ["join", &second];
    for (args, line, undo) in [
        (&["move", "0", "1"][..], "shard 0 belongs to group 1", None),
        (&["unpin", "0"], "shard 0 is no longer pinned", None),
        (&["leave", "2"], "group 2 has handed over", Some(&join[..])),
        (
            &join,
            "group 2 joined in configuration",
            Some(&["leave", "2"]),
        ),
        (&["join", "--if-absent", &second], "has joined", None),
    ] {
        let [full, gone] = deaf();
        succeeds_with(args, full, line);
        if let Some(undo) = undo {
            up.kvctl(undo).ok();
        }
        succeeds_with(args, gone, line);
    }
}

#[test]
fn a_read_that_cannot_be_printed_fails_unless_its_reader_is_gone() {
    let _turn = turn();
    if !Path::new("/dev/full").exists() {
        return;
    }
    let up = Up::start(1, 1, 1);
    up.kvctl(&["put", "k", "v"]).ok();
    for args in [
        &["get", "k"][..],
        &["get", "--raw", "k"],
        &["query"],
        &["query", "--json"],
        &["status"],
    ] {
        let [full, gone] = deaf();
        run_into(&up, args, full).fails(5, "cannot print the answer");
        let said = run_into(&up, args, gone);
        assert_eq!((said.code, said.err.as_str()), (Some(0), ""), "{args:?}");
    }
    for out in deaf() {
        run_into(&up, &["get", "absent"], out).fails(1, "no such key");
    }

    // Without standard error the exit code is the same.
    for args in [&["get", "absent"][..], &["cas", "k", "a", "b"]] {
        let [full, _] = deaf();
        let mut command = kvctl_of(&up);
        let status = command
            .args(args)
            .stdin(Stdio::null())
            .stderr(full)
            .status();
        assert_eq!(status.expect("it starts").code(), Some(1), "{args:?}");
    }
}
