//! Input to kvctl as people type it, and as their editors and shells save it.

use crate::cluster::{Up, kvctl};
use crate::machine::{Ports, TempDir, text_of, turn};
use crate::program::{KVCTL, Running, bare, say};
use std::io::Write;
use std::net::TcpStream;

#[test]
fn a_batch_is_read_however_it_was_saved() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let batch = |bytes: &[u8]| kvctl(&up.ctrlers, &["batch"], bytes);
    let values = || up.kvctl(&["mget", "{a}x", "{a}y", "{a}z"]).ok();
    let text = "\u{feff}[\"Put\", \"{a}x\", \"ä 1\"] # as JSON\n  # a comment\n\n\
                PUT {a}y #fff\n\u{feff}put {a}z 1 # it's \"one\"\nAppend {a}z 2";
    let windows = text.replace('\n', "\r\n");
    let utf16 = |unit: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(unit).collect();
    for saved in [
        text.into(),
        windows.clone().into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        batch(b"DELETE {a}x\ndelete {a}y\ndelete {a}z\n").ok();
        let said = batch(&saved);
        assert_eq!((said.code, said.err.as_str()), (Some(0), ""), "{said:?}");
        assert_eq!(values(), "{a}x\tä 1\n{a}y\t#fff\n{a}z\t12\n");
    }

    // Quotes are stored, with one warning.
    let said = batch("put {a}x \"one\"\nput {a}y 'two'\nput {a}z “3”\n".as_bytes());
    said.fails(0, "warning: line 1 and 2 more: the quotes are stored");
    said.fails(0, "JSON");
    assert_eq!(values(), "{a}x\t\"one\"\n{a}y\t'two'\n{a}z\t“3”\n");
    assert_eq!(batch(b"put {a}x {\"a\":\"b\"}\nput {a}y 5\"\n").err, "");

    for (wrong, says) in [
        (&b"put {a}x \"two words\""[..], "as JSON"),
        (b"put {a}x room #1", "as JSON"),
        (b"# one\r\nput {a}x # no value", "line 2"),
        (b"put {a}x 1\nput {a}y \xe4", "line 2: a batch is UTF-8"),
        (b"p\0u\0t\0 \0a\0 \0b\0", "line 1"),
        (b"\xff\xfep\0u", "line 1: a batch is UTF-8"),
    ] {
        batch(wrong).fails(2, says);
    }
}

#[test]
fn addresses_that_are_meant_for_something_else_get_a_hint() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let member = up.ports.base + 11;
    let said = up.kvctl(&["member", "add", "9", &format!("0.0.0.0:{member}")]);
    said.fails(1, "is an address to listen on");
    for port in [member + 1000, member + 2000] {
        let redis = format!(":{port}");
        let hint = "a port for clients of Redis";
        kvctl(&format!("{redis},"), &["get", "k"], b"").fails(3, hint);
        up.kvctl(&["member", "add", "1", &redis]).fails(1, hint);
    }
}

#[test]
fn up_passes_the_flags_of_servers_on() {
    let _turn = turn();
    let (ports, dir) = (Ports::find(), TempDir::new());
    let up = |flags: &[&str]| {
        let mut command = bare(KVCTL);
        command.args(["up", "--groups=1", "--replicas=1", "--ctrlers=1", "--data"]);
        command.arg(dir.path().join("data")).args(flags);
        command.arg(format!("--port={}", ports.base));
        command
    };
    for (wrong, says) in [("--memory=1M", "128"), ("--idle-timeout=soon", "30s")] {
        say(up(&[wrong]), b"").fails(2, says);
    }
    let flags = [
        "--memory=256M",
        "--max-clients=77",
        "--idle-timeout=1h30m",
        "--redis-timeout=2S",
    ];
    let mut running = Running::start(up(&flags));
    running.prints("\nready\n");
    let address = ("127.0.0.1", ports.base + 2011);
    let mut redis = TcpStream::connect(address).expect("its port for Redis");
    redis.write_all(b"INFO clients\r\nQUIT\r\n").expect("sent");
    let info = std::io::read_to_string(redis).expect("answered");
    assert!(info.contains("maxclients:77\r\n"), "{info}");
}

/// Runs the manual's loop with a `docker` that notes its arguments and fails for one of them.
#[test]
fn the_upgrade_of_the_manual_stops_at_a_failure() {
    let _turn = turn();
    let blocks = include_str!("../../docs/upgrades.md").split("```");
    let mut scripts = blocks.filter_map(|block| block.strip_prefix("sh\n"));
    let script = scripts.find(|script| script.contains("--no-deps"));
    let script = script.expect("the manual has the loop");
    for failing in ["build", "kv1-1"] {
        let dir = TempDir::new();
        let docker =
            format!("docker() {{ echo \"$*\" >> calls; case \"$*\" in *{failing}) false; esac; }}");
        let mut shell = bare("sh");
        shell.current_dir(dir.path());
        let said = say(shell, format!("{docker}\n{script}").as_bytes());
        assert_eq!(said.code, Some(1), "{said:?}");
        let calls = text_of(&dir.path().join("calls"));
        assert!(calls.ends_with(&format!("{failing}\n")), "{calls}");
    }
}
