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
}
