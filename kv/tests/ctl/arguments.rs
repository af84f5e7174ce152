//! The command line of `kvctl`: what is accepted, and what an error says was expected.

use clap::{CommandFactory, FromArgMatches, Parser};
use kv_ctl::args::{Command, Common, DEFAULT_CTRLERS, GroupSpec, MemberCommand};
use kv_ctl::data::read_stdin;

#[derive(Parser)]
#[command(name = "kvctl")]
struct Cli {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

fn parse(args: &[&str]) -> Result<Cli, String> {
    // The environment of the test must not matter.
    let command = Cli::command().mut_args(|arg| arg.env(None::<&str>));
    let matches = command
        .try_get_matches_from([&["kvctl"], args].concat())
        .map_err(|error| error.to_string())?;
    Cli::from_arg_matches(&matches).map_err(|error| error.to_string())
}

#[test]
fn a_time_is_seconds_or_has_a_unit() {
    let timeout = |text: &str| {
        let cli = parse(&["get", "k", "--timeout", text]).expect("well-formed");
        cli.command.common(&cli.common).deadline().as_millis()
    };
    for (text, ms) in [
        ("10", 10_000),
        ("0.5", 500),
        ("1s", 1_000),
        ("1.5s", 1_500),
        ("500ms", 500),
        ("2m", 120_000),
        ("24h", 86_400_000),
        ("1h30m", 5_400_000),
        ("30S", 30_000),
    ] {
        assert_eq!(timeout(text), ms, "{text}");
    }
}

#[test]
fn a_key_may_live_for_years() {
    for (text, ms) in [
        ("30", 30_000),
        ("1ms", 1),
        ("12h", 43_200_000),
        ("7d", 604_800_000),
        ("36500d", 3_153_600_000_000),
    ] {
        let Ok(Command::Expire(with)) = parse(&["expire", "k", text]).map(|cli| cli.command) else {
            panic!("{text} was refused");
        };
        assert_eq!(with.own.time.as_millis(), ms, "{text}");
    }
}

#[test]
fn a_counter_goes_by_one_unless_told_otherwise() {
    for (args, by) in [
        (&["incr", "k"][..], 1),
        (&["incr", "k", "5"], 5),
        (&["incr", "k", "-5"], -5),
    ] {
        let Ok(Command::Incr(with)) = parse(args).map(|cli| cli.command) else {
            panic!("{args:?} was refused");
        };
        assert_eq!(with.own.by, by);
    }
}

#[test]
fn every_argument_is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn common_flags_are_accepted_before_and_after_the_command() {
    let ctrlers = |args: &[&str]| {
        let cli = parse(args).expect("well-formed");
        cli.command.common(&cli.common).ctrlers.0.join(",")
    };
    assert_eq!(ctrlers(&["get", "k"]), DEFAULT_CTRLERS);
    assert_eq!(ctrlers(&["--ctrlers", "a:1,b:2", "get", "k"]), "a:1,b:2");
    assert_eq!(ctrlers(&["get", "k", "--ctrlers", "c:3"]), "c:3");
}

#[test]
fn json_is_accepted_before_and_after_the_command() {
    let json = |args: &[&str]| match parse(args).expect("well-formed").command {
        Command::Get(with) => with.own.json.json,
        Command::Put(with) => with.own.pair.json.json,
        Command::Scan(with) => with.own.json,
        Command::Member(MemberCommand::List(with)) => with.own.json.json,
        other => panic!("{other:?}"),
    };
    for args in [
        &["--json", "get", "k"][..],
        &["get", "k", "--json"],
        &["--json", "get", "--json", "k"],
        &["--json", "--timeout", "3", "put", "k", "v"],
        &["--json", "scan"],
        &["--json", "member", "list", "1"],
        &["member", "--json", "list", "1"],
    ] {
        assert!(json(args), "{args:?}");
    }
    assert!(!json(&["put", "k", "--", "--json"]));
}

#[test]
fn sizes_seconds_and_addresses_are_read_as_people_type_them() {
    let command = |args: &[&str]| parse(args).expect("well-formed").command;
    let Command::Bench(with) = command(&["bench", "--value", "16K", "--secs", "1m30S"]) else {
        panic!("another command");
    };
    assert_eq!((with.own.value, with.own.secs), (16_384, 90));
    let Command::Leave(with) = command(&["leave", "1", "--wait", "1h30m"]) else {
        panic!("another command");
    };
    assert_eq!(with.own.wait, Some(5400));
    let Command::Member(MemberCommand::Add(with)) = command(&["member", "add", "1", ":7014"])
    else {
        panic!("another command");
    };
    assert_eq!(with.own.address, "127.0.0.1:7014");

    let cli = parse(&["--ctrlers", ":7000, b:2,", "get", "k"]).expect("well-formed");
    assert_eq!(cli.common.ctrlers.0, ["127.0.0.1:7000", "b:2"]);
    let spec: GroupSpec = "3=:1,[::1]:2,".parse().expect("well-formed");
    assert_eq!(spec.servers, ["127.0.0.1:1", "[::1]:2"]);
}

#[test]
fn bad_arguments_are_refused_with_what_was_expected() {
    for (args, says) in [
        (&["get"][..], "<KEY>"),
        (&["get", "k", "--nonsense"], "--nonsense"),
        (&["--ctrlers", "nonsense", "get", "k"], "HOST:PORT"),
        (&["--timeout", "0", "get", "k"], "from 1ms to 86400"),
        (&["--timeout", "x", "get", "k"], "from 1ms to 86400"),
        (&["get", "k", "--timeout", "1.5d"], "such as 500ms"),
        (&["get", "k", "--timeout", "25h"], "from 1ms to 86400"),
        (&["get", "k", "--timeout=-1"], "from 1ms to 86400"),
        (&["get", "k", "--timeout", "nan"], "from 1ms to 86400"),
        (&["mget"], "<KEY>"),
        (&["put", "k", "v", "--ttl", "0"], "from 1ms to 36500d"),
        (&["put", "k", "v", "--ttl", "soon"], "such as 500ms, 30s"),
        (&["expire", "k"], "<TIME>"),
        (&["expire", "k", "36501d"], "from 1ms to 36500d"),
        (
            &["incr", "k", "1.5"],
            "a whole number from -9223372036854775808",
        ),
        (&["scan", "--limit", "0"], "a whole number from 1"),
        (&["join", "nonsense"], "GID=HOST:PORT"),
        (&["join", "0=a:1"], "a number from 1"),
        (&["join", "1=a:99999"], "HOST:PORT"),
        (&["leave"], "<GID>"),
        (&["leave", "x"], "a number from 1"),
        (&["leave", "1", "--wait", "0"], "from 1 to 31536000"),
        (&["move", "-1", "1"], "-1"),
        (&["move", "x", "1"], "from 0 to 16383"),
        (&["move", "16384", "1"], "from 0 to 16383"),
        (&["query", "-2"], "-2"),
        (&["query", "abc"], "a whole number from 0"),
        (&["bench", "--reads", "1.5"], "from 0 to 1"),
        (&["bench", "--clients", "0"], "from 1 to 65536"),
        (&["bench", "--depth", "deep"], "from 1 to 1024"),
        (&["bench", "--keys", ""], "a whole number from 1"),
        (&["bench", "--secs", "x"], "from 1 to 86400"),
        (&["bench", "--connections", "x"], "from 1 to 256"),
        (&["bench", "--value", "99999999"], "8388608"),
        (&["frobnicate"], "frobnicate"),
    ] {
        let refused = parse(args)
            .err()
            .unwrap_or_else(|| panic!("{args:?} was accepted"));
        assert!(refused.contains(says), "{args:?}: {refused}");
    }
    // The ends of the ranges are accepted.
    for args in [
        &["move", "0", "1"][..],
        &["move", "16383", "1"],
        &["query", "18446744073709551615"],
        &["get", "k", "--timeout", "86400"],
        &["get", "k", "--version"],
        &["keys", "user:"],
    ] {
        assert!(parse(args).is_ok(), "{args:?}");
    }
}

#[test]
fn values_may_look_like_flags_but_not_like_a_request_for_help() {
    let values = |args: &[&str]| {
        let mut command = parse(args).expect("well-formed").command;
        let values = command.values();
        values.into_iter().map(|v| v.clone()).collect::<Vec<_>>()
    };
    assert_eq!(values(&["put", "k", "-1"]), ["-1"]);
    assert_eq!(values(&["cas", "k", "-1", "--2"]), ["-1", "--2"]);
    assert_eq!(values(&["cas", "--absent", "k", "-x"]), ["-x"]);
    assert_eq!(values(&["put", "k", "--", "--help"]), ["--help"]);
    // Clap prints the help for all of these and calls that a success.
    for (args, for_value) in [
        (&["kvctl", "put", "k", "--help"][..], true),
        (&["kvctl", "put", "k", "-h"], true),
        (&["kvctl", "--timeout", "3", "cas", "k", "a", "-h"], true),
        (&["kvctl", "put", "--help"], false),
        (&["kvctl", "append", "-h"], false),
        (&["kvctl", "--help"], false),
        (&["kvctl", "get", "k", "--help"], false),
    ] {
        assert_eq!(Command::is_help_for_value(args), for_value, "{args:?}");
    }
}

#[test]
fn a_group_is_a_number_and_addresses() {
    let spec: GroupSpec = "3=a:1,b:2,[::1]:3".parse().expect("well-formed");
    assert_eq!((spec.group, spec.servers.len()), (3, 3));
    assert!(
        "3=a:1,a:1".parse::<GroupSpec>().is_err(),
        "an address given twice"
    );
}

#[test]
fn a_dash_reads_standard_input_once() {
    let mut put = parse(&["put", "k", "-"]).expect("well-formed").command;
    read_stdin(&mut put.values(), &mut &b"a\x00\xffb"[..]).expect("readable");
    assert_eq!(put.values()[0].as_encoded_bytes(), b"a\x00\xffb");

    // It can be read only once.
    let mut cas = parse(&["cas", "k", "-", "-"]).expect("well-formed").command;
    let refused = read_stdin(&mut cas.values(), &mut &b""[..]).expect_err("two of them");
    assert_eq!(refused.code, 2);

    // Other values are left alone, and nothing is read.
    let mut put = parse(&["put", "k", "--v"]).expect("well-formed").command;
    read_stdin(&mut put.values(), &mut &b"x"[..]).expect("nothing to read");
    assert_eq!(*put.values()[0], "--v");
}
