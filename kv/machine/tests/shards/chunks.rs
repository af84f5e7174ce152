//! Chunks: what they may contain, and that versions and deadlines of keys move with the shard.

use super::steps::{fill, get, key, state, two_groups};
use super::world::{Msg, World};
use bytes::Bytes;
use ctrler_client::config::GroupId;
use kv_machine::chunk::{self, Chunk, CopiedRow};
use kv_machine::command::Command;
use kv_machine::keys;
use kv_machine::state::Cursor;
use kv_machine::value::{Head, PIECE_BYTES, Stored};
use kv_wire::api::{Op, Request, Response, ShardState};
use raft::session::Seq;

fn write(world: &mut World, group: GroupId, session: u64, seq: u64, op: Op) {
    let seq = Seq {
        session,
        seq,
        acked: seq - 1,
    };
    let (shard, ops) = (0, vec![op]);
    let response = world
        .group(group)
        .serve(Request::Write { shard, seq, ops }, 1);
    assert!(matches!(response, Response::Written(_)), "{response:?}");
}

/// The version of a key of shard 0, in the copy that came with a configuration.
fn version(world: &World, group: GroupId, incarnation: u64, key: &Bytes) -> u64 {
    let rows = &world.groups[&group].members[0].rows;
    let row = rows.get(&keys::data(0, incarnation, key)).unwrap();
    let head = Head::from_row(&row.expect("the key is there"));
    head.expect("its own row").change
}

/// A version is never used twice for a key, whichever group has the shard. That holds even if the
/// last change before the move was a deletion, or if the shard had no owner in between.
#[test]
fn change_numbers_of_keys_rise_wherever_the_shard_goes() {
    let mut world = two_groups(&[Some(1)]);
    let values = vec![Bytes::from_static(b"v"); 200];
    let session = fill(&mut world, 1, 0, 1, &values);
    let (first, second) = (key(0, 1, 0), key(0, 1, 199));
    let mut highest = version(&world, 1, 1, &second);
    let mut seq = 200;
    // Group 2's log is much shorter.
    for (num, owners) in [(2, vec![2]), (3, vec![1]), (4, vec![2]), (6, vec![0, 2])] {
        let (from, key) = (if num == 3 { 2 } else { 1 }, second.clone());
        let from = if num == 6 { 2 } else { from };
        let incarnation = if num == 6 { 4 } else { num };
        seq += 1;
        write(&mut world, from, session, seq, Op::Delete { key });
        let mut owner = 0;
        for next in owners {
            owner = next;
            world.configure(&[Some(next).filter(|id| *id > 0)], &[1, 2]);
            world.finish();
        }
        assert_eq!(state(&world, owner, 0), ShardState::Serving);
        for key in [&second, &first] {
            seq += 1;
            let (key, value) = (key.clone(), Bytes::from_static(b"w"));
            write(&mut world, owner, session, seq, Op::Put { key, value });
        }
        let now = version(&world, owner, incarnation, &second);
        assert!(
            now > highest + 1,
            "{now} in {num}, after {highest} and a deletion"
        );
        let last = version(&world, owner, incarnation, &first);
        assert!(last > now);
        highest = last;
    }

    // Keys that were not written keep their versions.
    let untouched = version(&world, 2, 4, &key(0, 1, 5));
    assert!(untouched < 200 + 10, "{untouched}");
}

fn row(key: &[u8], value: Bytes) -> CopiedRow {
    let key = Bytes::copy_from_slice(key);
    CopiedRow { key, value }
}

/// The key of a row. By their slots, "hello" comes before "b", and "b" before "c".
fn data(key: &str) -> Bytes {
    Bytes::copy_from_slice(&keys::data(0, 0, key.as_bytes())[keys::COPY_LEN..])
}

fn head(change: u64) -> Bytes {
    let value = Stored::Whole("v".into());
    Head {
        change,
        noticed: None,
        deadline: None,
        unix_ms: None,
        value,
    }
    .to_row()
}

/// The rows of a chunk are checked before anything is changed.
#[test]
fn a_chunk_that_cannot_be_is_refused_with_a_reason() {
    let from = Cursor { key: data("b") };
    let good = Chunk {
        rows: vec![
            row(&data("b"), head(7)),
            row(&data("c"), head(3)),
            row(b"pc\0\0\0\0", vec![0; PIECE_BYTES].into()),
        ],
        changes: 7,
        next: Some(Cursor { key: "pd".into() }),
    };
    assert_eq!(chunk::check(&from, &good, 1, 2), Ok(()));
    let with = |at: usize, row: CopiedRow| {
        let mut chunk = good.clone();
        chunk.rows[at] = row;
        chunk
    };
    let next = |key: &'static str| Chunk {
        next: Some(Cursor { key: key.into() }),
        ..good.clone()
    };
    let less = |changes| Chunk {
        changes,
        ..good.clone()
    };
    let none = Chunk {
        rows: Vec::new(),
        next: Some(from.clone()),
        ..good.clone()
    };
    let refused = [
        (
            "before the cursor",
            with(0, row(&data("hello"), head(7))),
            "out of order",
        ),
        ("twice", with(1, row(&data("b"), head(7))), "out of order"),
        (
            "at the place of another",
            with(1, row(&[&data("c")[..7], b"d"].concat(), head(3))),
            "place of another",
        ),
        ("of no kind", with(2, row(b"xx", head(7))), "no known kind"),
        ("empty", with(0, row(b"", head(7))), "out of order"),
        (
            "no head",
            with(1, row(&data("c"), Bytes::new())),
            "a newer version",
        ),
        (
            "a later change",
            with(1, row(&data("c"), head(8))),
            "has not seen",
        ),
        ("fewer changes", less(6), "has not seen"),
        ("no end of changes", less(u64::MAX), "more changes"),
        (
            "an empty piece",
            with(2, row(b"pc\0\0\0\0", Bytes::new())),
            "not a piece",
        ),
        ("no number", with(2, row(b"pc", "v".into())), "not a piece"),
        (
            "a long piece",
            with(2, row(b"pc\0\0\0\0", vec![0; PIECE_BYTES + 1].into())),
            "not a piece",
        ),
        ("a session", with(2, row(b"sS", "v".into())), "session"),
        ("no progress", none, "no progress"),
        ("the next behind", next("kz"), "behind"),
        ("the last again", next("pc\0\0\0\0"), "behind"),
    ];
    for (what, chunk, reason) in refused {
        let found = chunk::check(&from, &chunk, 1, 2).expect_err(what);
        assert!(found.contains(reason), "{what}: {found}");
    }
}

/// A member of the new owner that restarts after every chunk accepts the same chunks as the others,
/// and has the same rows at the end.
#[test]
fn a_receiver_that_restarts_between_chunks_takes_what_the_others_take() {
    let mut world = two_groups(&[Some(1)]);
    let values: Vec<Bytes> = (0..8)
        .map(|n| Bytes::from(vec![n; 150_000 + usize::from(n)]))
        .collect();
    let session = fill(&mut world, 1, 0, 1, &values);
    world.configure(&[Some(2)], &[1, 2]);
    let mut installs = 0;
    world.finish_with(&[1, 2], |world| {
        for msg in std::mem::take(&mut world.flying) {
            let installs_now = matches!(&msg, Msg::Command(2, Command::Install { .. }));
            world.deliver(msg);
            if installs_now {
                installs += 1;
                world.group(2).restart(0);
            }
        }
    });
    assert!(installs >= 4, "{installs} chunks");

    // The other member applies the whole log without a restart.
    world.group(2).catch_up(1);
    let all = |member: usize| {
        let rows = &world.groups[&2].members[member].rows;
        rows.range(&[], &[0xff; 8], usize::MAX, usize::MAX).unwrap()
    };
    assert!(all(0) == all(1), "the members differ");
    for (n, value) in values.iter().enumerate() {
        let found = get(&mut world, 2, 0, key(0, 1, n));
        assert!(found == Response::Value(Some(value.clone())), "value {n}");
    }
    let key = key(0, 1, 0);
    write(&mut world, 2, session, 9, Op::Delete { key });
}

/// The time that a key has left when its shard is frozen starts again in the new group.
#[test]
fn a_key_keeps_the_time_that_it_has_left_when_its_shard_moves() {
    let mut world = two_groups(&[Some(1)]);
    let key = key(0, 1, 0);
    let set = Op::Redis(kv_redis::Op::Write(kv_redis::Write::Set {
        key: key.clone(),
        value: "v".into(),
        condition: kv_redis::op::Condition::Always,
        lifetime: kv_redis::op::Lifetime::Limited(1_000_000),
        reply: kv_redis::op::SetReply::Done,
    }));
    let shard = 0;
    let Response::Session(session) = world.group(1).serve(Request::Open { shard }, 1) else {
        panic!("no session")
    };
    write(&mut world, 1, session, 1, set);

    // The shard moves when 600 of 1000 seconds are left.
    world.group(1).time_ms += 400_000;
    world.configure(&[Some(2)], &[1, 2]);
    world.finish();
    assert_eq!(state(&world, 2, 0), ShardState::Serving);
    let group = world.group(2);
    let row = group.members[0].rows.get(&keys::data(0, 2, &key)).unwrap();
    let head = Head::from_row(&row.expect("the key is there")).expect("its own row");
    let left = head
        .deadline
        .expect("it expires")
        .saturating_sub(group.time_ms);
    assert!((590_000..=600_000).contains(&left), "{left} ms are left");
    let deadline = keys::deadline(0, 2, head.deadline.unwrap(), &keys::data(0, 2, &key));
    assert!(group.members[0].rows.get(&deadline).unwrap().is_some());
}
