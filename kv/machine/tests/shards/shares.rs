//! The steps of level 4: shared entries, the effects of scripts, and locks in several shards.

use super::cluster::done;
use super::group::Group;
use bytes::Bytes;
use kv_machine::command::{Command, Enter};
use kv_machine::query::Query;
use kv_machine::state::to_runs;
use kv_redis::level::ANY_ABSENCES;
use kv_wire::api::{Op, Outcome, Request, Response};
use kv_wire::step::{AtomicWrite, LockOwner, Obstacle, Share, Step, StepReply};
use kv_wire::txn::effects::{ANY_ABSENCE, Effects, ReadSetEntry};
use kv_wire::txn::{ABSENT, Change, Claims, Delta, Part, Parts, RemainingTtl, TxnId, claims};

/// A group that has the first two of three shards.
pub fn group() -> Group {
    let mut group = Group::new(1, 1, 0);
    group.set(4, usize::MAX);
    let (num, owners) = (1, to_runs(&[Some(1), Some(1), Some(2)]));
    let uids = vec![(1, 1), (2, 2)];
    done(&mut group, &Command::Enter(Enter { num, owners, uids }));
    group
}

fn key(shard: u32) -> Bytes {
    super::steps::key(shard, 3, 0)
}

pub fn step(group: &mut Group, shard: u32, step: Step) -> StepReply {
    let (seq, step) = (None, step.into());
    match postcard::from_bytes(&group.commit(&Command::Step { shard, seq, step }, 1)) {
        Ok(Response::StepReply(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

fn append(shard: u32) -> Op {
    let (key, value) = (key(shard), "x".into());
    Op::Append { key, value }
}

fn claim(shards: &[u32]) -> Claims {
    claims(&Vec::from_iter(shards.iter().copied().map(append)), 3)
}

fn begin(group: &mut Group, shards: &[u32]) -> Result<TxnId, StepReply> {
    match step(
        group,
        shards[0],
        Step::LockAll(LockOwner::Begin(7), claim(shards)),
    ) {
        StepReply::GrantedAll(id, shard_reads) if shard_reads.keys().eq(shards) => Ok(id),
        other => Err(other),
    }
}

fn set(shards: &[u32]) -> Parts {
    let part = |shard| Part {
        changes: vec![(key(shard), Change::Set("set".into(), None))].into(),
        notes: Vec::new(),
    };
    shards
        .iter()
        .map(|shard| (*shard, part(*shard).into()))
        .collect()
}

fn absent(shard: u32) -> ReadSetEntry {
    ReadSetEntry {
        key: key(shard),
        version: ABSENT,
        kept_ttl: None,
        audience: Default::default(),
        classes: Default::default(),
    }
}

fn value(group: &mut Group, shard: u32) -> Response {
    group.serve(
        Request::Get {
            shard,
            key: key(shard),
        },
        1,
    )
}

#[test]
fn an_obstacle_stops_only_its_own_share() {
    let mut group = group();
    begin(&mut group, &[1]).expect("it is free");
    let run = |shards: &[u32]| {
        Share::Run(
            shards
                .iter()
                .map(|of| AtomicWrite(vec![append(*of)]))
                .collect(),
        )
    };
    let written = |len| Ok(vec![Outcome::Written { len }]);
    assert_eq!(
        step(
            &mut group,
            0,
            Step::Shared(vec![run(&[0, 1, 0]), run(&[2]), run(&[0])])
        ),
        StepReply::Shared(vec![
            (vec![written(1)], Some(Obstacle::Locked(1))),
            (vec![], Some(Obstacle::Split)),
            (vec![written(2)], None),
        ])
    );
}

#[test]
fn effects_wait_for_locks_and_change_only_keys_that_they_have_seen() {
    let effects = |seen: u32, changed: &[u32]| {
        let seen = vec![absent(seen)];
        Share::Effects(Box::new(Effects {
            read_set: seen,
            parts: set(changed),
            adds: true,
        }))
    };
    let mut group = group();
    begin(&mut group, &[1]).expect("it is free");
    let shares = vec![
        effects(1, &[1]),
        effects(0, &[0, 2]),
        effects(0, &[0, 1]),
        effects(0, &[0]),
    ];
    let stopped = |obstacle| (Vec::new(), Some(obstacle));
    assert_eq!(
        step(&mut group, 0, Step::Shared(shares)),
        StepReply::Shared(vec![
            stopped(Obstacle::Locked(1)),
            stopped(Obstacle::Split),
            (vec![Ok(Vec::new())], None),
            stopped(Obstacle::Changed),
        ])
    );
    assert_eq!(value(&mut group, 0), Response::Value(Some("set".into())));
    assert_eq!(group.page().shards[1].keys, 0);
}

#[test]
fn a_key_that_only_has_to_be_absent_may_have_existed_in_between() {
    let is_taken = |group: &mut Group, version| {
        let effects = Effects {
            read_set: vec![ReadSetEntry {
                version,
                ..absent(0)
            }],
            parts: set(&[0]),
            adds: true,
        };
        let reply = step(group, 0, Step::Shared(vec![Share::Effects(effects.into())]));
        reply == StepReply::Shared(vec![(vec![Ok(Vec::new())], None)])
    };
    let mut group = group();
    for op in [append(0), Op::Delete { key: key(0) }] {
        step(&mut group, 0, Step::Run(vec![AtomicWrite(vec![op])]));
    }
    assert!(!is_taken(&mut group, ANY_ABSENCE), "the level is too low");
    group.set(ANY_ABSENCES, usize::MAX);
    assert!(!is_taken(&mut group, ABSENT), "its version has risen");
    assert!(is_taken(&mut group, ANY_ABSENCE));
    assert!(!is_taken(&mut group, ANY_ABSENCE), "it exists");
}

/// Else the key would expire between the first change and the second.
#[test]
fn effects_are_not_taken_once_one_of_their_deadlines_has_passed() {
    let effects = |ms| {
        let first = Change::Set("a".into(), Some(RemainingTtl { ms, unix_ms: None }));
        let changes = vec![(key(0), first), (key(0), Change::Set("b".into(), None))];
        let notes = Vec::new();
        Share::Effects(Box::new(Effects {
            read_set: vec![absent(0)],
            parts: [(
                0,
                Part {
                    changes: changes.into(),
                    notes,
                }
                .into(),
            )]
            .into(),
            adds: true,
        }))
    };
    assert_eq!(
        step(&mut group(), 0, Step::Shared(vec![effects(0), effects(1)])),
        StepReply::Shared(vec![
            (Vec::new(), Some(Obstacle::Changed)),
            (vec![Ok(Vec::new())], None)
        ])
    );
}

#[test]
fn a_step_locks_all_its_shards_or_none() {
    let mut group = group();
    assert_eq!(
        begin(&mut group, &[0, 2]),
        Err(StepReply::Stopped(Obstacle::Split))
    );
    begin(&mut group, &[1]).expect("it is free");
    assert_eq!(
        begin(&mut group, &[0, 1]),
        Err(StepReply::Stopped(Obstacle::Locked(1)))
    );
    begin(&mut group, &[0]).expect("it is still free");
}

#[test]
fn a_commit_finishes_in_its_group_and_keeps_a_record_only_for_the_others() {
    for shards in [&[0, 1][..], &[0, 1, 2]] {
        let mut group = group();
        let id = begin(&mut group, &[0, 1]).expect("they are free");
        let (parts, adds) = (set(shards), true);
        assert_eq!(
            step(&mut group, 0, Step::CommitAll { id, parts, adds }),
            StepReply::Done
        );
        assert_eq!(value(&mut group, 1), Response::Value(Some("set".into())));
        let kept: Option<Parts> = group.ask(&Query::Parts(id));
        assert_eq!(kept, (shards.len() > 2).then(|| set(&[2])));
    }
}

#[test]
fn a_flush_of_several_shards_leaves_out_those_with_locks_and_those_elsewhere() {
    let mut group = group();
    let both = AtomicWrite(vec![append(0), append(1)]);
    step(&mut group, 0, Step::Run(vec![both]));
    begin(&mut group, &[1]).expect("it is free");
    let flushed = step(&mut group, 0, Step::Flush([0, 1, 2].into(), None));
    assert_eq!(flushed, StepReply::Confirmed(vec![true, false, false]));
}

/// A backup completes a committed transaction without the stored values, and cannot expand one.
#[test]
fn a_commit_under_locks_may_have_no_delta() {
    let old = Bytes::from_iter(0..200);
    let delta = Delta::of(&Change::Set(old.slice(1..), None), |_| Some(old.clone()));
    let part = Part {
        changes: [(key(0), delta.expect("it saves much"))].into(),
        notes: Vec::new(),
    };
    let id = begin(&mut group(), &[0]).expect("it is free");
    let refusal = Step::Commit(id, [(0, part.into())].into()).check();
    assert!(refusal.is_err_and(|reason| reason.contains("deltas")));
}
