//! Backups of real clusters, and restores into others.

use crate::cluster::Up;
use crate::machine::{TempDir, signal, text_of, turn, until};
use crate::program::{KVCTL, Running, bare};
use crate::redis::{Redis, proxy};
use futures_util::future::join_all;
use kv_admin::backup::{Progress, RestoreOptions};
use kv_client::Client;
use kv_client::api::{Op, Request, Response};
use kv_redis::Reply;
use raft::session::{Refusal, Seq};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, thread};
use world::disk::Disk;
use world::testing::block_on_test;

const LONG: Duration = Duration::from_secs(60);

/// Runs `body` with a client of the cluster.
fn with_client<T: 'static>(ctrlers: &str, body: impl AsyncFnOnce(Client) -> T + 'static) -> T {
    let builder = Client::builder(ctrlers.split(',')).timeout(LONG);
    block_on_test(async move { body(builder.build().expect("a client")).await })
}

/// `kvctl` with these arguments and a directory, patient enough for a busy machine.
fn command(up: &Up, args: &str, dir: &Path) -> Command {
    let mut command = bare(KVCTL);
    command
        .env("KV_CTRLERS", &up.ctrlers)
        .env("KV_TIMEOUT", "60");
    command.args(args.split(' ')).arg(dir);
    if args.starts_with("backup") && !args.contains("verify") {
        command.arg("--max-hold=2s");
    }
    command
}

fn run(up: &Up, args: &str, dir: &Path) -> crate::program::Said {
    crate::program::say(command(up, args, dir), b"")
}

fn json(up: &Up, args: &str, dir: &Path) -> Value {
    serde_json::from_str(&run(up, &format!("{args} --json"), dir).ok()).expect("JSON")
}

/// Bytes that do not compress.
fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut rng = world::rng::Rng::new(seed);
    let words = std::iter::repeat_with(|| rng.next_u64().to_le_bytes());
    words.flatten().take(len).collect()
}

/// Sets the keys `n:0`, `n:1`, … to [`noise`].
fn fill(up: &Up, keys: std::ops::Range<u64>, len: usize) {
    with_client(&up.ctrlers, async move |client| {
        let value = noise(1, len);
        for some in keys.collect::<Vec<_>>().chunks(8) {
            let put = async |n: &u64| client.put(format!("n:{n}").as_bytes(), &value).await;
            let written = join_all(some.iter().map(put)).await;
            written.into_iter().for_each(|put| put.expect("a write"));
        }
    });
}

fn keys(up: &Up, prefix: &str) -> BTreeSet<String> {
    let keys = up.kvctl(&["scan", prefix, "--timeout=60"]).ok();
    keys.lines().map(String::from).collect()
}

/// Waits until a backup has written some keys.
fn is_copying(dir: &Path) {
    until("the backup copies", LONG, || {
        let files = fs::read_dir(dir).ok()?.flatten();
        let mut sizes = files.filter_map(|file| Some(file.metadata().ok()?.len()));
        sizes.any(|size| size > 10_000).then_some(())
    });
}

/// When each write of each writer was begun and acknowledged. A writer sets one new key after the
/// other, and so passes through all shards.
fn write_until(
    up: &Up,
    stop: &'static AtomicBool,
    done: &'static AtomicU64,
) -> Vec<Vec<(Instant, Instant)>> {
    // With optimisations they reach well over 10 000 writes per second.
    let writers = if cfg!(debug_assertions) { 16 } else { 512 };
    with_client(&up.ctrlers, async move |client| {
        let write = async |writer: u32| {
            let mut times = Vec::new();
            while !stop.load(Relaxed) {
                let (key, begun) = (format!("w:{writer}:{}", times.len()), Instant::now());
                client.put(key.as_bytes(), b"v").await.expect("no error");
                times.push((begun, Instant::now()));
                done.fetch_add(1, Relaxed);
            }
            times
        };
        join_all((0..writers).map(write)).await
    })
}

/// Sets a flag when it is dropped, so that threads end also after a failure.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn a_backup_among_writes_moves_and_deaths_restores_as_one_moment() {
    let _turn = turn();
    let (old, dir) = (Up::start(2, 3, 1), TempDir::new());
    let backup = dir.path().join("backup");
    fill(&old, 0..40, 20_000);
    let idle = json(&old, "backup", &dir.path().join("idle"));
    static STOP: AtomicBool = AtomicBool::new(false);
    static DONE: AtomicU64 = AtomicU64::new(0);
    let (stop, done) = (&STOP, &DONE);
    let (times, taken) = thread::scope(|scope| {
        let stopping = Stop(stop);
        let writers = scope.spawn(|| write_until(&old, stop, done));
        scope.spawn(|| {
            for group in ["2", "1"]
                .iter()
                .cycle()
                .take_while(|_| !stop.load(Relaxed))
            {
                old.kvctl(&["move", "0", group, "--timeout=60"]).ok();
                thread::sleep(Duration::from_millis(200));
            }
        });
        let since = Instant::now();
        until("two seconds of writes", LONG, || {
            (done.load(Relaxed) > 100 && since.elapsed().as_secs() >= 2).then_some(())
        });
        let rate = done.load(Relaxed) as f64 / since.elapsed().as_secs_f64();
        println!("{rate:.0} writes/s before the backup");
        let victims = [old.leader(1), old.follower(2)].map(|name| old.pids()[&name]);
        let running = Running::start(command(&old, "backup --json --rate=400K", &backup));
        is_copying(&backup);
        signal("KILL", &victims);
        until("the backup ends", LONG, || {
            backup.join("manifest.json").exists().then_some(())
        });
        let taken: Value = serde_json::from_str(&running.ends().ok()).expect("JSON");
        drop(stopping);
        (writers.join().expect("all were acknowledged"), taken)
    });
    println!(
        "hold: {} ms idle, {} ms under load",
        idle["hold_ms"], taken["hold_ms"]
    );
    drop(old);

    let new = Up::start_with(3, 1, 1, &["--shards=7"]);
    assert_eq!(json(&new, "restore", &backup)["restored"], taken["keys"]);
    assert_eq!(keys(&new, "n:").len(), 40);
    let mut found = keys(&new, "w:");
    assert!(found.len() > 100);
    // The moment is after all writes that it has were begun, and before the others were done.
    let (mut after, mut before) = (Vec::new(), Vec::new());
    for (writer, times) in times.iter().enumerate() {
        let has = (0..).take_while(|n| found.remove(&format!("w:{writer}:{n}")));
        let (had, lacked) = times.split_at(has.count());
        after.extend(had.last().map(|(begun, _)| *begun));
        before.extend(lacked.first().map(|(_, acknowledged)| *acknowledged));
    }
    assert_eq!(found, BTreeSet::new(), "writes behind a missing one");
    assert!(after.iter().max() <= before.iter().min());
}

#[test]
fn pipelines_of_both_ports_keep_their_order_through_holds() {
    let _turn = turn();
    let (up, dir) = (Up::start(1, 1, 1), TempDir::new());
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stopping = Stop(&stop);
        for port in [proxy(&up, 1, 1), proxy(&up, 1, 1) - 1000] {
            let stop = &stop;
            scope.spawn(move || {
                let (mut redis, incr) = (Redis::connect(port), format!("incr {port}"));
                let mut counts = 1..;
                while !stop.load(Relaxed) {
                    for reply in redis.pipeline(&[incr.as_str(); 300]) {
                        assert_eq!(reply.parse().ok(), counts.next(), "{reply}");
                    }
                }
            });
        }
        for n in 0..5 {
            run(&up, "backup", &dir.path().join(n.to_string())).ok();
        }
    });
}

/// Sends a request to the only server, as a client does that names no cluster.
fn ask(up: &Up, request: Request) -> Response {
    let server = format!("127.0.0.1:{}", up.ports.base + 11);
    let asked = async move { kv_admin::ask(&server, &request, None, LONG).await };
    block_on_test(asked).expect("an answer")
}

fn version(up: &Up, key: &'static str) -> i64 {
    let request = Request::Read {
        shard: 0,
        reads: vec![kv_redis::Read::Versions(vec![key.into()])],
        limit: 1000,
    };
    match ask(up, request) {
        Response::Replies(replies) => match &replies[..] {
            [Reply::Array(versions)] => match versions[..] {
                [Reply::Integer(version)] => version,
                _ => panic!("{versions:?}"),
            },
            _ => panic!("{replies:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_restored_cluster_has_deadlines_pins_and_higher_versions_and_no_old_session() {
    let _turn = turn();
    let start = || Up::start_with(1, 1, 1, &["--shards=1"]);
    let (old, new, dir) = (start(), start(), TempDir::new());
    let mut redis = Redis::connect(proxy(&old, 1, 1));
    let sets = ["set k 1", "set hour v ex 3600", "set day v exat 4000000000"];
    assert_eq!(redis.pipeline(&sets), ["OK"; 3]);
    let long = noise(2, kv_client::api::MAX_VALUE);
    crate::cluster::kvctl(&old.ctrlers, &["put", "long", "-", "--timeout=60"], &long).ok();
    old.kvctl(&["move", "0", "1"]).ok();
    let Response::Session(session) = ask(&old, Request::Open { shard: 0 }) else {
        panic!("no session");
    };
    run(&old, "backup", dir.path()).ok();
    assert_eq!(redis.pipeline(&["incr k"; 50]).len(), 50);

    // The new cluster has given the same id to another client.
    (0..session).for_each(|_| drop(ask(&new, Request::Open { shard: 0 })));
    run(&new, "restore", dir.path()).ok();
    let (key, value) = ("k".into(), "late".into());
    let late = Request::Write {
        shard: 0,
        seq: Seq {
            session,
            seq: 1,
            acked: 0,
        },
        ops: vec![Op::Put { key, value }],
    };
    assert_eq!(ask(&new, late), Response::Refused(Refusal::SessionExpired));
    assert!(version(&new, "k") > version(&old, "k"));
    let found =
        Redis::connect(proxy(&new, 1, 1)).pipeline(&["get k", "expiretime day", "ttl hour"]);
    assert_eq!(found[..2], ["1", "4000000000"]);
    assert!(
        (3000..=3600).contains(&found[2].parse().unwrap()),
        "{found:?}"
    );
    assert!(new.kvctl(&["get", "--raw", "long"]).out == long);
    assert_eq!(new.status()["config"]["pins"], serde_json::json!([0]));

    // Some keys come back into the cluster that is in use.
    run(&old, "restore", dir.path()).fails(1, "expected an empty one");
    assert_eq!(
        redis.pipeline(&["del hour day", "set hours v"]),
        ["2", "OK"]
    );
    let restored = json(&old, "restore --prefix=ho", dir.path());
    assert_eq!(restored["restored"], 1);
    let found = redis.pipeline(&["get hour", "get hours", "get day", "get k"]);
    assert_eq!(found, ["v", "v", "nil", "51"]);
    let restored = json(&old, "restore --prefix= --keep-existing", dir.path());
    assert_eq!(
        (&restored["restored"], &restored["kept"]),
        (&1.into(), &3.into())
    );
    run(&old, "restore --prefix=k", dir.path()).ok();
    assert_eq!(redis.pipeline(&["get day", "get k"]), ["v", "1"]);
}

#[test]
fn an_interrupted_backup_and_an_interrupted_restore_are_completed() {
    let _turn = turn();
    let (old, new, dir) = (Up::start(1, 1, 1), Up::start(1, 1, 1), TempDir::new());
    let history = |up: &Up| {
        let asked = async |client: Client| kv_admin::backup::history(client.ctrlers(), LONG).await;
        with_client(&up.ctrlers, asked).expect("a group answers")
    };
    fill(&old, 0..60, 20_000);
    let backup = dir.path().join("backup");
    let slow = Running::start(command(&old, "backup --rate=1K", &backup));
    is_copying(&backup);
    run(&old, "backup", &backup).fails(1, "is being written by another backup");
    drop(slow);
    old.kvctl(&["put", "n:later", "v"]).ok();
    run(&old, "backup verify", &backup).fails(1, "is not finished");
    run(&new, "backup", &backup).fails(1, "of another cluster");
    assert_eq!(history(&old).last_backup_ms, None);
    let taken = json(&old, "backup", &backup);
    assert_eq!(
        (&taken["continued"], &taken["keys"]),
        (&true.into(), &60.into())
    );
    assert_eq!(history(&old).last_backup_ms, taken["time_ms"].as_u64());
    run(&old, "backup", &backup).fails(1, "has a backup already");
    run(&old, "backup", dir.path()).fails(1, "expected an empty directory");

    let file = backup.join("group-1.keys");
    let mut bytes = fs::read(&file).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(&file, &bytes).unwrap();
    for args in ["backup verify", "restore"] {
        run(&new, args, &backup).fails(1, &format!("to {last}: the checksum does not match"));
    }
    assert_eq!(keys(&new, ""), BTreeSet::new());
    bytes[last] ^= 1;
    fs::write(&file, &bytes).unwrap();

    let slow = Running::start(command(&new, "restore --rate=1K", &backup));
    until("some keys", LONG, || keys(&new, "").pop_first());
    drop(slow);
    assert!(history(&new).restoring.is_some() && keys(&new, "").len() < 60);
    run(&new, "restore", &backup).ok();
    assert_eq!((history(&new).restoring, keys(&new, "").len()), (None, 60));
    run(&new, "restore", &backup).fails(1, "expected an empty one");
}

#[test]
fn a_backup_needs_an_admin_and_brings_the_users_along() {
    let _turn = turn();
    let (old, new, dir) = (Up::start(1, 1, 1), Up::start(1, 1, 1), TempDir::new());
    let (backup, password) = (dir.path().join("backup"), dir.path().join("password"));
    fs::write(&password, "a long enough password").unwrap();
    let run_as = |user: &str, mut command: Command| {
        command
            .env("KV_USER", user)
            .env("KV_PASSWORD_FILE", &password);
        crate::program::say(command, b"")
    };
    old.kvctl(&["put", "a:1", "v"]).ok();
    run(&old, "user add root --grant=admin --from-file", &password).ok();
    let add = command(&old, "user add app --grant=write=a: --from-file", &password);
    run_as("root", add).ok();
    let get = |up: &Up, key: &str| run_as("app", command(up, "get", Path::new(key)));
    let is_closed = |up: &Up| {
        until("the servers know the users", LONG, || {
            (get(up, "a:1").code == Some(0) && up.kvctl(&["get", "a:1"]).code != Some(0))
                .then_some(())
        });
    };
    is_closed(&old);
    for args in ["backup", "backup --rotate=1"] {
        run_as("app", command(&old, args, &backup.join("inner"))).fails(1, "admin");
        assert!(!backup.exists(), "{args}");
    }
    run_as("root", command(&old, "backup", &backup)).ok();

    assert_eq!(json(&new, "restore", &backup)["users"], 2);
    is_closed(&new);
    assert_eq!(get(&new, "a:1").ok(), "v\n");
    run_as("app", command(&new, "restore --prefix=", &backup)).fails(1, "admin");
    run_as("root", command(&new, "restore --prefix=", &backup)).ok();
    run_as("root", command(&new, "restore", &backup)).fails(1, "expected an empty one");
    drop(new);

    // A restore that ends after its keys and before its users.
    let (new, disk) = (Up::start(2, 1, 1), Disk::real(&backup).unwrap());
    with_client(&new.ctrlers, async move |client| {
        let options = RestoreOptions {
            deadline: LONG,
            selection: Default::default(),
            is_dry: false,
            keep_existing: false,
            rate: None,
        };
        let at_users = tokio::sync::Notify::new();
        let report = |step| {
            if let Progress::Stage("users", _) = step {
                at_users.notify_one();
            }
        };
        tokio::select! {
            biased;
            () = at_users.notified() => {}
            ended = kv_admin::backup::restore(&client, &disk, &options, &report) => panic!("{ended:?}"),
        }
    });
    new.kvctl(&["doctor", "--ignore=sync,disk,link"]).ok();
    new.kvctl(&["put", "a:1", "later"]).ok();
    assert_eq!(json(&new, "restore", &backup)["users"], 2);
    is_closed(&new);
    assert_eq!(get(&new, "a:1").ok(), "later\n");
}

#[test]
fn rotation_removes_only_older_backups_of_the_cluster() {
    let _turn = turn();
    let (up, other, dir) = (Up::start(1, 1, 1), Up::start(1, 1, 1), TempDir::new());
    let year = |year: u32| dir.path().join(format!("{year}0101T000000Z"));
    up.kvctl(&["put", "k", "v"]).ok();
    run(&other, "backup", &year(2001)).ok();
    for path in [year(2002), year(2003), year(2004), dir.path().join("1999")] {
        run(&up, "backup", &path).ok();
    }
    fs::write(year(2002).join("notes"), "").unwrap();
    let newest = json(&up, "backup --rotate=2", dir.path());
    let left = [2001, 2002, 2003, 2004].map(|n| year(n).join("manifest.json").exists());
    assert_eq!(left, [true, true, false, true]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 5);
    let newest = Path::new(newest["dir"].as_str().expect("a path"));
    assert_eq!(json(&up, "backup verify", newest)["keys"], 1);

    // Backups within one second.
    let quick = dir.path().join("quick");
    let start = |_| Running::start(command(&up, "backup --rotate=3", &quick));
    for running in [(); 3].map(start) {
        running.ends().ok();
    }
    assert_eq!(fs::read_dir(&quick).unwrap().count(), 3);
}

/// Runs `kvctl` to its end, and returns the most memory that it was seen to have had, in KiB.
fn peak(mut command: Command) -> u64 {
    let mut child = command.stdout(Stdio::null()).spawn().expect("kvctl starts");
    let mut peak = 0;
    loop {
        let status = text_of(Path::new(&format!("/proc/{}/status", child.id())));
        let line = status.lines().find_map(|l| l.strip_prefix("VmHWM:"));
        let kib = line.and_then(|l| l.trim().strip_suffix(" kB")?.parse().ok());
        peak = kib.unwrap_or(peak);
        if let Some(status) = child.try_wait().expect("a child") {
            assert!(status.success());
            return peak;
        }
        thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn the_memory_of_a_backup_and_a_restore_does_not_grow_with_the_data() {
    if !cfg!(target_os = "linux") {
        return;
    }
    let _turn = turn();
    let (up, dir) = (Up::start(1, 1, 1), TempDir::new());
    // 8 MiB, then 80.
    let peaks = [0..64, 64..640].map(|keys| {
        let backup = dir.path().join(keys.end.to_string());
        fill(&up, keys, 128 << 10);
        ["backup", "restore --prefix="].map(|args| peak(command(&up, args, &backup)))
    });
    println!("KiB of backup and restore, with 8 MiB and with 80: {peaks:?}");
    let [small, large] = peaks;
    assert!(
        (0..2).all(|n| large[n] < small[n] + (24 << 10)),
        "{peaks:?}"
    );
}

#[test]
fn a_new_cluster_gets_the_settings_the_rules_of_users_and_the_deadlines_of_fields() {
    let _turn = turn();
    let (old, new) = (Up::start(1, 1, 1), Up::start(2, 1, 1));
    let ask = |up, line| crate::redis::Redis::connect(crate::redis::proxy(up, 1, 1)).ask(line);
    assert_eq!(ask(&old, "config set notify-keyspace-events Ex"), "OK");
    let policy = "config set maxmemory 1mb maxmemory-policy volatile-lfu";
    assert_eq!(ask(&old, policy), "OK");
    assert_eq!(ask(&old, "hsetex h exat 4000000000 fields 1 f v"), "1");
    assert_eq!(
        ask(&old, "acl setuser app on >secret ~* +@all -flushall"),
        "OK"
    );
    assert!(ask(&old, "config rewrite").starts_with("-ERR The server is running without"));
    let dir = old.dir.path().join("backup");
    run(&old, "backup", &dir).ok();
    run(&new, "restore", &dir).ok();
    let get = "config get notify-keyspace-events";
    assert_eq!(ask(&new, get), "[notify-keyspace-events xE]");
    assert_eq!(ask(&new, "config get maxmemory"), "[maxmemory 1048576]");
    assert!(ask(&new, "config get maxmemory-policy").contains("volatile-lfu"));
    assert_eq!(ask(&new, "hexpiretime h fields 1 f"), "[4000000000]");
    crate::machine::until(
        "the user is known",
        std::time::Duration::from_secs(60),
        || {
            ask(&new, "acl dryrun app flushall")
                .contains("no permissions")
                .then_some(())
        },
    );
}
