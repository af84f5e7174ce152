//! Clients' operations, their limits, sessions and feature levels.

use super::harness::{One, append, cas, delete, put};
use bytes::Bytes;
use kv_machine::KvMachine;
use kv_machine::command::{Ack, Command, Enter};
use kv_machine::keys::{LAYOUT, META};
use kv_machine::member_shared::MemberShared;
use kv_machine::query::{Query, Timed};
use kv_machine::state::{Meta, Row, ShardRange};
use kv_redis::level::{BASELINE, NEWEST};
use kv_wire::api::{
    MAX_BATCH, MAX_FOUND_BYTES, MAX_KEY, MAX_VALUE, Op, Outcome, Response, ShardState, check_write,
};
use proptest::prelude::*;
use raft::session::Refusal;
use raft::store::StoreError;
use raft::{LogPosition, Machine};
use std::sync::Arc;

#[test]
fn operations_do_what_they_say() {
    let mut one = One::new();
    let s = one.open();
    let mut seq = 0;
    let mut run = |one: &mut One, op| {
        seq += 1;
        match one.write(s, seq, vec![op]) {
            Response::Written(mut outcomes) if outcomes.len() == 1 => outcomes.remove(0),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(
        run(&mut one, append("k", "ab")),
        Outcome::Written { len: 2 }
    );
    assert_eq!(run(&mut one, append("k", "c")), Outcome::Written { len: 3 });
    assert_eq!(one.get("k"), Some("abc".into()));
    assert_eq!(run(&mut one, put("k", "x")), Outcome::Written { len: 1 });
    assert_eq!(
        run(&mut one, cas("k", Some("x"), Some("y"))),
        Outcome::Swapped
    );
    let mismatch = Outcome::Mismatch {
        exists: true,
        actual: Some("y".into()),
    };
    assert_eq!(run(&mut one, cas("k", Some("x"), Some("z"))), mismatch);
    assert_eq!(run(&mut one, cas("k", None, Some("z"))), mismatch);
    assert_eq!(run(&mut one, cas("k", Some("y"), None)), Outcome::Swapped);
    assert_eq!(one.get("k"), None);
    let absent = Outcome::Mismatch {
        exists: false,
        actual: None,
    };
    assert_eq!(run(&mut one, cas("k", Some(""), Some("z"))), absent);
    assert_eq!(run(&mut one, cas("k", None, Some(""))), Outcome::Swapped);
    assert_eq!(one.get("k"), Some("".into()));
    assert_eq!(
        run(&mut one, delete("k")),
        Outcome::Deleted { existed: true }
    );
    assert_eq!(
        run(&mut one, delete("k")),
        Outcome::Deleted { existed: false }
    );
    assert_eq!(one.get("k"), None);
    let shard = &one.page().shards[0];
    assert_eq!(
        (shard.keys, shard.bytes, shard.state),
        (0, 0, ShardState::Serving)
    );
}

#[test]
fn a_batch_is_all_or_nothing_and_sees_itself() {
    let mut one = One::new();
    let s = one.open();
    let done = one.write(
        s,
        1,
        vec![
            put("a", "1"),
            append("a", "2"),
            cas("a", Some("12"), Some("3")),
            delete("b"),
            put("b", ""),
        ],
    );
    let expected = vec![
        Outcome::Written { len: 1 },
        Outcome::Written { len: 2 },
        Outcome::Swapped,
        Outcome::Deleted { existed: false },
        Outcome::Written { len: 0 },
    ];
    assert_eq!(done, Response::Written(expected));
    let failed = one.write(s, 2, vec![put("a", "x"), cas("b", None, None), delete("a")]);
    let mismatch = Outcome::Mismatch {
        exists: true,
        actual: Some("".into()),
    };
    assert_eq!(
        failed,
        Response::Written(vec![Outcome::Aborted, mismatch, Outcome::Aborted])
    );
    assert_eq!(
        (one.get("a"), one.get("b")),
        (Some("3".into()), Some("".into()))
    );
    let shard = &one.page().shards[0];
    assert_eq!((shard.keys, shard.bytes), (2, 3));
}

#[test]
fn limits_are_refused_with_a_reason() {
    let key = |len: usize| Bytes::from(vec![b'k'; len]);
    let put = |k: usize, v: usize| Op::Put {
        key: key(k),
        value: Bytes::from(vec![0; v]),
    };
    assert!(check_write(&[put(MAX_KEY, MAX_VALUE)]).is_ok());
    assert!(check_write(&[put(MAX_KEY + 1, 0)]).is_err());
    assert!(check_write(&[put(1, MAX_VALUE + 1)]).is_err());
    assert!(check_write(&[put(1, MAX_VALUE), put(1, MAX_VALUE)]).is_err());
    assert!(check_write(&vec![put(1, 0); MAX_BATCH]).is_ok());
    assert!(check_write(&vec![put(1, 0); MAX_BATCH + 1]).is_err());

    let mut one = One::new();
    let s = one.open();
    let refused = one.write(s, 1, vec![put(MAX_KEY + 1, 0)]);
    assert!(matches!(refused, Response::Invalid(_)), "{refused:?}");

    // The refused write has not used up its number.
    let half = Bytes::from(vec![b'v'; MAX_VALUE / 2 + 1]);
    let append = Op::Append {
        key: "k".into(),
        value: half,
    };
    let len = MAX_VALUE as u64 / 2 + 1;
    assert_eq!(
        one.write(s, 1, vec![append.clone()]),
        Response::Written(vec![Outcome::Written { len }])
    );
    let large = one.write(s, 2, vec![delete("other"), append]);
    let Response::Written(outcomes) = large else {
        panic!("{large:?}")
    };
    assert_eq!(outcomes[0], Outcome::Aborted);
    assert!(matches!(outcomes[1], Outcome::TooLarge(_)));
    assert_eq!(one.get("k").map(|v| v.len() as u64), Some(len));
}

/// Every member executes a write in one uninterrupted step, and a short write may access long
/// values.
#[test]
fn a_short_write_to_many_long_values_is_refused() {
    let mut one = One::new();
    let s = one.open();
    let most = MAX_FOUND_BYTES / MAX_VALUE;
    let key = |n: usize| n.to_string();
    for n in 0..=most {
        let put = Op::Put {
            key: key(n).into(),
            value: Bytes::from(vec![0; MAX_VALUE - 1]),
        };
        one.write(s, n as u64 + 1, vec![put]);
    }
    let delete = |n: usize| Op::Delete { key: key(n).into() };
    let deletes = |keys: usize| (0..keys).map(delete).collect();
    let seq = most as u64 + 2;
    let Response::Written(outcomes) = one.write(s, seq, deletes(most + 1)) else {
        panic!("not written")
    };
    assert!(matches!(outcomes[most], Outcome::TooLarge(_)));
    assert_eq!(outcomes[..most], vec![Outcome::Aborted; most]);
    let unchanged = one.get("0").map(|v| v.len());
    assert_eq!(unchanged, Some(MAX_VALUE - 1));

    // An append accesses only the end of a value.
    let append = |n: usize| Op::Append {
        key: key(n).into(),
        value: "b".into(),
    };
    let all = one.write(s, seq + 1, (0..=most).map(append).collect());
    let len = MAX_VALUE as u64;
    assert_eq!(
        all,
        Response::Written(vec![Outcome::Written { len }; most + 1])
    );
    let existed = Outcome::Deleted { existed: true };
    let gone = one.write(s, seq + 2, deletes(most));
    assert_eq!(gone, Response::Written(vec![existed; most]));
}

#[test]
fn a_repeated_write_gets_its_reply_and_does_nothing() {
    let mut one = One::new();
    let s = one.open();
    let first = one.write(s, 1, vec![append("k", "a")]);
    let digest = one.get("k");
    assert_eq!(one.write(s, 1, vec![append("k", "a")]), first);
    assert_eq!(one.get("k"), digest);
    assert_eq!(
        one.write(s, 3, vec![append("k", "c")]),
        Response::Refused(Refusal::Gap(1))
    );
    assert_eq!(
        one.write(99, 1, vec![append("k", "c")]),
        Response::Refused(Refusal::SessionExpired)
    );

    // A failed comparison keeps its reply, even if it would succeed now.
    let failed = one.write(s, 2, vec![cas("k", Some("zz"), Some("y"))]);
    let other = one.open();
    one.write(other, 1, vec![put("k", "zz")]);
    assert_eq!(
        one.write(s, 2, vec![cas("k", Some("zz"), Some("y"))]),
        failed
    );
    assert_eq!(one.get("k"), Some("zz".into()));
    assert_eq!(
        one.write(s, 1, vec![append("k", "a")]),
        Response::Refused(Refusal::Stale)
    );
}

#[test]
fn nothing_is_served_before_bootstrap_nor_before_the_first_configuration() {
    let mut one = One::not_bootstrapped();
    assert_eq!(one.client(&Command::Open { shard: 0 }), Response::Busy);
    let enter = Command::Enter(Enter {
        num: 1,
        owners: vec![ShardRange {
            shards: 1,
            owner: Some(1),
        }],
        uids: vec![(1, 7)],
    });
    assert!(matches!(
        Ack::from_bytes(&one.apply(&enter.to_bytes())),
        Ack::Refused(_)
    ));
    assert_eq!(
        Ack::from_bytes(&one.apply(&Command::Bootstrap { id: 7 }.to_bytes())),
        Ack::Done
    );

    // Only the first bootstrap id counts.
    let again = one.apply(&Command::Bootstrap { id: 8 }.to_bytes());
    assert!(matches!(Ack::from_bytes(&again), Ack::Refused(_)));
    assert_eq!(one.page().uid, Some(7));
    let refused = Response::WrongGroup {
        config: 0,
        owner: None,
    };
    assert_eq!(one.client(&Command::Open { shard: 0 }), refused);
}

/// An older build stops when the others raise the level, and leaves the state unchanged.
#[test]
fn a_level_above_this_builds_ends_it_and_is_refused_at_the_next_start() {
    let mut one = One::new();
    let level = |level| Command::Level { level }.to_bytes();
    // A new group has the level of its first command, whatever level its members know.
    let meta = Meta::from_row(&one.rows.get(META).unwrap().unwrap()).unwrap();
    assert_eq!(meta.level, BASELINE);
    let same = Ack::from_bytes(&one.apply(&level(BASELINE)));
    assert!(matches!(same, Ack::Refused(_)), "the group has this level");

    // The command that raises it further is an error, which stops the replica.
    let at = LogPosition {
        index: one.index + 1,
        term: 1,
        time_ms: 0,
    };
    let refused = one
        .machine
        .apply(&mut one.rows, at, &level(NEWEST + 1))
        .expect_err("unknown here");
    assert!(
        matches!(refused, StoreError::Newer { level, known } if (level, known) == (NEWEST + 1, NEWEST)),
        "{refused}"
    );
    let unchanged = one.rows.get(META).unwrap().unwrap();
    assert_eq!(Meta::from_row(&unchanged).unwrap(), meta);

    // It does not load a state of that level either, and does not try to read its rows.
    let newer = Meta {
        level: NEWEST + 1,
        ..meta
    };
    one.rows.put(META, &newer.to_row()).unwrap();
    one.rows.put(LAYOUT, b"of a newer version").unwrap();
    let mut older = KvMachine::new(1, Arc::new(MemberShared::default()));
    let refused = older.load(&one.rows).expect_err("unknown here");
    assert!(matches!(refused, StoreError::Newer { .. }), "{refused}");
}

/// A newer build may have added a variant, or a field. Its members carry the command out.
#[test]
fn an_entry_that_does_not_decode_stops_the_member() {
    let open = Command::Open { shard: 0 }.to_bytes();
    for unknown in [[&open[..], &[0]].concat(), vec![100]] {
        let mut one = One::new();
        let before = one.rows.digest();
        let stopped = one.try_apply(&unknown);
        assert!(
            matches!(stopped, Err(StoreError::Unreadable { index: 3 })),
            "{stopped:?}"
        );
        assert_eq!(one.rows.digest(), before);
    }
}

#[test]
fn keys_of_other_shards_are_refused() {
    let mut one = One::not_bootstrapped();
    one.apply(&Command::Bootstrap { id: 7 }.to_bytes());
    let owners = vec![ShardRange {
        shards: 2,
        owner: Some(1),
    }];
    one.apply(
        &Command::Enter(Enter {
            num: 1,
            owners,
            uids: vec![(1, 7)],
        })
        .to_bytes(),
    );
    let of = |key: &str| kv_wire::slot::shard(key.as_bytes(), 2);
    let (here, there): (Vec<&str>, Vec<&str>) =
        ["a", "b", "c", "d"].iter().partition(|k| of(k) == 0);
    let s = one.open();
    assert!(matches!(
        one.write(s, 1, vec![put(here[0], ""), put(there[0], "")]),
        Response::Invalid(_)
    ));
    assert!(matches!(
        one.write(s, 1, vec![put(here[0], "")]),
        Response::Written(_)
    ));
    let query = Query::Get {
        shard: 0,
        key: there[0].into(),
    };
    let (_, response) = Timed::split(one.query(&query));
    let response: Response = postcard::from_bytes(&response).expect("a response");
    assert!(matches!(response, Response::Invalid(_)));

    // A shard that does not exist has no owner.
    let refused = Response::WrongGroup {
        config: 1,
        owner: None,
    };
    assert_eq!(one.client(&Command::Open { shard: 5 }), refused);
}

proptest! {
    /// Applying any bytes ends with a reply if they are a command, and otherwise stops the member.
    /// So does a level that this build does not know.
    #[test]
    fn any_bytes_are_a_command_or_unreadable(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        let command = Command::from_bytes(&bytes);
        prop_assume!(!matches!(command, Some(Command::Level { level }) if level > NEWEST));
        for mut one in [One::new(), One::not_bootstrapped()] {
            prop_assert_eq!(one.try_apply(&bytes).is_ok(), command.is_some());
            let _ = one.machine.read(&one.rows, 0, &bytes).expect("rows in memory");
        }
    }
}

/// If a caller gives up before its write was sent, the client uses up the number with an empty
/// write. Otherwise the later writes of the session would wait for that number.
#[test]
fn a_write_without_operations_takes_its_number_and_does_nothing() {
    let mut one = One::new();
    let s = one.open();
    assert_eq!(one.write(s, 1, Vec::new()), Response::Written(Vec::new()));
    assert_eq!(
        one.write(s, 2, vec![put("a", "1")]),
        Response::Written(vec![Outcome::Written { len: 1 }])
    );
    let late = one.write(s, 1, vec![put("a", "2")]);
    assert_eq!(late, Response::Refused(Refusal::Stale));
    assert_eq!(one.get("a"), Some("1".into()));
}
