//! Holds, the states that members keep for backups, and keys that come back from one.

use super::harness::{One, put};
use super::redis::op;
use bytes::Bytes;
use kv_machine::KvMachine;
use kv_machine::archive::{Compared, Edit, Stamp, Wanted};
use kv_machine::backup::{BackupStepReply, Held, History, Load, Loaded, Step};
use kv_machine::command::{Ack, Command, Enter};
use kv_machine::member_shared::MemberShared;
use kv_machine::pinned_states::{LEASE, MAX_AGE, MAX_BACKUP_STATES};
use kv_machine::query::Query;
use kv_machine::record::{BATCH_BYTES, Expiry, Record, Value};
use kv_machine::state::ShardRange;
use kv_redis::Reply;
use kv_wire::api::{MAX_VALUE, Op, Outcome, Response};
use raft::session::{Refusal, Seq};
use raft::{LogPosition, Machine};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use world::codec::{decode, encode};

const NOON: u64 = 1_800_000_000_000;
const FLOOR: u64 = 1 << 50;

/// A member of a group at level 3, and what it keeps.
struct Member(One, Arc<MemberShared>);

impl Deref for Member {
    type Target = One;

    fn deref(&self) -> &One {
        &self.0
    }
}

impl DerefMut for Member {
    fn deref_mut(&mut self) -> &mut One {
        &mut self.0
    }
}

impl Member {
    fn new() -> Member {
        let mut member = Member(One::at_level(3), Arc::default());
        member.reload();
        member
    }

    /// As after a restart, or the install of a snapshot.
    fn reload(&mut self) {
        self.1 = Arc::default();
        self.0.machine = KvMachine::new(1, self.1.clone());
        self.0.machine.load(&self.0.rows).expect("rows in memory");
    }

    fn step(&mut self, step: Step) -> BackupStepReply {
        decode(&self.apply(&Command::Backup(step).to_bytes())).expect("a reply to a step")
    }

    fn hold(&mut self, id: u128) -> Held {
        match self.step(hold(id)) {
            BackupStepReply::Held(held) => held,
            other => panic!("{other:?}"),
        }
    }

    fn run(&mut self, op: Op) -> Response {
        let ops = vec![op];
        self.client(&Command::Execute { shard: 0, ops })
    }

    fn say(&mut self, line: &str) -> Reply {
        match self.run(op(line)) {
            Response::Written(outcomes) => match &outcomes[..] {
                [Outcome::Reply(reply)] => reply.clone(),
                other => panic!("{line}: {other:?}"),
            },
            other => panic!("{line}: {other:?}"),
        }
    }

    /// All records of a pinned state, and the number of their batches.
    fn kept(&self, id: u128, index: u64) -> (BTreeMap<Bytes, Record>, usize) {
        let state = self.1.pinned_states().get(id, index).expect("it is kept");
        let (mut all, mut after, mut batches) = (BTreeMap::new(), None, 0);
        loop {
            let batch = state.batch(0, after.as_ref()).expect("open").unwrap();
            let but_last = batch.records.iter().rev().skip(1);
            assert!(but_last.map(Record::bytes).sum::<usize>() < BATCH_BYTES);
            for record in batch.records {
                assert_eq!(all.insert(record.key.clone(), record), None);
            }
            (after, batches) = (batch.next, batches + 1);
            if after.is_none() {
                return (all, batches);
            }
        }
    }

    fn prepare(&mut self, renumber: bool) -> u64 {
        let (shard, floor) = (0, FLOOR);
        match self.step(Step::Prepare {
            shard,
            floor,
            renumber,
        }) {
            BackupStepReply::Session(session) => session,
            other => panic!("{other:?}"),
        }
    }
}

fn hold(id: u128) -> Step {
    let (unix_ms, limit_ms) = (NOON, 200);
    Step::Hold {
        id,
        unix_ms,
        limit_ms,
    }
}

fn record(key: &'static str, value: impl Into<Bytes>, expiry: Option<(u64, bool)>) -> Record {
    Record {
        key: key.into(),
        version: 5,
        expiry: expiry.map(|(unix_ms, dated)| Expiry { unix_ms, dated }),
        value: Value::String(value.into()),
    }
}

fn load(session: u64, seq: u64, keep_existing: bool, records: Vec<Record>) -> Step {
    let acked = seq - 1;
    Step::Load(Load {
        shard: 0,
        seq: Seq {
            session,
            seq,
            acked,
        },
        unix_ms: NOON,
        keep_existing,
        records,
    })
}

fn loaded(stored: u64, expired: u64, kept: u64) -> BackupStepReply {
    BackupStepReply::Loaded(Loaded {
        stored,
        expired,
        kept,
        pages: 0,
    })
}

#[test]
fn a_hold_refuses_every_change_and_no_read_also_after_a_restart() {
    let mut member = Member::new();
    let session = member.open();
    member.run(put("k", "before"));
    let index = member.hold(9).index;
    let owner = Some(2);
    let enter = Command::Enter(Enter {
        num: 2,
        owners: vec![ShardRange { shards: 1, owner }],
        uids: vec![(2, 8)],
    });
    for _ in 0..2 {
        let digest = member.rows.digest();
        assert_eq!(member.run(put("k", "during")), Response::Busy);
        let written = member.write(session, 1, vec![put("k", "during")]);
        assert_eq!(written, Response::Busy);
        let entered = Ack::from_bytes(&member.apply(&enter.to_bytes()));
        assert!(matches!(entered, Ack::Refused(_)), "{entered:?}");
        assert_eq!(member.step(hold(10)), BackupStepReply::Busy);
        assert_eq!(
            member.step(load(session, 1, false, vec![])),
            BackupStepReply::Busy
        );
        assert_eq!(member.get("k"), Some("before".into()));
        assert_eq!(member.rows.digest(), digest);
        member.reload();
    }
    assert_eq!(
        member.step(Step::Resume { id: 10, index }),
        BackupStepReply::Broken
    );
    assert_eq!(member.run(put("k", "during")), Response::Busy);
    assert_eq!(
        member.step(Step::Resume { id: 9, index }),
        BackupStepReply::Done
    );
    let written = member.write(session, 1, vec![put("k", "after")]);
    assert!(matches!(written, Response::Written(_)), "{written:?}");
    // Its answer was lost; and a copy of the hold comes late.
    assert_eq!(
        member.step(Step::Resume { id: 9, index }),
        BackupStepReply::Done
    );
    assert!(matches!(member.step(hold(9)), BackupStepReply::Invalid(_)));
    assert!(matches!(member.run(put("k", "")), Response::Written(_)));
}

#[test]
fn a_hold_that_has_ended_by_itself_is_found_broken() {
    for (term, later_ms) in [(1, 200), (2, 1)] {
        let mut member = Member::new();
        let index = member.hold(9).index;
        let at = LogPosition {
            index: index + 1,
            term,
            time_ms: member.time() + later_ms,
        };
        let ops = vec![put("k", "v")];
        let write = Command::Execute { shard: 0, ops }.to_bytes();
        let One { machine, rows, .. } = &mut member.0;
        machine.apply(rows, at, &write).unwrap();
        (member.index, member.idle_ms) = (at.index, later_ms);
        assert_eq!(member.get("k"), Some("v".into()));
        member.reload();
        assert_eq!(
            member.step(Step::Resume { id: 9, index }),
            BackupStepReply::Broken
        );
    }
}

#[test]
fn the_kept_state_is_that_of_the_hold_whatever_follows() {
    let mut member = Member::new();
    let long: Bytes = (0..3 * BATCH_BYTES).map(|n| (n % 251) as u8).collect();
    for n in 0..1500 {
        member.say(&format!("set k{n} {n}"));
    }
    let (key, value) = ("long".into(), long.clone());
    member.run(Op::Put { key, value });
    member.say("set gone v px 1");
    member.say("set later v px 5001");
    let held = member.hold(9);
    let index = held.index;
    member.step(Step::Resume { id: 9, index });
    for line in [
        "set k1 other",
        "del k2",
        "setrange long 20000 x",
        "set new v",
    ] {
        member.say(line);
    }
    member.run(Op::Redis(kv_redis::Op::Write(kv_redis::Write::Flush)));

    let (all, batches) = member.kept(9, index);
    assert!(batches >= 2);
    assert_eq!((all.len(), held.copies[0].keys), (1502, 1503));
    for n in 0..1500 {
        let value = &all[format!("k{n}").as_bytes()].value;
        assert_eq!(*value, Value::String(n.to_string().into()));
    }
    assert!(all[&b"long"[..]].value == Value::String(long));
    let (unix_ms, dated) = (NOON + 5000, false);
    assert_eq!(all[&b"later"[..]].expiry, Some(Expiry { unix_ms, dated }));
    assert!(all.values().all(|r| r.version <= held.copies[0].version));
}

#[test]
fn kept_states_are_bounded_in_number_and_time() {
    let mut member = Member::new();
    let indices = [1, 2, 3].map(|id| {
        let index = member.hold(id).index;
        member.step(Step::Resume { id, index });
        index
    });
    let shared = member.1.clone();
    let has = |id: usize| {
        shared
            .pinned_states()
            .get(id as u128, indices[id - 1])
            .is_some()
    };
    assert_eq!(
        (MAX_BACKUP_STATES, [1, 2, 3].map(has)),
        (2, [false, true, true])
    );

    let mut now = world::testing::block_on_test(async { world::clock::now() });
    let start = now;
    // Only the third is asked for.
    while has(3) {
        let expired = shared.pinned_states().take_expired(now).len();
        let is_due = now == start + LEASE || now == start + MAX_AGE;
        assert_eq!(expired, usize::from(is_due), "after {:?}", now - start);
        now += LEASE / 2;
    }

    let index = member.hold(4).index;
    let finished_ms = Some(NOON);
    member.step(Step::End { id: 4, finished_ms });
    assert!(shared.pinned_states().get(4, index).is_none());
    member.reload();
    let history: History = decode(&member.query(&Query::Backups)).expect("a history");
    assert_eq!(history.last_backup_ms, finished_ms);
}

fn cut(id: u128, archiver: u128, step: u64, keep: &[u128]) -> Step {
    Step::Cut {
        id,
        unix_ms: NOON,
        limit_ms: 200,
        stamp: Stamp { archiver, step },
        keep: keep.to_vec(),
    }
}

#[test]
fn an_archiver_has_three_states_of_its_own_for_a_day() {
    let mut member = Member(One::at_level(5), Arc::default());
    member.reload();
    let steps = [
        cut(1, 7, 1, &[]),
        cut(2, 7, 2, &[1]),
        cut(3, 7, 3, &[1, 2]),
        hold(4),
        hold(5),
        cut(6, 7, 4, &[1, 3]),
    ];
    let names = Vec::from_iter((1..).zip(steps).map(|(id, step)| {
        let BackupStepReply::Held(Held { index, .. }) = member.step(step) else {
            panic!("no hold {id}");
        };
        member.step(Step::Resume { id, index });
        (id, index)
    }));
    member.0.machine = KvMachine::new(1, member.1.clone());
    member
        .0
        .machine
        .load(&member.0.rows)
        .expect("rows in memory");
    let stamp = Stamp {
        archiver: 7,
        step: 4,
    };
    for late in [cut(7, 7, 3, &[]), cut(7, 6, 9, &[])] {
        assert_eq!(member.step(late), BackupStepReply::Superseded(stamp));
    }
    let kept = member.1.pinned_states();
    let ids = || {
        Vec::from_iter(
            names
                .iter()
                .filter_map(|(id, at)| kept.get(*id, *at).map(|_| *id)),
        )
    };
    assert_eq!(ids(), [1, 3, 4, 5, 6]);
    let start = world::testing::block_on_test(async { world::clock::now() });
    kept.take_expired(start);
    kept.take_expired(start + MAX_AGE - LEASE);
    assert_eq!(ids(), [1, 3, 6]);
    kept.take_expired(start + MAX_AGE);
    assert_eq!(ids(), [0; 0]);
}

#[test]
fn a_key_that_is_overwritten_and_has_expired_is_in_the_difference() {
    let mut member = Member(One::at_level(5), Arc::default());
    member.reload();
    let mut state = |id: u128, line: &str| {
        member.say(line);
        // Each entry takes a millisecond.
        member.say("set other v");
        member.say("del other");
        let BackupStepReply::Held(Held { index, .. }) = member.step(cut(id, 7, id as u64, &[1]))
        else {
            panic!("no hold {id}");
        };
        member.step(Step::Resume { id, index });
        member.1.pinned_states().get(id, index).expect("it is kept")
    };
    let (old, new) = (state(1, "set k old"), state(2, "set k new px 1"));
    assert_eq!(member.get("k"), None);
    let wanted = Wanted {
        state: (2, 0),
        since: Some((1, 0)),
        shard: 0,
        after: None,
        again: Vec::new(),
    };
    let Some(Ok(Compared::Edits(found))) = new.compare(Some(&old), &wanted) else {
        panic!("no difference");
    };
    let is_new = |edit: &Edit| matches!(edit, Edit::Put(record) if record.key == "k" && record.expiry.is_some());
    assert!(found.edits.iter().any(is_new), "{found:?}");
}

#[test]
fn restored_keys_keep_their_deadlines_and_get_higher_versions() {
    let mut member = Member::new();
    let session = member.prepare(true);
    let records = vec![
        record("plain", "v", None),
        record("passed", "v", Some((NOON, false))),
        record("lives", "v", Some((NOON + 5000, false))),
        record("dated", "v", Some((NOON + 9000, true))),
    ];
    let first = load(session, 1, false, records);
    assert_eq!(member.step(first.clone()), loaded(3, 1, 0));
    assert_eq!(member.say("pttl lives"), Reply::Integer(4999));
    let date = Reply::Integer((NOON + 9000) as i64);
    assert_eq!(member.say("pexpiretime dated"), date);

    // A late copy of the load changes nothing.
    member.say("set plain newer");
    assert_eq!(member.step(first), loaded(3, 1, 0));
    let again = vec![record("plain", "v", None), record("other", "v", None)];
    assert_eq!(member.step(load(session, 2, true, again)), loaded(1, 0, 1));
    assert_eq!(member.get("plain"), Some("newer".into()));

    member.reload();
    member.say("set new v");
    let index = member.hold(9).index;
    let (all, _) = member.kept(9, index);
    assert_eq!(all.len(), 5);
    assert!(all.values().all(|record| record.version > FLOOR));
}

#[test]
fn a_session_of_the_old_cluster_is_unknown_in_the_restored_one() {
    let mut member = Member::new();
    let old = member.open();
    member.prepare(false);
    let written = member.write(old, 1, vec![put("k", "in use")]);
    assert!(matches!(written, Response::Written(_)), "{written:?}");
    member.prepare(true);
    member.reload();
    assert!(member.open() > FLOOR);
    for (session, seq) in [(old, 2), (old + 1, 1), (old + 2, 1), (old + 3, 1)] {
        let late = member.write(session, seq, vec![put("k", "late")]);
        assert_eq!(late, Response::Refused(Refusal::SessionExpired));
    }
}

#[test]
fn a_load_is_bounded_by_what_it_replaces_and_checked() {
    let mut member = Member::new();
    let session = member.prepare(false);
    let (key, value) = ("a".into(), vec![0; MAX_VALUE].into());
    member.run(Op::Put { key, value });
    let records = vec![record("a", "v", None), record("b", "v", None)];
    let step = load(session, 1, false, records);
    assert_eq!(member.step(step), loaded(1, 0, 0));
    let too_long = vec![record("c", vec![0; MAX_VALUE + 1], None)];
    let refused = member.step(load(session, 2, false, too_long));
    assert!(
        matches!(refused, BackupStepReply::Invalid(_)),
        "{refused:?}"
    );
    assert_eq!((member.get("b"), member.get("c")), (None, None));
}

/// Logs, state files and sessions contain these bytes.
#[test]
fn golden_steps() {
    let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let (id, index, finished_ms) = (9, 300, Some(5));
    let (shard, floor, renumber) = (2, 300, true);
    let records = vec![record("k", "v", Some((7, true)))];
    let steps = [
        (hold(9), "0e000980a0f1c2b134c801"),
        (Step::Resume { id, index }, "0e0109ac02"),
        (Step::End { id, finished_ms }, "0e02090105"),
        (Step::Restoring(Some(id)), "0e030109"),
        (
            Step::Prepare {
                shard,
                floor,
                renumber,
            },
            "0e0402ac0201",
        ),
        (
            load(3, 2, true, records),
            "0e050003020180a0f1c2b1340101016b05010701000176",
        ),
        (cut(9, 7, 1, &[8]), "0e060980a0f1c2b134c80107010108"),
        (
            Step::Archived {
                stamp: Stamp::default(),
                newest_ms: finished_ms,
                keep: vec![id],
            },
            "0e07000001050109",
        ),
    ];
    for (step, bytes) in steps {
        assert_eq!(hex(&Command::Backup(step).to_bytes()), bytes);
    }
    assert_eq!(hex(&encode(&loaded(1, 2, 3))), "0401020300");
    let mut member = Member::new();
    member.hold(9);
    let row = member.rows.get(kv_machine::keys::BACKUPS).unwrap();
    assert_eq!(hex(&row.expect("a row")), "0001090401cc01000000");
}

#[test]
fn a_collection_comes_back_whole_or_not_at_all() {
    let mut old = Member::new();
    old.push_pages("k", 12);
    let (index, mut batches, mut after) = (old.hold(1).index, Vec::new(), None);
    while batches.is_empty() || after.is_some() {
        let batch = old
            .1
            .pinned_states()
            .get(1, index)
            .unwrap()
            .batch(0, after.as_ref())
            .unwrap()
            .unwrap();
        after = batch.next;
        batches.push(batch.records);
    }
    let [first, last] = &batches[..] else {
        panic!("{} batches", batches.len());
    };
    let mut new = Member::new();
    new.say("rpush k before");
    let session = new.prepare(true);
    // A restore that lacks pages, one that stops, and one that is whole.
    for (seq, records) in (1..).zip([last, first, first, last]) {
        assert_eq!(new.say("llen k"), Reply::Integer(1));
        let reply = new.step(load(session, seq, false, records.clone()));
        assert_eq!(
            matches!(reply, BackupStepReply::Invalid(_)),
            seq == 1,
            "{reply:?}"
        );
    }
    assert_eq!(new.read("lrange k 0 -1"), old.read("lrange k 0 -1"));
    assert_eq!(new.page().shards[0].keys, 1);
}
