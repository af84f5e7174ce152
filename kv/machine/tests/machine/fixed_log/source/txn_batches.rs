//! Logs what level 5 adds to transactions: transaction batches with their receipts, JSON in several
//! shards, and staged messages. It also logs the steps that reach a primary shard after the abort.

use super::large::{changes, decide, effects, prepare, run};
use super::recorder::{Recorder, claim, seq};
use kv_redis::Reply;
use kv_redis::channels::{Message, Note};
use kv_redis::level::NEWEST;
use kv_wire::api::Outcome;
use kv_wire::step::{BatchCommit, LockOwner, Step};
use kv_wire::txn::slices::Slice;
use kv_wire::txn::{Change, Notice, Part};
use kv_wire::txn_batch::{BatchLeader, JobOutcome, JobsReport, Receipt};

pub fn record(log: &mut Recorder) {
    log.start(25, NEWEST, &[25, 25, 19]);
    log.subscribe();
    log.fill();
    txn_batches(log);
    let across = run(&["json.mset {b}j $.n 5 {c}j $ [1]"]);
    log.step(0, None, Step::Shared(vec![across]));
    messages(log);
    after_the_abort(log);
}

/// One of each kind: a receipt can store them all.
fn outcomes() -> Vec<Outcome> {
    let (remaining_ms, seconds) = (5, true);
    let replies = vec![
        Reply::ok(),
        Reply::error("no"),
        Reply::Bulk("b".into()),
        Reply::NullArray,
        Reply::Double("1.5".into()),
        Reply::Map(vec![(Reply::Integer(-2), Reply::Null)]),
        Reply::Set(vec![Reply::Boolean(true)]),
        Reply::Text("t".into()),
        Reply::Moment {
            remaining_ms,
            seconds,
        },
    ];
    let (exists, actual) = (true, Some("a".into()));
    vec![
        Outcome::Written { len: 3 },
        Outcome::Deleted { existed: true },
        Outcome::Swapped,
        Outcome::Mismatch { exists, actual },
        Outcome::TooLarge("why".into()),
        Outcome::Aborted,
        Outcome::Reply(Reply::Array(replies)),
        Outcome::Unchanged,
        Outcome::Changed,
        Outcome::Forgotten,
    ]
}

fn receipt(session: u64, number: u64) -> Receipt {
    let (shard, locks) = (1, true);
    let report = JobsReport {
        outcomes: vec![
            JobOutcome::Done(outcomes()),
            JobOutcome::Again,
            JobOutcome::NoSource,
            JobOutcome::Blocked(shard),
            JobOutcome::Heavy,
            JobOutcome::Long,
            JobOutcome::Free,
        ],
        channels: vec![(0, "{b}news".into())],
        leader_hints: vec![None, Some(BatchLeader { shard, locks })],
        hot_key_hashes: vec![7],
    };
    let seq = seq(session, number);
    Receipt { seq, report }
}

fn txn_batches(log: &mut Recorder) {
    let [step_session, one, other] = [(); 3].map(|()| log.open(0));
    let script = effects(log, "incr {b}n; json.numincrby {b}j $.n 1; incr {c}n");
    // Only the fourth takes effect. The keys of the last have changed.
    for receipts in [
        vec![receipt(one, 1), receipt(other, 2)],
        vec![receipt(one, 1), receipt(one, 1)],
        vec![receipt(99, 1)],
        vec![receipt(one, 1), receipt(other, 1)],
        vec![receipt(one, 1)],
        vec![receipt(one, 2)],
    ] {
        let ending = BatchCommit::Effects(script.clone());
        log.step(0, None, Step::CommitBatch(receipts, ending));
    }
    let requests = "json.arrappend {b}j $.a 300@#; json.set {c}new $ {}; incr {c}n";
    let (id, workspace) = prepare(log, LockOwner::Begin(2), requests).expect("free keys");
    let (parts, adds) = (changes(workspace, requests), true);
    let commit = BatchCommit::Commit { id, parts, adds };
    for (number, receipt) in (1..).zip([receipt(step_session, 1), receipt(one, 2), receipt(one, 3)])
    {
        let step = Step::CommitBatch(vec![receipt], commit.clone());
        log.step(0, Some(seq(step_session, number)), step.clone());
        log.step(0, Some(seq(step_session, number)), step);
    }
    log.step(0, Some(seq(one, 2)), Step::Nothing);
    log.redis(0, "get {b}n; json.get {b}j");
}

/// The message of the first slice sorts after the key of the second, which stays locked.
fn messages(log: &mut Recorder) {
    let (id, _) = log.lock(0, Step::Begin(3, claim("set {b}big v")));
    log.step(0, None, Step::LockMore(id, claim("set {b}k6 v")));
    for (key, channel) in [("{b}big", "{b}news"), ("{b}k6", "{b}alerts")] {
        let message = Message {
            channel: channel.into(),
            payload: key.into(),
            sharded: false,
        };
        let part = Part {
            changes: vec![(key.into(), Change::Set("v".into(), None))].into(),
            notes: vec![Note::Published(message)],
        };
        let (is_cut, adds) = (false, true);
        let slices = vec![(0, Slice { part, is_cut })];
        log.step(0, None, Step::Stage { id, slices, adds });
    }
    decide(log, id, true);
}

fn after_the_abort(log: &mut Recorder) {
    let (id, _) = log.lock(0, Step::Begin(4, claim("get {b}k1")));
    log.notice(0, id, Notice::Abort);
    for late in [Step::LockMore, Step::Lock, Step::Widen] {
        log.step(0, None, late(id, claim("get {b}k2")));
        for notice in [Notice::Abort, Notice::Release] {
            log.notice(0, id, notice);
            log.redis(0, "incr {b}k2");
        }
    }
}
