//! Writes of several shards in one entry.

use super::cluster::{Cluster, done};
use super::group::Group;
use super::shares;
use bytes::Bytes;
use kv_machine::command::{Command, Enter};
use kv_machine::state::to_runs;
use kv_redis::Reply;
use kv_wire::api::{Op, Outcome, Request, Response};
use kv_wire::slot;
use kv_wire::step::{AtomicWrite, Obstacle, Step, StepReply};
use raft::session::Seq;

/// A key of a shard, in a cluster of three.
fn key(shard: u32) -> Bytes {
    let mut keys = (0..).map(|n| Bytes::from(format!("key{n}")));
    keys.find(|key| slot::shard(key, 3) == shard).unwrap()
}

fn append(key: Bytes) -> AtomicWrite {
    let value = "x".into();
    AtomicWrite(vec![Op::Append { key, value }])
}

fn run(group: &mut Group, seq: Option<Seq>, writes: Vec<AtomicWrite>) -> Response {
    let (shard, step) = (0, Step::Run(writes).into());
    postcard::from_bytes(&group.commit(&Command::Step { shard, seq, step }, 1)).unwrap()
}

#[test]
fn a_run_stops_at_a_shard_that_is_elsewhere_and_a_repeat_changes_nothing() {
    let mut group = Group::new(1, 1, 0);
    group.set(3, usize::MAX);
    let (num, owners) = (1, to_runs(&[Some(1), Some(1), Some(2)]));
    let uids = vec![(1, 1), (2, 2)];
    done(&mut group, &Command::Enter(Enter { num, owners, uids }));
    let Response::Session(session) = group.serve(Request::Open { shard: 0 }, 1) else {
        panic!("no session");
    };
    let seq = Some(Seq {
        session,
        seq: 1,
        acked: 0,
    });
    let writes = [0, 1, 0, 2, 1].map(key).map(append).to_vec();
    let written = [1, 1, 2].map(|len| Ok(vec![Outcome::Written { len }]));
    let ran = Response::StepReply(StepReply::Ran(written.into(), Some(Obstacle::Split)));
    assert_eq!(run(&mut group, seq, writes.clone()), ran);
    assert_eq!(run(&mut group, seq, writes), ran);
    for (shard, value) in [(0, "xx"), (1, "x")] {
        let key = key(shard);
        let found = group.serve(Request::Get { shard, key }, 1);
        assert_eq!(found, Response::Value(Some(value.into())));
    }
}

#[test]
fn what_a_run_changes_between_the_passes_of_a_move_arrives() {
    let mut cluster = Cluster::new(&[3, 3], 1);
    run(cluster.owner(), None, [0, 1, 2].map(key).map(append).into());
    cluster.enter(1);
    while cluster.groups[1].0.row(0).copy_passes.pass == 0 {
        assert!(cluster.step(1));
    }
    run(cluster.owner(), None, vec![append("late".into())]);
    cluster.hand_over(1);
    assert_eq!(cluster.redis(None, "get late"), Reply::bulk("x"));
}

/// Appends that each create a key, all in one shard of [`shares::group`].
fn creations(count: usize) -> Vec<AtomicWrite> {
    let tag = String::from_utf8_lossy(&key(0)).into_owned();
    Vec::from_iter((0..count).map(|n| append(format!("{{{tag}}}{n}").into())))
}

#[test]
fn an_entry_stores_the_size_of_a_shard_once() {
    let mut group = shares::group();
    let measure = |group: &Group| (group.members[0].rows.work(), group.members[0].rows.bytes());
    let (work, bytes) = measure(&group);
    run(&mut group, None, creations(100));
    let (work_after, bytes_after) = measure(&group);
    // A row that is replaced counts twice: when it is written, and when it is subtracted.
    let replaced = ((work_after - work) - (bytes_after - bytes)) / 2;
    assert!(replaced < 20, "{replaced} bytes of rows were replaced");
    group.restart(0);
    assert_eq!(group.page().shards[0].keys, 100);
}

#[test]
fn the_quota_counts_the_size_of_a_shard_as_the_writes_before_have_left_it() {
    let mut group = shares::group();
    let disks = [(1, group.members[0].rows.bytes() + 2000)].into();
    done(&mut group, &Command::Quota { disks });
    let Response::StepReply(StepReply::Ran(written, None)) = run(&mut group, None, creations(100))
    else {
        panic!("the run is stopped");
    };
    let used = format!(" {} bytes of its quota", group.members[0].rows.bytes());
    let refusals = Vec::from_iter(written.into_iter().filter_map(Result::err));
    assert!((1..90).contains(&refusals.len()), "{refusals:?}");
    assert!(
        refusals.iter().all(|why| why.contains(&used)),
        "{refusals:?}"
    );
}

#[test]
fn a_write_of_many_keys_sees_its_own_changes_of_each() {
    let ops = Vec::from_iter(creations(20).into_iter().flat_map(|write| write.0));
    let twice = AtomicWrite([&ops[..], &ops[..]].concat());
    let outcomes = [1, 2]
        .map(|len| vec![Outcome::Written { len }; 20])
        .concat();
    let ran = Response::StepReply(StepReply::Ran(vec![Ok(outcomes)], None));
    assert_eq!(run(&mut shares::group(), None, vec![twice]), ran);
}
