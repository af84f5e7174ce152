//! Logs what clients cause besides single Redis commands: sessions, steps, transactions and feeds.

use super::recorder::{Recorder, SHARDS, claim, seq};
use super::requests::ops;
use bytes::Bytes;
use kv_machine::command::Command;
use kv_redis::channels::{Classes, Filter, Kind};
use kv_redis::level::NEWEST;
use kv_redis::{Patch, Read, Reply, Write};
use kv_wire::api::{Op, Outcome, Response};
use kv_wire::feed::{Call, FeedReply, FeedRequest, Position, Setting, Topic};
use kv_wire::step::{AtomicWrite, Step};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{ABSENT, Change, Notice, Part, Parts, claims};
use std::sync::Arc;

pub fn record(log: &mut Recorder) {
    log.start(2, NEWEST, &[2, 2, 19]);
    log.subscribe();
    log.fill();
    sessions(log);
    versions(log);
    runs(log);
    commit(log);
    aborts(log);
    quota(log);
    flushes(log);
    feeds(log);
}

fn read(read: Read) -> Op {
    Op::Redis(kv_redis::Op::Read(read))
}

fn run(writes: &[&str]) -> Step {
    Step::Run(writes.iter().map(|write| AtomicWrite(ops(write))).collect())
}

fn sessions(log: &mut Recorder) {
    let (session, mut number) = (log.open(0), 0);
    for name in ["{b}new", "{b}ttl", "{b}s"] {
        let (key, value) = (|| Bytes::from(name), || Bytes::from("v"));
        let swap = |expected, value| Op::CompareAndSet {
            key: key(),
            expected,
            value,
        };
        for op in [
            swap(None, Some(value())),
            Op::Append {
                key: key(),
                value: value(),
            },
            Op::Put {
                key: key(),
                value: value(),
            },
            swap(Some(value()), None),
            Op::Delete { key: key() },
        ] {
            number += 1;
            log.write(
                0,
                seq(session, number),
                [vec![op], ops("incr {b}n")].concat(),
            );
        }
    }
    // Repeated, forgotten, too early, and with a reply that is too long to keep.
    for number in [number, 1, number + 2, number + 1, number + 1] {
        log.write(0, seq(session, number), ops("mget 5@{b}long"));
    }
    log.twice(Command::Close { shard: 0, session });
    for shard in 0..=SHARDS {
        log.write(shard, seq(session, number + 2), ops("incr {b}n"));
        log.redis(shard, "incr {b}n");
    }
}

fn versions(log: &mut Recorder) {
    for name in ["{b}k1", "{b}absent"] {
        let keys = vec![Bytes::from(name)];
        let reads = vec![read(Read::Watch(keys.clone())), read(Read::Versions(keys))];
        let Response::Written(outcomes) = log.execute("Watch, Versions", 0, reads) else {
            panic!("the shard is served");
        };
        let Outcome::Reply(Reply::Array(versions)) = &outcomes[0] else {
            panic!("{outcomes:?}");
        };
        let seen = match versions[0] {
            Reply::Integer(version) => version as u64,
            _ => ABSENT,
        };
        for version in [Some(seen), Some(seen), None] {
            let mut all = vec![Op::Expect {
                key: name.into(),
                version,
            }];
            all.extend(ops(&format!("incr {name}")));
            log.execute(&format!("Expect {name} {version:?}"), 0, all);
            log.redis(0, "del {b}absent");
        }
    }
    log.execute("Sizes", 0, vec![read(Read::Sizes)]);
}

fn runs(log: &mut Recorder) {
    let session = log.open(0);
    let steps = [
        Step::Nothing,
        Step::Yield,
        run(&[
            "incr {b}n",
            "incr {c}n",
            "mset {b}m 1 {c}m 2; publish {b}news hi",
        ]),
        run(&[
            "lmove {b}l {c}l left right",
            "copy {b}l {c}copy",
            "rename {b}date {c}date",
        ]),
        run(&["incr {b}n", "mset {b}m 1 {a}m 2", "incr {b}n"]),
        run(&["lpop {b}l", "mget 5@{b}long"]),
        run(&["incr {b}n", "mget 5@{b}long"]),
        run(&["incr {b}n", "hrandfield {b}h -100000"]),
        run(&["incr {b}n"; 257]),
    ];
    for (number, step) in (1..).zip(steps) {
        log.step(0, Some(seq(session, number)), step.clone());
        log.step(0, Some(seq(session, number)), step);
    }
    log.step(2, None, Step::Nothing);
}

fn commit(log: &mut Recorder) {
    let all = ops(
        "set {b}t v px 900; del {b}k3; hset {b}h g w; publish {b}news hi; del {c}copy; incr {c}n; \
         set {c}t v exat 1900000000; rpush {c}paged 30@#^100; sadd {c}s m; zadd {c}z 1 m; \
         xadd {c}x * f v",
    );
    let (claims, mut workspace) = (claims(&all, SHARDS), Workspace::new(NEWEST));
    let (id, shard_read) = log.lock(0, Step::Begin(11, claims[&0].clone()));
    workspace.add(0, &claims[&0], shard_read);
    log.lock(1, Step::Lock(id, claim("mget {c}n {c}m")));
    log.step(1, None, Step::Lock(id, claim("get {c}t")));
    let (_, shard_read) = log.lock(1, Step::Widen(id, claims[&1].clone()));
    workspace.add(1, &claims[&1], shard_read);

    let session = log.open(1);
    log.write(1, seq(session, 1), ops("incr {c}n"));
    log.redis(1, "incr {c}n");
    log.step(1, None, run(&["incr {c}m", "incr {c}n"]));
    log.step(1, None, Step::Begin(12, claim("get {c}n")));
    flush(log, Write::Flush);
    for notice in [Notice::Renew, Notice::Forget, Notice::Release] {
        log.notice(0, id, notice);
    }

    let (outcomes, parts) = workspace.execute(&all);
    assert!(!outcomes.iter().any(Outcome::fails), "{outcomes:?}");
    for _ in 0..2 {
        log.step(0, None, Step::Commit(id, parts.clone()));
        log.notice(0, id, Notice::Abort);
        log.notice(1, id, Notice::Finish(parts[&1].clone()));
        log.notice(0, id, Notice::Forget);
    }
    log.write(1, seq(session, 1), ops("incr {c}n"));
}

fn part(key: &'static str, change: Change) -> Arc<Part> {
    let (changes, notes) = (vec![(key.into(), change)], Vec::new());
    Arc::new(Part {
        changes: changes.into(),
        notes,
    })
}

fn aborts(log: &mut Recorder) {
    log.step(0, None, Step::Begin(13, claim("get {c}n")));
    log.redis(0, "set {b}t v px 5");
    let (id, _) = log.lock(0, Step::Begin(14, claim("mget {b}t {b}long {b}l")));
    log.lock(1, Step::Lock(id, claim("get {c}n")));
    log.elapsed_ms += 100;
    log.propose(Command::Expire { shard: 0 });
    let invalid = part("{c}n", Change::Patch(Patch::default(), None));
    log.step(0, None, Step::Commit(id, [(1, invalid.clone())].into()));
    log.step(0, None, Step::Commit(id, [(SHARDS, Arc::default())].into()));
    log.notice(1, id, Notice::Finish(invalid));
    log.notice(0, id, Notice::Abort);
    log.step(0, None, Step::Commit(id, Parts::new()));
    for shard in 1..SHARDS {
        log.notice(shard, id, Notice::Release);
    }
    for shard in 0..SHARDS {
        log.propose(Command::Expire { shard });
    }
}

fn quota(log: &mut Recorder) {
    let (session, long) = (log.open(0), "set {b}q v^9000");
    let (id, _) = log.lock(0, Step::Begin(15, claim("set {b}t v")));
    log.log(Command::Quota {
        disks: [(1, 1 << 30), (2, 1000)].into(),
    });
    log.redis(0, "sadd {b}s more");
    log.write(0, seq(session, 1), ops("incr {b}n"));
    log.step(0, None, Step::Begin(16, claim(long)));
    let parts = [(0, part("{b}t", Change::Set("v".into(), None)))];
    log.step(0, None, Step::Commit(id, parts.into()));
    log.step(
        0,
        None,
        run(&["incr {b}n", "lpop {b}l", "del {b}long", long]),
    );
    log.notice(0, id, Notice::Abort);
    log.log(Command::Quota {
        disks: [(2, 900)].into(),
    });
    log.log(Command::Trim);
    log.log(Command::Quota { disks: [].into() });
}

fn flush(log: &mut Recorder, flush: Write) {
    log.execute(
        &format!("{flush:?}"),
        0,
        vec![Op::Redis(kv_redis::Op::Write(flush))],
    );
}

fn flushes(log: &mut Recorder) {
    log.redis(0, "set {b}k7 v; move {b}k7 3; set {b}k7 w");
    for write in [
        Write::FlushDatabase(3),
        Write::Flush,
        Write::FlushDatabase(0),
    ] {
        flush(log, write);
        log.redis(0, "incr {b}n");
    }
    super::moves::sweep(log);
}

fn feeds(log: &mut Recorder) {
    let topic = Topic::Key("{b}n".into());
    let Some(Response::Feed(replies)) = log.feed(Call::Join(topic.clone())) else {
        panic!("two shards are served");
    };
    let FeedReply::At(at) = replies[0].1 else {
        panic!("{replies:?}");
    };
    let renew = |log: &mut Recorder, shards| {
        let call = Call::Join(topic.clone());
        log.propose(Command::Feed(FeedRequest { call, shards }.into()));
    };
    renew(
        log,
        vec![(0, Some(at)), (1, Some(Position { since: 1, ..at }))],
    );
    renew(log, vec![(2, None)]);
    renew(log, vec![]);
    for call in [
        Call::Pull(topic.clone()),
        Call::Count(Kind::Channel, None),
        Call::Setting,
    ] {
        log.feed(call);
    }
    for (stamp, letters) in [(3, "K$"), (2, "EA")] {
        let classes = Classes::parse(letters.as_bytes()).expect("classes");
        log.feed(Call::Set(Setting { stamp, classes }));
    }
    for (server, number) in [(8, 1), (7, 1), (7, 2)] {
        let (kind, name) = (Kind::Pattern, "*".into());
        let counts = vec![(Filter { kind, name }, 0)];
        log.feed(Call::Listen {
            server,
            number,
            counts,
        });
        log.redis(0, "incr {b}n; publish {b}news hi");
    }
    for pause_ms in [29_000, 2000, 3_000_000, 700_000, 400_000] {
        log.elapsed_ms += pause_ms;
        log.log(Command::Trim);
        renew(log, vec![(0, Some(at))]);
        log.redis(0, "incr {b}n");
    }
    log.twice(Command::EndFeeds);
    log.redis(0, "incr {b}n");
    log.twice(Command::Trim);
    log.open(0);
}
