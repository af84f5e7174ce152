//! What the programs say without a cluster: wrong command lines, help, and where none is reached.

use crate::cluster::kvctl;
use crate::machine::{Ports, TempDir, text_of, turn};
use crate::program::{CTRLER, KV, KVCTL, Said, bare, say};
use std::time::Duration;

/// Runs a program without a cluster.
fn run(program: &str, args: &[&str]) -> Said {
    let mut command = bare(program);
    command.args(args);
    say(command, b"")
}

#[test]
fn a_wrong_command_line_exits_with_2_and_says_what_was_expected() {
    let _turn = turn();
    for (args, expected) in [
        (&["--nonsense"][..], "--nonsense"),
        (&["get"], "KEY"),
        (&["get", "--nonsense", "k"], "--nonsense"),
        (&["nonsense"], "nonsense"),
        (&["put", "k"], "VALUE"),
        (&["move", "x", "1"], "expected a whole number from 0"),
        (&["unpin", "x"], "expected a whole number from 0"),
        (&["move", "0", "0"], "expected a number from 1"),
        (&["join", "1"], "expected GID=HOST:PORT"),
        (&["join", "1=host"], "host"),
        (&["join", "1=host:99999"], "99999"),
        (&["get", "k", "--ctrlers", "nowhere"], "nowhere"),
        (&["get", "k", "--ctrlers", "a:1,a:1"], "given twice"),
        (&["get", "k", "--timeout", "0"], "--timeout"),
        (&["cas", "k", "only-one"], "expected KEY OLD NEW"),
        (&["bench", "--reads", "2"], "from 0 to 1"),
        (&["up", "--groups", "0"], "from 1 to 100"),
        (&["up", "--replicas", "x"], "from 1 to 9"),
        (&["up", "--shards", "x"], "from 1 to 16384"),
        (&["up", "--port", "70000"], "from 1 to 65535"),
        (
            &["up", "--port", "65530"],
            "the last server would need port",
        ),
    ] {
        run(KVCTL, args).fails(2, expected);
    }
    // Names that other stores have for a command lead to it, and so do misspellings.
    for (wrong, right) in [("set", "put"), ("del", "delete"), ("gett", "get")] {
        let said = run(KVCTL, &[wrong, "k"]);
        said.fails(2, &format!("'{right}'"));
        assert!(said.err.contains("similar"), "{said:?}");
    }
}

#[test]
fn a_server_with_wrong_flags_says_what_was_expected() {
    let _turn = turn();
    let good = [
        "--group=1",
        "--id=1",
        "--peers=1=127.0.0.1:1",
        "--ctrlers=127.0.0.1:2",
        "--data=/",
    ];
    let with = |flag: &str| -> Said {
        let name = flag.split_inclusive('=').next().unwrap_or(flag);
        let mut args: Vec<&str> = good.to_vec();
        args.retain(|arg| !arg.starts_with(name));
        args.push(flag);
        run(KV, &args)
    };
    for (flag, expected) in [
        ("--nonsense", "--nonsense"),
        ("--group=0", "expected a number from 1"),
        ("--id=x", "expected a number from 1"),
        ("--peers=127.0.0.1:1", "expected ID=HOST:PORT"),
        ("--peers=1=127.0.0.1", "127.0.0.1"),
        ("--peers=1=127.0.0.1:0", "127.0.0.1:0"),
        ("--peers=1=a:1,1=b:1", "peer 1 is given twice"),
        ("--peers=1=a:1,2=a:1", "a:1 is given twice"),
        ("--ctrlers=", "HOST:PORT"),
        ("--listen=here", "here"),
        ("--join=127.0.0.1:1", "cannot be used with"),
    ] {
        with(flag).fails(2, expected);
    }
    with("--id=2").fails(1, "--id 2 is not among --peers");
    let mut command = bare(KV);
    command.args(good).env("RUST_LOG", "kv=loudest");
    say(command, b"").fails(1, "RUST_LOG=\"kv=loudest\"");
}

#[test]
fn programs_describe_themselves() {
    let _turn = turn();
    for program in [KVCTL, KV, CTRLER] {
        let said = run(program, &["--version"]).ok();
        assert!(said.contains(env!("CARGO_PKG_VERSION")), "{said}");
        assert!(run(program, &["--help"]).ok().contains("Usage"));
    }
    let help = run(KV, &["--help"]).ok();
    assert!(help.contains("--ready") && help.contains("--health"));
    for command in ["put", "cas", "join", "batch", "status"] {
        let help = run(KVCTL, &[command, "--help"]).ok();
        assert!(help.contains("Example"), "{command}: {help}");
    }
    for shell in ["bash", "zsh", "fish"] {
        let script = run(KVCTL, &["completions", shell]).ok();
        assert!(script.contains("mget"), "{shell}: {script}");
    }
}

#[test]
fn every_program_and_command_has_a_manual_page() {
    let _turn = turn();
    let temp = TempDir::new();
    let dir = temp.path().join("man/man1");
    run(KVCTL, &["manuals", &dir.to_string_lossy()]).ok();
    for (page, part) in [
        ("kv", "KV_GROUP"),
        ("ctrler", "CTRLER_SHARDS"),
        ("kvctl", "Exit codes"),
        ("kvctl-put", "KV_CTRLERS"),
        ("kvctl-member-replace", "kvctl member replace"),
    ] {
        let text = text_of(&dir.join(format!("{page}.1")));
        assert!(text.contains(part), "{page}: {text}");
    }
    let file = dir.join("kv.1");
    run(KVCTL, &["manuals", &file.to_string_lossy()]).fails(1, "cannot write manual pages to");
}

#[test]
fn without_a_cluster_commands_fail_early_and_name_each_controller_once() {
    let _turn = turn();
    let ports = Ports::find();
    let addresses = [ports.base, ports.base + 1].map(|port| format!("127.0.0.1:{port}"));
    for args in [
        &["get", "k"][..],
        &["put", "k", "v"],
        &["status"],
        &["query"],
        &["move", "0", "1"],
    ] {
        let args = [args, &["--timeout=5"]].concat();
        let said = kvctl(&addresses.join(","), &args, b"");
        said.fails(3, "`kvctl up` starts one on this machine");
        for address in &addresses {
            assert_eq!(said.err.matches(address).count(), 1, "{said:?}");
        }
        // After a fifth of the timeout.
        assert!(said.took < Duration::from_secs(4), "{args:?}: {said:?}");
    }
}
