//! Archives in real directories. `.ci/archive-test` has the faults, and the buckets.

use crate::cluster::Up;
use crate::golden::{PATIENCE, untar};
use crate::http::{Scrape, port};
use crate::machine::{TempDir, turn, until};
use crate::program::{KVCTL, Running, Said, bare, say};
use crate::redis::{Redis, proxy};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The times of the cuts in `golden/archive-1.tar.gz`.
const CUTS: [&str; 3] = [
    "2027-01-04T13:18:15.814Z",
    "2027-01-04T13:18:18.847Z",
    "2027-01-04T13:18:21.862Z",
];
const AGE: &str = "holdfast_archive_timestamp_seconds";

/// `kvctl archive`, for the archive and the key in `dir`.
fn command(dir: &Path, ctrlers: &str, args: &[&str]) -> Command {
    let mut command = bare(KVCTL);
    command.current_dir(dir).env("KV_CTRLERS", ctrlers);
    command.envs([
        ("KV_ARCHIVE", "archive"),
        ("KV_ARCHIVE_KEY_FILE", "key"),
        ("KV_TIMEOUT", "60"),
    ]);
    command.arg("archive").args(args);
    command
}

fn run(dir: &Path, ctrlers: &str, args: &[&str]) -> Said {
    say(command(dir, ctrlers, args), b"")
}

#[test]
fn each_cut_of_an_archive_of_format_1_is_restored_whole() {
    let _turn = turn();
    let dir = untar("archive-1");
    let questions = [
        "dbsize",
        "mget stays changes goes later",
        "getrange long 39999 -1",
        "llen list",
        "lindex list 0",
        "type was-a-hash",
        "exists lasts",
    ];
    let answers = [
        ["6", "[1 1 1 nil]", "\0end", "5000", "1", "hash", "0"],
        ["6", "[1 2 nil nil]", "\0ending", "1000", "4001", "set", "1"],
        ["1", "[nil nil nil 1]", "", "0", "nil", "none", "0"],
    ];
    for (at, answers) in CUTS.into_iter().zip(answers) {
        let up = Up::start(1, 1, 1);
        run(dir.path(), &up.ctrlers, &["restore", "--at", at]).ok();
        let mut redis = Redis::connect(proxy(&up, 1, 1));
        assert_eq!(redis.pipeline(&questions), answers, "{at}");
        until("the server has heard of the user", PATIENCE, || {
            (redis.ask("auth reader secret") == "OK").then_some(())
        });
    }
}

#[test]
fn what_cannot_be_restored_is_named_and_nothing_is_written() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let refused = |at: &str, spoil: &dyn Fn(&Path), why: &str| {
        let dir = untar("archive-1");
        spoil(dir.path());
        run(dir.path(), &up.ctrlers, &["restore", "--at", at]).fails(1, why);
        run(
            dir.path(),
            &up.ctrlers,
            &["extract", "archive", "out", "--at", at],
        )
        .fails(1, why);
        assert!(!dir.path().join("out").exists(), "{why}");
        assert_eq!(Redis::connect(proxy(&up, 1, 1)).ask("dbsize"), "0");
    };
    let data = "data/000000000002-fda170d4f2a528169d27cce14d52b383-0";
    let (first, second) = ("cuts/000000000001", "cuts/000000000002");
    let object = |dir: &Path, name: &str| dir.join("archive").join(name);
    let flip = |dir: &Path| {
        let mut bytes = fs::read(object(dir, data)).expect("an object");
        bytes[100] ^= 1;
        fs::write(object(dir, data), bytes).expect("written");
    };
    let remove = |dir: &Path| fs::remove_file(object(dir, data)).expect("removed");
    let swap = |dir: &Path| fs::rename(object(dir, first), object(dir, second)).expect("renamed");
    let rekey = |dir: &Path| fs::write(dir.join("key"), "0".repeat(64)).expect("written");
    refused(CUTS[1], &flip, data);
    refused(CUTS[1], &remove, data);
    refused("latest", &swap, second);
    refused("latest", &rekey, "key");
    refused("2027-01-04T13:18:15Z", &|_| {}, CUTS[0]);
    refused("2027-01-04T14:00:00Z", &|_| {}, CUTS[2]);
}

#[test]
fn up_archives_and_shows_it_until_another_archiver_takes_over_and_is_stopped() {
    let _turn = turn();
    let dir = TempDir::new();
    let flag = format!("--archive={}", dir.path().join("archive").display());
    let mut up = Up::start_with(2, 1, 1, &[&flag]);
    up.kill_all();
    up.unset("--archive");
    up.again();
    let newest = || up.status()["archive"]["newest_ms"].as_u64();
    let first = until("a cut can be restored", PATIENCE, newest);
    assert!(up.kvctl(&["status"]).ok().contains("\narchived until 20"));
    let metric = || Scrape::of(port(&up, "kv-1-1")).find(AGE, "");
    until("the metric has its time", PATIENCE, || {
        metric().filter(|seconds| *seconds >= (first / 1000) as f64)
    });

    fs::copy(up.data().join("archive.key"), dir.path().join("key")).expect("`up` made a key");
    let mut second = Running::start(command(dir.path(), &up.ctrlers, &["run", "--every=200ms"]));
    second.says("archiving: cut");
    until("the age falls", PATIENCE, || {
        newest().filter(|n| *n > first)
    });
    run(dir.path(), &up.ctrlers, &["stop"]).ok();
    assert_eq!(second.ends().code, Some(1));
    assert!(up.status()["archive"].is_null());
    assert_eq!(metric(), None);
    let verified = run(dir.path(), &up.ctrlers, &["verify"]).ok();
    assert!(verified.contains("intact"), "{verified}");
    until("`up` has given way", PATIENCE, || {
        up.data().join("archive.superseded").exists().then_some(())
    });
    up.kill_all();
    up.again();
    assert!(up.said().contains("`up` archives nothing"), "{}", up.said());
}

/// Archives until a cut is stored.
fn archive_once(dir: &Path, up: &Up) {
    fs::write(dir.join("key"), "0".repeat(64)).expect("written");
    let mut archiver = Running::start(command(dir, &up.ctrlers, &["run", "--every=200ms"]));
    archiver.says("archiving: cut");
    let newest = || up.status()["archive"]["newest_ms"].as_u64();
    until("the cluster knows of the cut", PATIENCE, newest);
    archiver.signal("TERM");
    assert_eq!(archiver.ends().code, Some(0));
}

#[test]
fn a_restore_into_a_running_cluster_changes_only_what_was_asked_for() {
    let _turn = turn();
    let (dir, up) = (TempDir::new(), Up::start(1, 1, 1));
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    let load = |name: &str, value: u32| {
        let source = format!(
            "#!lua name={name}\nredis.register_function('{name}', function() return {value} end)"
        );
        let command = format!("function load replace {source:?}").replace("\\'", "'");
        assert_eq!(Redis::connect(proxy(&up, 1, 1)).ask(&command), name);
    };
    load("price", 1);
    load("gone", 1);
    redis.pipeline(&[
        "ft.create books schema a tag",
        "mset a 1 ab 1 b 1",
        "copy a a db 3",
    ]);
    archive_once(dir.path(), &up);
    load("price", 2);
    load("tax", 3);
    redis.pipeline(&[
        "function delete gone",
        "flushall",
        "mset a 2 ab 2",
        "ft.create orders schema a tag",
    ]);

    let restore = |flags: &[&str]| {
        run(
            dir.path(),
            &up.ctrlers,
            &[&["restore", "--at=latest"], flags].concat(),
        )
    };
    let mut state = || {
        redis
            .pipeline(&["mget a ab b", "select 3", "get a", "select 0"])
            .join(" ")
    };
    restore(&[]).fails(1, "expected an empty one");
    let plan = restore(&["--prefix=", "--dry-run"]).ok();
    for line in [
        "overwrite db0 ab\n",
        "create    db3 a\n",
        "library gone: would be added",
    ] {
        assert!(plan.contains(line), "{plan}");
    }
    assert_eq!(state(), "[2 2 nil] OK nil OK");
    restore(&["--key=a", "--db=3"]).ok();
    assert_eq!(state(), "[2 2 nil] OK 1 OK");
    restore(&["--key=a", "--key=typo"]).fails(1, "such as typo");
    assert_eq!(state(), "[2 2 nil] OK 1 OK");
    restore(&["--key=a"]).ok();
    assert_eq!(state(), "[1 2 nil] OK 1 OK");
    let said = restore(&["--prefix="]).ok();
    assert_eq!(state(), "[1 1 1] OK 1 OK");
    for line in [
        "library gone: added",
        "library price: kept",
        "index books: added",
    ] {
        assert!(said.contains(line), "{said}");
    }
    let code = redis.pipeline(&["fcall price 0", "fcall tax 0", "fcall gone 0", "ft._list"]);
    assert_eq!(code, ["2", "3", "1", "[books orders]"]);
}

#[test]
fn a_restore_that_is_ended_leaves_no_copy_beyond_the_next_command() {
    let _turn = turn();
    let (dir, up, scratch) = (untar("archive-1"), Up::start(1, 1, 1), TempDir::new());
    let in_scratch = |args: &[&str]| {
        let mut command = command(dir.path(), &up.ctrlers, args);
        command.env("TMPDIR", scratch.path());
        command
    };
    let left = || fs::read_dir(scratch.path()).expect("a directory").count();
    // Under `nohup` a child would ignore SIGHUP too. It inherits no handler.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build();
    let handle = async { tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup()) };
    let _handler = (runtime.expect("a runtime").block_on(handle)).expect("a handler");
    for (name, stays) in [("TERM", 0), ("HUP", 0), ("KILL", 1)] {
        let slowly = ["restore", "--at", CUTS[0], "--prefix=", "--rate=100"];
        let mut restore = Running::start(in_scratch(&slowly));
        restore.says("restoring the cut");
        restore.signal(name);
        assert!(restore.ends().code != Some(0) && left() == stays, "{name}");
    }
    say(in_scratch(&["list"]), b"").ok();
    assert_eq!(left(), 0);
}

#[test]
fn a_clone_of_a_cluster_does_not_write_into_the_archive() {
    let _turn = turn();
    let (dir, mut up) = (TempDir::new(), Up::start(1, 1, 1));
    let (data, clone) = (up.data(), dir.path().join("clone"));
    up.kill_all();
    let copied = Command::new("cp").arg("-a").args([&data, &clone]).status();
    assert!(copied.expect("cp runs").success());
    up.again();
    archive_once(dir.path(), &up);
    up.kill_all();
    fs::remove_dir_all(&data).expect("removed");
    fs::rename(&clone, &data).expect("renamed");
    up.again();
    let cuts = || {
        fs::read_dir(dir.path().join("archive/cuts"))
            .expect("cuts")
            .count()
    };
    let before = cuts();
    run(dir.path(), &up.ctrlers, &["run"]).fails(1, "which this cluster has not made");
    assert_eq!(cuts(), before);
}

#[test]
fn an_empty_cluster_gets_the_settings_of_the_archived_one() {
    let _turn = turn();
    let (dir, old, new) = (TempDir::new(), Up::start(1, 1, 1), Up::start(1, 1, 1));
    old.kvctl(&["autopilot", "dry", "--replace-after=17m"]).ok();
    Redis::connect(proxy(&old, 1, 1)).ask("config set notify-keyspace-events xE");
    archive_once(dir.path(), &old);
    run(dir.path(), &new.ctrlers, &["restore", "--at=latest"]).ok();
    let events = Redis::connect(proxy(&new, 1, 1)).ask("config get notify-keyspace-events");
    assert_eq!(events, "[notify-keyspace-events xE]");
    let headline = |up: &Up| {
        up.kvctl(&["autopilot", "status"])
            .ok()
            .lines()
            .next()
            .map(str::to_owned)
    };
    assert!(headline(&new).is_some_and(|line| line.contains("17") && Some(line) == headline(&old)));
}

#[test]
fn an_archiver_follows_a_renewed_password_file_and_ends_for_a_restart_without_one() {
    let _turn = turn();
    let (dir, up) = (TempDir::new(), Up::start(1, 1, 1));
    let dir = dir.path();
    crate::users::add_users(&up);
    let as_root = |args: &[&str], stdin| crate::users::as_user(&up, "root", args, stdin).ok();
    as_root(&["user", "add", "archiver", "--grant=admin"], "first-word");
    fs::write(dir.join("key"), "0".repeat(64)).expect("written");
    fs::write(dir.join("password"), "first-word\n").expect("written");
    let archiver = |timeout: &str| {
        let login = ["--user=archiver", "--password-file=password"];
        let mut command = command(dir, &up.ctrlers, &["run", "--every=200ms", timeout]);
        command.args(login);
        command
    };
    let mut running = Running::start(archiver("--timeout=1s"));
    running.says("archiving: cut");
    as_root(&["user", "passwd", "archiver"], "second-word");
    running.says("no cut is stored");
    let cuts = || {
        fs::read_dir(dir.join("archive/cuts"))
            .expect("cuts")
            .count()
    };
    let before = cuts();
    fs::write(dir.join("password"), "second-word\n").expect("written");
    until("further cuts", PATIENCE, || {
        (cuts() > before + 5).then_some(())
    });

    as_root(&["user", "passwd", "archiver"], "third-word");
    running.says("credentials anew");
    running.ends().fails(3, "access denied");
    say(archiver("--timeout=10s"), b"").fails(3, "access denied");
}
