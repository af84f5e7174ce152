//! `--config` and `--log-format` of the servers.

use crate::cluster::page;
use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{CTRLER, KV, Said, Server, bare, say};
use serde_json::Value;
use std::fs;
use std::time::Duration;

/// Runs a health check with this file. Nothing listens, so its error shows the address that counts.
fn check(program: &str, file: &[u8], flags: &[&str], variables: &[(&str, &str)]) -> Said {
    let dir = TempDir::new();
    fs::write(dir.path().join("a.toml"), file).expect("a file");
    let mut command = bare(program);
    command.current_dir(dir.path());
    command.args(["--health", "--config=a.toml"]).args(flags);
    command.envs(variables.iter().copied());
    say(command, b"")
}

#[test]
fn a_flag_overrides_a_variable_and_both_the_file() {
    let _turn = turn();
    let ports = Ports::find();
    let [one, two, three] = [1, 2, 3].map(|n| format!("127.0.0.1:{}", ports.base + n));
    let text = format!("id = 1\ndata = 'd'\npeers = ['1={one}', '2={two}', '3={three}']\n");
    let file = text.as_bytes();
    check(CTRLER, file, &[], &[]).fails(1, &one);
    check(CTRLER, file, &[], &[("CTRLER_ID", "")]).fails(1, &one);
    check(CTRLER, file, &[], &[("CTRLER_ID", "2")]).fails(1, &two);
    check(CTRLER, file, &["--id=3"], &[("CTRLER_ID", "2")]).fails(1, &three);
    check(CTRLER, file, &["--join", &two], &[]).fails(1, &two);

    let units = "\u{feff}".encode_utf16().chain(text.encode_utf16());
    let utf16: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
    check(CTRLER, &utf16, &[], &[]).fails(1, &one);
}

#[test]
fn errors_of_the_file_name_line_and_key() {
    let _turn = turn();
    for (file, says) in [
        (&b"id = 0"[..], "line 1, key `id`: \"0\" is not an id"),
        (b"\xef\xbb\xbf# x\r\n\r\nid = 0\r\n", "line 3, key `id`"),
        (b"id = 1\ngrup = 1", "line 2, key `grup`: kv has no such"),
        (b"health = true", "line 1, key `health`: kv has no such"),
        (b"\nmemory = 1G", "line 2, key `memory`"),
        (b"id = 1\nid = 2", "line 2, key `id`: duplicate"),
        (b"data = ['a', 'b']", "line 1, key `data`: expected text"),
        (b"[redis]\nproxy = 'x'", "line 2, key `redis.proxy`"),
        (b"[peers]\n1 = 'a:1'\nid = 1", "line 3, key `peers.id`"),
        (b"log_format = 'xml'", "expected one of text, json"),
        (b"id = 1\njoin = 'localhost:1'", "or `id` of line 1"),
        (b"\ndata = '\xe9'", "line 2: expected UTF-8"),
        (b"id = 1", "--group"),
    ] {
        check(KV, file, &[], &[]).fails(2, says);
    }
    let mut absent = bare(KV);
    absent.env("KV_CONFIG", "absent.toml");
    say(absent, b"").fails(2, "--config absent.toml: No such file");
}

#[test]
fn a_server_runs_from_a_file_and_logs_json_to_its_last_line() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let [address, ctrler] = [0, 1].map(|n| format!("127.0.0.1:{}", ports.base + n));
    let file = dir.path().join("kv.toml");
    let text = format!(
        "\u{feff}group = 7\r\nid = 1\r\nctrlers = ['{ctrler}']\r\nlisten = '{address}'\r\n\
         log_format = 'json'\r\n[peers]\r\n1 = '{address}'\r\n"
    );
    fs::write(&file, text).expect("a file");
    let flags = vec![format!("--config={}", file.display())];
    let mut server = Server::new(dir.path(), "kv", KV, flags);
    server.start();
    until("a leader", Duration::from_secs(60), || {
        page(&address)?.replica.leader
    });
    // A second server on the same directory and port ends with an error.
    let second = say(server.command(), b"");
    server.stop();

    let levels = |log: &str| -> Vec<Value> {
        let level = |line: &str| {
            let object: Value = serde_json::from_str(line).expect(line);
            assert!(object["timestamp"].is_string(), "{line}");
            assert!(object["fields"]["message"].is_string(), "{line}");
            object["level"].clone()
        };
        log.lines().map(level).collect()
    };
    assert!(levels(&server.said()).contains(&"INFO".into()));
    assert_eq!(second.code, Some(1), "{second:?}");
    assert_eq!(levels(&second.err).last(), Some(&"ERROR".into()));
}
