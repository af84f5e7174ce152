//! Locks and records beside expiry, flushes, the quota and moves in copy passes.

use super::cluster::{Cluster, done};
use super::group::Group;
use bytes::Bytes;
use kv_machine::command::{Command, Enter};
use kv_machine::query::{PullReply, Query, Timed};
use kv_machine::state::to_runs;
use kv_redis::{Reply, Write};
use kv_wire::api::{Op, Request, Response};
use kv_wire::step::{Obstacle, Step, StepReply};
use kv_wire::txn::{Change, Claim, Notice, Part, Parts, TxnId};
use std::sync::Arc;

pub fn ask(group: &mut Group, command: &Command) -> Response {
    postcard::from_bytes(&group.commit(command, 1)).unwrap()
}

pub fn step(group: &mut Group, shard: u32, step: Step) -> StepReply {
    let (seq, step) = (None, step.into());
    match ask(group, &Command::Step { shard, seq, step }) {
        Response::StepReply(reply) => reply,
        other => panic!("{other:?}"),
    }
}

pub fn claim(key: &'static str) -> Claim {
    Claim {
        keys: [(key.into(), true)].into(),
        stores: Some(1),
        dated: false,
    }
}

pub fn begin(group: &mut Group, key: &'static str) -> TxnId {
    match step(group, 0, Step::Begin(7, claim(key))) {
        StepReply::Granted(id, _) => id,
        other => panic!("{other:?}"),
    }
}

pub fn set(key: &'static str, value: impl Into<Bytes>) -> Arc<Part> {
    Arc::new(Part {
        changes: vec![(key.into(), Change::Set(value.into(), None))].into(),
        notes: Vec::new(),
    })
}

#[test]
fn a_locked_key_neither_expires_nor_is_written_or_flushed() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    cluster.redis(None, "set k old px 100");
    cluster.redis(None, "set free old px 100");
    let (group, shard) = (cluster.owner(), 0);
    let id = begin(group, "k");
    group.commit(&Command::Expire { shard }, 1000);
    assert_eq!(group.page().shards[0].keys, 1);
    assert_eq!(group.ask::<Option<(u32, u64)>>(&Query::Deadline), None);
    for op in [
        Op::Delete { key: "k".into() },
        Op::Redis(kv_redis::Op::Write(Write::Flush)),
    ] {
        assert_eq!(
            ask(
                group,
                &Command::Execute {
                    shard,
                    ops: vec![op]
                }
            ),
            Response::Busy
        );
    }
    let query = Query::ReadKeys {
        shard,
        holder: Some(id),
        claim: claim("k").into(),
        room: 100,
    };
    let Ok(Response::StepReply(StepReply::KeysRead(shard_read))) =
        postcard::from_bytes(&Timed::split(group.read(&query)).1)
    else {
        panic!("the holder does not see its key");
    };
    assert_eq!(shard_read.key_states[0].value, Some("old".into()));
    ask(
        group,
        &Command::Notice {
            shard,
            id,
            notice: Notice::Abort,
        },
    );
    assert!(group.ask::<Option<(u32, u64)>>(&Query::Deadline).is_some());
}

#[test]
fn what_is_locked_and_freed_between_the_passes_of_a_move_arrives() {
    let mut cluster = Cluster::new(&[3, 3], 1);
    let early = begin(cluster.owner(), "early");
    cluster.enter(1);
    while cluster.groups[1].0.row(0).copy_passes.pass == 0 {
        assert!(cluster.step(1));
    }
    let (shard, notice) = (0, Notice::Abort);
    ask(
        cluster.owner(),
        &Command::Notice {
            shard,
            id: early,
            notice,
        },
    );
    let late = begin(cluster.owner(), "late");
    cluster.hand_over(1);
    let (group, parts) = (cluster.owner(), Parts::from([(0, set("late", "x"))]));
    assert_eq!(
        step(group, 0, Step::Begin(8, claim("late"))),
        StepReply::Stopped(Obstacle::Locked(0))
    );
    let guessed = TxnId { secret: 8, ..late };
    for (id, answer) in [
        (early, StepReply::Over),
        (guessed, StepReply::Over),
        (late, StepReply::Done),
    ] {
        assert_eq!(step(group, 0, Step::Commit(id, parts.clone())), answer);
    }
    assert_eq!(cluster.redis(None, "exists early late"), Reply::Integer(1));
}

#[test]
fn a_shard_with_locks_is_not_sent_to_a_group_of_level_2() {
    let mut cluster = Cluster::new(&[3, 2], usize::MAX);
    let id = begin(cluster.owner(), "k");
    cluster.enter(1);
    let (shard, from) = (0, Default::default());
    let pull = Query::Pull {
        shard,
        num: 2,
        from,
        by: (2, 2),
        level: 2,
    };
    assert_eq!(cluster.owner().ask::<PullReply>(&pull), PullReply::NotYet);
    ask(
        cluster.owner(),
        &Command::Notice {
            shard,
            id,
            notice: Notice::Abort,
        },
    );
    cluster.hand_over(1);
}

/// Of two shards, the first has `b` and the second `a`.
#[test]
fn a_long_record_survives_a_restart_and_no_quota_refuses_its_finish() {
    let mut group = Group::new(1, 1, 0);
    group.set(3, usize::MAX);
    let (num, owners, uids) = (1, to_runs(&[Some(1), Some(1)]), vec![(1, 1)]);
    done(&mut group, &Command::Enter(Enter { num, owners, uids }));
    let (id, value) = (begin(&mut group, "b"), Bytes::from(vec![7; 200_000]));
    step(&mut group, 1, Step::Lock(id, claim("a")));
    let parts = Parts::from([(1, set("a", value.clone()))]);
    assert_eq!(
        step(&mut group, 0, Step::Commit(id, parts.clone())),
        StepReply::Done
    );
    done(
        &mut group,
        &Command::Quota {
            disks: [(1, 1)].into(),
        },
    );
    assert!(matches!(
        step(&mut group, 0, Step::Begin(8, claim("b"))),
        StepReply::Full(_)
    ));
    group.restart(0);
    assert_eq!(
        group.ask::<Option<Parts>>(&Query::Parts(id)).as_ref(),
        Some(&parts)
    );
    for (shard, notice) in [(1, Notice::Finish(parts[&1].clone())), (0, Notice::Forget)] {
        ask(&mut group, &Command::Notice { shard, id, notice });
    }
    let found = group.serve(
        Request::Get {
            shard: 1,
            key: "a".into(),
        },
        1,
    );
    assert_eq!(found, Response::Value(Some(value)));
    assert!(
        group.members[0].rows.bytes() < 202_000,
        "the record is gone"
    );
}

#[test]
fn a_key_that_came_and_went_looks_different() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let query = Query::ReadKeys {
        shard: 0,
        holder: None,
        claim: claim("k").into(),
        room: 0,
    };
    let before = cluster.owner().read(&query);
    cluster.redis(None, "set other 1");
    assert_eq!(cluster.owner().read(&query), before);
    cluster.redis(None, "set k 1");
    cluster.redis(None, "del k");
    assert_ne!(cluster.owner().read(&query), before);
}

#[test]
fn a_transaction_widens_its_locks_only_to_free_keys() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let [id, _] = ["own", "taken"].map(|key| begin(cluster.owner(), key));
    cluster.redis(None, "set free later");
    let mut widen = |key| {
        let mut both = claim("own");
        both.keys.extend(claim(key).keys);
        step(cluster.owner(), 0, Step::Widen(id, both))
    };
    assert_eq!(widen("taken"), StepReply::Stopped(Obstacle::Locked(0)));
    assert!(
        matches!(widen("free"), StepReply::Granted(_, read) if read.version > read.key_states[0].version)
    );
    step(
        cluster.owner(),
        0,
        Step::Commit(id, [(0, set("free", "mine"))].into()),
    );
    assert_eq!(
        cluster.redis(None, "mget free own"),
        Reply::Array(vec![Reply::bulk("mine"), Reply::Null])
    );
}

#[test]
fn a_lock_that_comes_before_the_freeze_keeps_the_shard_served() {
    let mut cluster = Cluster::new(&[4, 2], usize::MAX);
    cluster.enter(1);
    let (shard, num, notice) = (0, 2, Notice::Abort);
    let (group, freeze) = (cluster.owner(), Command::FreezePlain { shard, num });
    let id = begin(group, "k");
    group.commit(&freeze, 1);
    assert!(!group.row(shard).frozen);
    ask(group, &Command::Notice { shard, id, notice });
    done(group, &freeze);
    assert!(group.row(shard).frozen);
    cluster.hand_over(1);
}

/// The clocks are read a little later for one key than for the other.
#[test]
fn from_level_4_on_only_the_unix_time_ends_keys_that_have_one() {
    for (level, left) in [(3, 1), (4, 2)] {
        let mut cluster = Cluster::new(&[level], usize::MAX);
        cluster.redis(Some(1_000), "set a v pxat 2000");
        cluster.redis(Some(1_020), "set b v pxat 2000");
        cluster.owner().commit(&Command::Trim, 985);
        assert_eq!(
            cluster.redis(Some(1_990), "exists a b"),
            Reply::Integer(left)
        );
        assert_eq!(cluster.redis(Some(2_000), "exists a b"), Reply::Integer(0));
    }
}

#[test]
fn a_scan_lists_a_locked_key_unless_it_had_expired_before() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    for line in ["set early v px 2", "set k v px 100", "set free v px 100"] {
        cluster.redis(None, line);
    }
    let (group, shard, from, count) = (cluster.owner(), 0, 0, 10);
    begin(group, "early");
    begin(group, "k");
    group.commit(&Command::Trim, 1000);
    let (keys, next) = (vec!["k".into()], None);
    let found: Response = group.ask(&Query::Scan { shard, from, count });
    assert_eq!(found, Response::Keys { keys, next });
}
