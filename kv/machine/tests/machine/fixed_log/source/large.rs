//! Logs the steps of level 4: those for several shards or connections, and large transactions.

use super::recorder::{Recorder, SHARDS, claim, seq};
use super::requests::ops;
use bytes::Bytes;
use kv_machine::command::Command;
use kv_redis::level::NEWEST;
use kv_wire::api::{Outcome, Response};
use kv_wire::step::{AtomicWrite, LockOwner, Share, Step, StepReply};
use kv_wire::txn::effects::{Effects, ReadSetEntry};
use kv_wire::txn::slices::Slice;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Change, Notice, Overwrite, Part, Parts, RemainingTtl, TxnId, claims};
use std::sync::Arc;

pub fn record(log: &mut Recorder) {
    log.start(13, NEWEST, &[13, 13, 19]);
    log.subscribe();
    log.fill();
    shared(log);
    commit_all(log);
    for commits in [true, false] {
        let id = stage(log, 21 + u64::from(commits));
        decide(log, id, commits);
    }
    quota(log);
    flushes(log);
}

pub fn run(writes: &[&str]) -> Share {
    Share::Run(writes.iter().map(|write| AtomicWrite(ops(write))).collect())
}

/// Locks the keys of these requests, and executes them. `None`: the locks are refused.
pub fn prepare(
    log: &mut Recorder,
    locker: LockOwner,
    requests: &str,
) -> Option<(TxnId, Workspace<'static>)> {
    let all = ops(requests);
    let (claims, mut workspace) = (claims(&all, SHARDS), Workspace::new(NEWEST));
    let session_shard = *claims.keys().next().expect("a key");
    let granted = log.step(session_shard, None, Step::LockAll(locker, claims.clone()));
    let Some(Response::StepReply(StepReply::GrantedAll(id, shard_reads))) = granted else {
        return None;
    };
    for (shard, shard_read) in shard_reads {
        workspace.add(shard, &claims[&shard], shard_read);
    }
    Some((id, workspace))
}

pub fn changes(workspace: Workspace<'_>, requests: &str) -> Parts {
    let (outcomes, parts) = workspace.execute(&ops(requests));
    assert!(!outcomes.iter().any(Outcome::fails), "{outcomes:?}");
    parts
}

/// What a script with these requests has seen and changed.
pub fn effects(log: &mut Recorder, requests: &str) -> Box<Effects> {
    let (id, workspace) = prepare(log, LockOwner::Begin(1), requests).expect("free keys");
    let released = [(0, id, Notice::Abort), (1, id, Notice::Release)];
    log.propose(Command::Notices(released.into()));
    let see = |(key, found): (&Bytes, &kv_wire::txn::KeyState)| ReadSetEntry {
        key: key.clone(),
        version: found.version,
        kept_ttl: found.expires,
        audience: found.audience.at_any_level(),
        classes: Recorder::classes(),
    };
    let mut seen = Vec::from_iter(workspace.key_states().map(see));
    seen.sort_by(|a, b| a.key.cmp(&b.key));
    let (parts, adds) = (changes(workspace, requests), true);
    Box::new(Effects {
        read_set: seen,
        parts,
        adds,
    })
}

fn shared(log: &mut Recorder) {
    let session = log.open(0);
    let script = effects(log, "append {b}ttl w; set {c}new v px 900; hset {b}h g w");
    let script = Share::Effects(script);
    let steps = [
        Step::YieldIn(1),
        Step::Shared(vec![script.clone(), run(&["set {b}a 1", "incr {c}n"])]),
        // The script's keys have changed.
        Step::Shared(vec![run(&["incr {b}n", "incr {a}n", "incr {b}n"]), script]),
        Step::Shared(vec![run(&["mget 5@{b}long"]), run(&["lpop {b}l"])]),
        Step::Shared(Vec::new()),
        Step::Shared(vec![run(&["incr {b}n"; 256]); 5]),
    ];
    for (number, step) in (1..).zip(steps) {
        log.step(0, Some(seq(session, number)), step.clone());
        log.step(0, Some(seq(session, number)), step);
    }
}

fn commit_all(log: &mut Recorder) {
    let requests = "rename {b}date {c}date; incr {c}n; publish {b}news hi; sadd {c}s m";
    let (id, _) = prepare(log, LockOwner::Begin(11), "get {b}k1").expect("a free key");
    prepare(log, LockOwner::Lock(id), "get {c}n").expect("a free key");
    for refused in ["mget {b}k2 {c}n", "mget {b}k2 {a}n"] {
        assert!(prepare(log, LockOwner::Begin(12), refused).is_none());
    }
    let (_, workspace) = prepare(log, LockOwner::Widen(id), requests).expect("its own keys");
    let shares = vec![run(&["incr {c}n", "incr {b}n"]), run(&["incr {b}n"])];
    log.step(0, None, Step::Shared(shares));
    let mut parts = changes(workspace, requests);
    // Another group has that shard, so the record stays.
    parts.insert(2, Arc::default());
    for _ in 0..2 {
        let (parts, adds) = (parts.clone(), true);
        log.step(0, None, Step::CommitAll { id, parts, adds });
        let notices = [(2, id, Notice::Renew), (0, id, Notice::Forget)];
        log.propose(Command::Notices(notices.into()));
    }
    log.redis(1, "get {c}n; pexpiretime {c}date");
}

fn slice(key: &'static str, change: Change, is_cut: bool) -> Slice {
    let (changes, notes) = (vec![(key.into(), change)].into(), Vec::new());
    let part = Part { changes, notes };
    Slice { part, is_cut }
}

fn overwrite(fresh: bool, len: u64, at: u64, expires: Option<RemainingTtl>) -> Change {
    let runs = vec![(at, "part".into())];
    Change::Write(Overwrite { fresh, len, runs }, expires)
}

/// Leaves a large transaction open, with slices in shard 0. One of its strings gets pages.
pub fn stage(log: &mut Recorder, secret: u64) -> TxnId {
    let (id, _) = log.lock(0, Step::Begin(secret, claim("set {b}big v")));
    log.notice(0, id, Notice::Prolong);
    log.step(0, None, Step::LockMore(id, claim("mset {b}k6 v {b}long v")));
    let (ms, unix_ms) = (900_000, None);
    let expires = Some(RemainingTtl { ms, unix_ms });
    let slices = [
        slice("{b}big", overwrite(true, 9 << 20, 70_000, None), true),
        slice("{b}big", overwrite(false, 9 << 20, 8 << 20, expires), false),
        slice("{b}k6", Change::Delete, false),
        slice("{b}long", overwrite(false, 17_001, 16_382, None), false),
    ];
    for some in slices.chunks(3) {
        let slices = some.iter().map(|slice| (0, slice.clone())).collect();
        let adds = true;
        log.step(0, None, Step::Stage { id, slices, adds });
    }
    id
}

/// Ends what [`stage`] has left.
pub fn decide(log: &mut Recorder, id: TxnId, commits: bool) {
    log.redis(0, "get {b}k6");
    log.notice(0, id, Notice::Proceed);
    if commits {
        log.step(0, None, Step::Commit(id, [(0, Arc::default())].into()));
    } else {
        log.notice(0, id, Notice::Abort);
    }
    for _ in 0..5 {
        log.notice(0, id, Notice::Proceed);
        log.redis(0, "strlen {b}big; getrange {b}big 69999 70005");
    }
    log.notice(0, id, Notice::Forget);
    log.redis(
        0,
        "append {b}big x; getrange {b}long 16380 16390; del {b}k6",
    );
}

/// What only moves data may exceed it a little.
fn quota(log: &mut Recorder) {
    let requests = "rename {b}k7 {c}k7";
    let (id, workspace) = prepare(log, LockOwner::Begin(31), requests).expect("free keys");
    let (parts, bytes) = (changes(workspace, requests), log.member().rows.bytes());
    let disks = [(1, bytes)].into();
    log.log(Command::Quota { disks });
    let (more, staged) = ("set {b}q v^9000", Change::Set("v".into(), None));
    log.step(0, None, Step::LockMore(id, claim(more)));
    let (slices, adds) = (vec![(0, slice("{b}k7", staged, false))], true);
    log.step(0, None, Step::Stage { id, slices, adds });
    for adds in [true, false] {
        let parts = parts.clone();
        log.step(0, None, Step::CommitAll { id, parts, adds });
    }
    for request in [more, "publish {b}news hi", "rename {b}k2 {b}k22"] {
        log.redis(0, request);
    }
    log.log(Command::Quota { disks: [].into() });
    let released = [(0, id, Notice::Abort), (1, id, Notice::Release)];
    log.propose(Command::Notices(released.into()));
}

fn flushes(log: &mut Recorder) {
    let (id, _) = log.lock(1, Step::Begin(41, claim("get {c}other")));
    for database in [Some(3), None] {
        log.step(0, None, Step::Flush((0..SHARDS).collect(), database));
    }
    log.notice(1, id, Notice::Abort);
    log.step(0, None, Step::Flush([1].into(), Some(0)));
    super::moves::sweep(log);
}
