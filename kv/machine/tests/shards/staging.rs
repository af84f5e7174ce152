//! Large transactions in one shard, and long strings. Each test is the schedule of one rule.

use super::cluster::{Cluster, done};
use super::group::Group;
use super::locks::{ask, begin, claim, set, step};
use bytes::Bytes;
use kv_machine::command::Command;
use kv_machine::query::{Query, Timed};
use kv_machine::txn::Chore;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_STRING, MAX_VALUE, Request, Response};
use kv_wire::execute::LONG_VALUE;
use kv_wire::step::{Obstacle, Step, StepReply};
use kv_wire::txn::slices::{self, Slice};
use kv_wire::txn::{Change, Claim, Notice, Part, RemainingTtl, TxnId};

pub fn stage(group: &mut Group, id: TxnId, part: &Part) -> StepReply {
    let (part, is_cut) = (part.clone(), false);
    stage_slice(group, id, Slice { part, is_cut })
}

fn stage_slice(group: &mut Group, id: TxnId, slice: Slice) -> StepReply {
    let (slices, adds) = (vec![(0, slice)], true);
    step(group, 0, Step::Stage { id, slices, adds })
}

pub fn tell(group: &mut Group, id: TxnId, notice: Notice) -> bool {
    let shard = 0;
    ask(group, &Command::Notice { shard, id, notice }) == Response::StepReply(StepReply::Done)
}

pub fn commit(group: &mut Group, id: TxnId) {
    let (parts, adds) = ([(0, Default::default())].into(), true);
    assert_eq!(
        step(group, 0, Step::CommitAll { id, parts, adds }),
        StepReply::Done
    );
}

pub fn proceed(group: &mut Group, id: TxnId) {
    while !tell(group, id, Notice::Proceed) {}
}

/// `None`: it is locked.
fn get(group: &Group, key: &'static str) -> Option<Option<Bytes>> {
    let (shard, key) = (0, key.into());
    let (machine, rows) = (&group.members[0].machine, &group.members[0].rows);
    match raft::TypedMachine::read_typed(machine, rows, group.time_ms, &Query::Get { shard, key }) {
        Ok(kv_machine::query::Answer::Timed(_, Response::Value(value))) => Some(value),
        Ok(kv_machine::query::Answer::Locked(_)) => None,
        other => panic!("{other:?}"),
    }
}

/// A transaction that has staged too many slices for its commit: `a = 0` twice, `a = 1`,
/// `b = half` and `b = 2`.
fn staged(group: &mut Group) -> TxnId {
    let id = begin(group, "a");
    assert_eq!(
        step(group, 0, Step::LockMore(id, claim("b"))),
        StepReply::Done
    );
    let changes = [
        ("a", "0"),
        ("a", "0"),
        ("a", "1"),
        ("b", "half"),
        ("b", "2"),
    ];
    for (key, value) in changes {
        assert_eq!(stage(group, id, &set(key, value)), StepReply::Done);
    }
    id
}

#[test]
fn a_key_is_freed_only_after_its_last_slice_and_no_late_notice_undoes_a_commit() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let group = cluster.owner();
    let id = staged(group);
    assert!(
        tell(group, id, Notice::Proceed),
        "nothing is applied before the commit"
    );
    commit(group, id);
    let [one, two] = ["1", "2"].map(|value| Some(Some(Bytes::from(value))));
    let locked = std::iter::repeat_n([None, None], 3);
    for expected in locked.chain([[one.clone(), None], [one, two]]) {
        tell(group, id, Notice::Release);
        assert_eq!(stage(group, id, &set("b", "late")), StepReply::Over);
        tell(group, id, Notice::Proceed);
        group.restart(0);
        assert_eq!([get(group, "a"), get(group, "b")], expected);
    }
}

#[test]
fn a_commit_applies_a_few_slices_itself() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let group = cluster.owner();
    let id = begin(group, "k");
    for number in 0..4 {
        stage(group, id, &set("k", number.to_string()));
    }
    commit(group, id);
    assert_eq!(get(group, "k"), Some(Some("3".into())));
}

#[test]
fn no_slice_of_a_step_is_kept_if_one_is_for_a_shard_that_is_elsewhere() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let group = cluster.owner();
    let (id, part, is_cut) = (begin(group, "k"), Part::clone(&set("k", "v")), false);
    let (slices, adds) = (
        vec![(0, Slice { part, is_cut }), (1, Slice::default())],
        true,
    );
    let answer = step(group, 0, Step::Stage { id, slices, adds });
    assert_eq!(answer, StepReply::Stopped(Obstacle::Split));
    commit(group, id);
    assert_eq!(get(group, "k"), Some(None));
}

#[test]
fn what_is_staged_counts_against_the_quota_and_is_deleted_after_an_abort() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let group = cluster.owner();
    let disks = [(1, 300_000)].into();
    done(group, &Command::Quota { disks });
    let (before, part) = (group.members[0].rows.bytes(), set("k", vec![7; 200_000]));
    let id = begin(group, "k");
    assert_eq!(stage(group, id, &part), StepReply::Done);
    assert!(matches!(stage(group, id, &part), StepReply::Full(_)));
    tell(group, id, Notice::Abort);
    proceed(group, id);
    assert_eq!(get(group, "k"), Some(None));
    assert!(group.members[0].rows.bytes() < before + 100);
}

#[test]
fn a_key_that_is_locked_late_gets_a_higher_version_on_every_member() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let id = begin(cluster.owner(), "a");
    cluster.redis(None, "set b meanwhile");
    let group = cluster.owner();
    step(group, 0, Step::LockMore(id, claim("b")));
    for _ in 0..2 {
        let (shard, holder, claim, room) = (0, Some(id), Box::<Claim>::new(claim("b")), 0);
        let answer = Timed::split(group.read(&Query::ReadKeys {
            shard,
            holder,
            claim,
            room,
        }))
        .1;
        let Ok(Response::StepReply(StepReply::KeysRead(shard_read))) =
            postcard::from_bytes(&answer)
        else {
            panic!("the holder does not see its key");
        };
        assert!(shard_read.version > shard_read.key_states[0].version);
        group.restart(0);
    }
}

#[test]
fn a_transaction_lasts_for_ten_minutes_however_often_it_is_prolonged() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let group = cluster.owner();
    let (id, shard) = (begin(group, "k"), 0);
    for seconds in (20..=600).step_by(20) {
        let notice = Notice::Prolong;
        group.commit(&Command::Notice { shard, id, notice }, 20_000);
        tell(group, id, Notice::Renew);
        group.restart(0);
        let chores: Vec<Chore> = group.ask(&Query::Chores(group.time_ms));
        assert_eq!(chores == [Chore::Abort(id)], seconds == 600, "{seconds}");
    }
}

#[test]
fn a_value_whose_time_is_over_at_once_is_not_left_in_part() {
    Threshold::SliceBytes.lower(64);
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let group = cluster.owner();
    let (id, expires) = (
        begin(group, "k"),
        Some(RemainingTtl {
            ms: 0,
            unix_ms: None,
        }),
    );
    let (changes, notes) = (
        vec![("k".into(), Change::Set(vec![7; 200].into(), expires))],
        Vec::new(),
    );
    let slices = slices::of_part(
        Part {
            changes: changes.into(),
            notes,
        },
        |_| 0,
    );
    let deadlines = slices.iter().map(|slice| slice.part.changes[0].1.expires());
    assert_eq!(Vec::from_iter(deadlines), [None, None, None, expires]);
    for slice in slices {
        stage_slice(group, id, slice);
    }
    commit(group, id);
    proceed(group, id);
    assert_eq!(get(group, "k"), Some(None));
}

#[test]
fn a_shard_moves_with_half_of_its_slices_applied() {
    let mut cluster = Cluster::new(&[4, 4], 1);
    let id = staged(cluster.owner());
    commit(cluster.owner(), id);
    cluster.enter(1);
    for _ in 0..4 {
        tell(cluster.owner(), id, Notice::Proceed);
        cluster.step(1);
    }
    cluster.hand_over(1);
    assert_eq!(get(cluster.owner(), "b"), None);
    proceed(cluster.owner(), id);
    let both = Reply::Array(vec![Reply::bulk("1"), Reply::bulk("2")]);
    assert_eq!(cluster.redis(None, "mget a b"), both);
}

#[test]
fn a_group_of_level_3_gets_no_shard_with_slices_or_a_long_string() {
    let mut cluster = Cluster::new(&[4, 3], usize::MAX);
    cluster.enter(1);
    let stays = |cluster: &mut Cluster| {
        assert!(cluster.fetch(1).is_none());
        let (shard, num, turn) = (0, 2, None);
        cluster
            .owner()
            .commit(&Command::FreezeOlder { shard, num, turn }, 1);
        assert!(!cluster.owner().row(shard).frozen);
    };
    let id = staged(cluster.owner());
    stays(&mut cluster);
    commit(cluster.owner(), id);
    proceed(cluster.owner(), id);
    cluster.redis(None, "setbit long 100000000 1");
    stays(&mut cluster);
    cluster.redis(None, "del long");
    cluster.hand_over(1);
    assert_eq!(cluster.redis(None, "get b"), Reply::bulk("2"));
}

#[test]
fn a_group_of_level_4_gets_no_shard_with_json_changes_that_may_have_it_or_an_index() {
    let mut cluster = Cluster::new(&[5, 4], usize::MAX);
    cluster.enter(1);
    let stays = |cluster: &mut Cluster| {
        assert!(cluster.fetch(1).is_none());
        let (shard, num, turn, level) = (0, 2, None, 4);
        let freeze = Command::FreezeFor {
            shard,
            num,
            turn,
            level,
        };
        cluster.owner().commit(&freeze, 1);
        assert!(!cluster.owner().row(shard).frozen);
    };
    let id = staged(cluster.owner());
    stays(&mut cluster);
    commit(cluster.owner(), id);
    proceed(cluster.owner(), id);
    tell(cluster.owner(), id, Notice::Forget);
    cluster.redis(None, "json.set j $ 1");
    cluster.redis(None, "rename j k");
    stays(&mut cluster);
    cluster.redis(None, "set k v");
    let schema = ["SCHEMA", "t", "TAG"].map(bytes::Bytes::from);
    let index = kv_search::Definition::parse(&schema)
        .expect("valid")
        .to_bytes();
    let id = kv_search::Definition::id(&index);
    use kv_machine::index::Step::{Drop, Install, Proceed};
    for step in [Install(index), Drop(id)] {
        cluster.owner().commit(&Command::Index(step), 1);
        stays(&mut cluster);
    }
    cluster.owner().commit(&Command::Index(Proceed), 1);
    cluster.hand_over(1);
    assert_eq!(cluster.redis(None, "get b"), Reply::bulk("2"));
}

#[test]
fn a_long_string_costs_the_pages_that_are_written() {
    let mut cluster = Cluster::new(&[4, 4], usize::MAX);
    cluster.redis(None, "setrange k 20000 start");
    let last = 8 * MAX_STRING - 1;
    assert_eq!(
        cluster.redis(None, &format!("setbit k {last} 1")),
        Reply::Integer(0)
    );
    assert!(matches!(cluster.redis(None, "append k x"), Reply::Error(_)));
    cluster.redis(None, "rename k renamed");
    cluster.move_to(1);
    assert!(cluster.owner().members[0].rows.bytes() < 50_000);
    assert_eq!(
        cluster.redis(None, "getrange renamed 19999 20005"),
        Reply::bulk("\0start\0")
    );
    assert_eq!(
        cluster.redis(None, "getrange renamed -2 -1"),
        Reply::bulk("\0\x01")
    );
    let (shard, key) = (0, "renamed".into());
    let refusal = cluster.owner().serve(Request::Get { shard, key }, 1);
    assert!(matches!(refusal, Response::Invalid(why) if why.starts_with(LONG_VALUE)));
    cluster.redis(None, "del renamed");
    cluster.owner().commit(&Command::Expire { shard }, 1);
    assert_eq!(cluster.owner().page().shards[0].bytes, 0);
}

#[test]
fn below_level_4_no_string_is_longer_than_an_entry() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let reply = cluster.redis(None, &format!("setbit k {} 1", 8 * MAX_VALUE));
    assert!(matches!(reply, Reply::Error(_)));
}
