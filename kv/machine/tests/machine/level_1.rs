//! Groups of the first release: their log is applied as it was, and their rows are converted.

use super::harness::One;
use super::level_1_log::{OldLog, SHARDS, key, member};
use bytes::Bytes;
use kv_machine::KvMachine;
use kv_machine::command::{Ack, Command, Enter};
use kv_machine::keys::META;
use kv_machine::query::{PendingWork, PullReply, Query, Timed};
use kv_machine::state::{Cursor, Meta, Row, to_runs};
use kv_wire::api::{MAX_VALUE, Op, Response};
use kv_wire::slot;
use raft::Machine;
use std::collections::BTreeMap;
use std::sync::Arc;
use world::codec::decode;

const STEP: Command = Command::Level { level: 2 };

fn level(one: &One) -> u32 {
    let meta = one.rows.get(META).unwrap().expect("bootstrapped");
    Meta::from_row(&meta).unwrap().level
}

fn restart(one: &mut One) {
    one.machine = KvMachine::new(1, Arc::default());
    one.machine.load(&one.rows).expect("the rows load");
}

fn converted() -> OldLog {
    let mut log = OldLog::new();
    while level(&log.one) == 1 {
        log.one.apply(&STEP.to_bytes());
    }
    log
}

fn get(one: &One, key: &Bytes) -> Response {
    let (shard, key) = (slot::shard(key, SHARDS), key.clone());
    decode(&Timed::split(one.query(&Query::Get { shard, key })).1).expect("a response")
}

/// Checks that a shard has exactly its part of these keys, and has counted them.
fn has_keys(one: &One, shard: u32, keys: &BTreeMap<Bytes, Bytes>) {
    let keys = keys.iter();
    let keys: Vec<_> = keys
        .filter(|(k, _)| slot::shard(k, SHARDS) == shard)
        .collect();
    for (key, value) in &keys {
        assert!(
            get(one, key) == Response::Value(Some((*value).clone())),
            "{key:?}"
        );
    }
    let (mut listed, mut cursor) = (Vec::new(), Some(0));
    while let Some(from) = cursor {
        let count = 1000;
        let step = decode(&one.query(&Query::Scan { shard, from, count }));
        let Some(Response::Keys { keys, next }) = step else {
            panic!("{step:?}");
        };
        listed.extend(keys);
        cursor = next;
    }
    listed.sort();
    assert!(listed.iter().eq(keys.iter().map(|(key, _)| *key)));
    let page = one.page();
    let counted = page.shards.iter().find(|s| s.shard == shard).unwrap();
    let bytes: usize = keys.iter().map(|(k, v)| k.len() + v.len()).sum();
    assert_eq!(
        (counted.keys, counted.bytes),
        (keys.len() as u64, bytes as u64)
    );
}

/// The number is what the state machine of df87bec computes from this log.
#[test]
fn a_log_does_at_level_1_what_it_did_in_the_first_release() {
    let log = OldLog::new();
    let (mut one, mut all) = (member(), 0u64);
    for command in &log.commands {
        one.apply(command);
        restart(&mut one);
        all = all.rotate_left(7) ^ one.rows.digest();
    }
    assert_eq!(one.rows.digest(), log.one.rows.digest());
    assert_eq!(all, 0x8766_a038_ed96_45c7);
}

#[test]
fn a_member_finds_the_first_release_in_its_rows_or_in_its_log() {
    let log = OldLog::new();
    let finds = |one: &One, commands: &[Bytes]| one.machine.is_of_first_release(commands);
    assert!(finds(&log.one, &[]));
    assert!(finds(&One::not_bootstrapped(), &log.commands));
    assert!(!finds(&One::not_bootstrapped(), &log.commands[1..]));
    assert!(!finds(&One::new(), &log.commands));
}

#[test]
fn the_conversion_keeps_keys_and_sessions() {
    let OldLog {
        mut one,
        keys,
        last: (command, reply),
        ..
    } = converted();
    assert_eq!(one.apply(&command), reply, "a repeated write");
    has_keys(&one, 0, &keys);
    has_keys(&one, 3, &keys);
    assert_eq!(
        one.client(&Command::Open { shard: 3 }),
        Response::Session(5)
    );

    // Without keys and handed-off copies, no row of theirs is left.
    for key in keys.into_keys().filter(|k| slot::shard(k, SHARDS) == 0) {
        let ops = vec![Op::Delete { key }];
        one.apply(&Command::Execute { shard: 0, ops }.to_bytes());
    }
    let (shard, incarnation) = (2, 1);
    while Ack::from_bytes(&one.apply(&Command::Sweep { shard, incarnation }.to_bytes()))
        == Ack::Done
    {}
    let rows = |from: &[u8], to: &[u8]| one.rows.range(from, to, 1, 1).unwrap();
    let copy = kv_machine::keys::copy;
    assert_eq!(rows(&copy(0, 1), &kv_machine::keys::sessions(0, 1)), []);
    assert_eq!(rows(&copy(2, 0), &copy(3, 0)), []);
    assert_eq!(rows(&[5], &[0x10]), [], "the row of the conversion");
}

#[test]
fn steps_are_bounded_and_a_restart_between_any_two_changes_nothing() {
    let (mut steady, mut restarted) = (OldLog::new(), OldLog::new().one);
    let (late, mut steps) = (Command::Open { shard: 0 }.to_bytes(), 0);
    while level(&steady.one) == 1 {
        assert_eq!(get(&steady.one, &key(0, "plain")), Response::Busy);
        let work = steady.one.rows.work();
        steady.one.apply(&STEP.to_bytes());
        // The longest value, deleted and written, and the pieces of the longest key.
        assert!(steady.one.rows.work() - work < 2 * MAX_VALUE as u64 + (2 << 20));
        restarted.apply(&STEP.to_bytes());
        restart(&mut restarted);
        assert_eq!(steady.one.rows.digest(), restarted.rows.digest());
        steps += 1;
        if level(&steady.one) == 1 {
            // A command of an earlier leader, between two steps.
            let before = restarted.rows.digest();
            steady.one.apply(&late);
            restarted.apply(&late);
            assert_eq!(restarted.rows.digest(), before);
        }
    }
    assert!(steps >= 5, "{steps}");
    has_keys(&restarted, 0, &steady.keys);
}

#[test]
fn a_frozen_shard_moves_on_and_a_half_arrived_one_starts_again() {
    let OldLog { one, keys, .. } = converted();
    let work: PendingWork = decode(&one.query(&Query::PendingWork)).unwrap();
    assert_eq!(work.arriving[0].cursor, Cursor::default());
    let copy = kv_machine::keys::copy;
    assert_eq!(one.rows.range(&copy(4, 0), &[], 1, 1).unwrap(), []);
    let arriving = one.page().shards.pop().unwrap();
    assert_eq!((arriving.shard, arriving.keys, arriving.bytes), (4, 0, 0));

    let mut two = One::not_bootstrapped();
    two.machine = KvMachine::new(2, Arc::default());
    two.apply(&Command::Bootstrap { id: 8 }.to_bytes());
    for (num, owner) in [(1, 1), (2, 1), (3, 2)] {
        let (owners, uids) = (
            to_runs(&[1, owner, 1, 1, 1].map(Some)),
            vec![(1, 7), (2, 8)],
        );
        two.apply(&Command::Enter(Enter { num, owners, uids }).to_bytes());
    }
    let (shard, num, mut cursor) = (1, 3, Some(Cursor::default()));
    while let Some(from) = cursor {
        let pull = Query::Pull {
            shard,
            num,
            from: from.clone(),
            by: (2, 8),
            level: 2,
        };
        let Some(PullReply::Chunk(chunk)) = decode(&one.query(&pull)) else {
            panic!("no rows");
        };
        cursor = chunk.next.clone();
        let install = Command::Install {
            shard,
            num,
            from,
            chunk,
        };
        assert_eq!(Ack::from_bytes(&two.apply(&install.to_bytes())), Ack::Done);
    }
    has_keys(&two, shard, &keys);
}
