//! The log of commands: repeated commands, replicas that agree, and bytes that must not change.

use crate::common::{StateMachine, addresses, join, leave, settled};
use ctrler::access::secret::{self, ClusterSecret};
use ctrler::leases::Leases;
use ctrler::machine::{ClusterInfo, Command, CommandV1, Controller, LEVEL};
use ctrler_client::api::{Change, Request, Response};
use ctrler_client::config::MembershipIndex;
use raft::machine::Machine;
use raft::session::{Refusal, Seq};
use raft::store::{Rows, StoreError};
use world::net::trust::Secret;

#[test]
fn a_repeated_change_is_applied_once() {
    let mut state = StateMachine::new(10);
    let session = state.open();
    let seq = |seq, acked| Seq {
        session,
        seq,
        acked,
    };
    let first = CommandV1::Write(seq(1, 0), join(&[1]));
    assert_eq!(state.apply(first.clone()), Response::Done(1));
    assert_eq!(
        state.apply(first.clone()),
        Response::Done(1),
        "the stored reply, not \"a member already\""
    );
    let pin = CommandV1::Write(seq(2, 0), Change::Move(3, 1));
    assert_eq!(state.apply(pin.clone()), Response::Done(2));
    assert_eq!(
        state.apply(pin.clone()),
        Response::Done(2),
        "no second configuration"
    );
    assert_eq!(state.apply(first.clone()), Response::Done(1));
    state.reload();
    assert_eq!(
        state.apply(pin),
        Response::Done(2),
        "sessions survive a restart"
    );

    // A refusal is stored like any other reply. The repeated change is refused although it would
    // succeed by now.
    let bad = CommandV1::Write(seq(3, 1), leave(&[2]));
    assert!(matches!(state.apply(bad.clone()), Response::Invalid(_)));
    state.done(join(&[2]));
    assert!(matches!(state.apply(bad), Response::Invalid(_)));
    assert_eq!(state.config(None).num, 3);

    // The session refuses numbers that it does not expect.
    assert_eq!(state.apply(first), Response::Refused(Refusal::Stale));
    let gap = CommandV1::Write(seq(9, 0), leave(&[1]));
    assert_eq!(state.apply(gap), Response::Refused(Refusal::Gap(3)));
    let unknown = Seq {
        session: 999,
        seq: 1,
        acked: 0,
    };
    let expired = Response::Refused(Refusal::SessionExpired);
    assert_eq!(state.apply(CommandV1::Write(unknown, leave(&[1]))), expired);
    assert_eq!(state.config(None).num, 3);
}

/// A random log of all kinds of commands of a feature level, with garbage between them.
fn log(seed: u64, level: u32) -> Vec<Vec<u8>> {
    let mut state = seed;
    let mut draw = |below: u64| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    let mut log = vec![
        Command::encode(CommandV1::Bootstrap(ClusterInfo {
            cluster: 7,
            shards: 100,
        }))
        .to_vec(),
    ];
    if level > 1 {
        log.push(Command::encode(CommandV1::Level(level)).to_vec());
    }
    log.extend((0..3).map(|_| Command::encode(CommandV1::Open).to_vec()));
    let mut next = [1u64; 4];
    for _ in 0..600 {
        let session = 1 + draw(4);
        let seq = &mut next[session as usize - 1];
        let header = Seq {
            session,
            seq: *seq,
            acked: *seq - 1 - draw(2).min(*seq - 1),
        };
        *seq += u64::from(draw(5) != 0);
        let change = match draw(4 + u64::from(level.min(2))) {
            0 | 1 => join(&[1 + draw(20), 1 + draw(20)]),
            2 => leave(&[1 + draw(20)]),
            3 => Change::Move(draw(105) as u32, 1 + draw(20)),
            5 => {
                let server = format!("s{}:1", draw(30));
                let at = (draw(4) > 0).then(|| (draw(2), draw(50)));
                addresses(1 + draw(20), &[&server], at)
            }
            _ => settled(1 + draw(20), draw(30), draw(2) == 0),
        };
        log.push(Command::encode(CommandV1::Write(header, change)).to_vec());
        if draw(20) == 0 {
            log.push((0..draw(40)).map(|_| draw(256) as u8).collect());
        }
    }
    log
}

/// The answer of the first two releases to a command that they do not know.
fn unknown() -> bytes::Bytes {
    let why = "a command that this version does not know";
    world::codec::encode(&Response::Malformed(why.to_owned()))
}

/// Applies a command. Garbage, at which a controller stops, is skipped as those releases do.
fn apply_or_skip(state: &mut StateMachine, command: &[u8]) -> bytes::Bytes {
    if world::codec::decode::<Command>(command).is_some() {
        return state.apply_raw(command);
    }
    state.at.index += 1;
    state.at.time_ms += 10;
    unknown()
}

#[test]
fn two_replicas_agree_on_every_reply_and_row() {
    for seed in 0..8 {
        let (mut one, mut two) = (
            StateMachine::not_bootstrapped(),
            StateMachine::not_bootstrapped(),
        );
        for (place, command) in log(seed, LEVEL).iter().enumerate() {
            // One of them restarts every 97 commands.
            if place % 97 == 0 {
                two.reload();
            }
            assert_eq!(
                apply_or_skip(&mut one, command),
                apply_or_skip(&mut two, command),
                "seed {seed}, place {place}"
            );
            assert_eq!(
                one.rows.digest(),
                two.rows.digest(),
                "seed {seed}, place {place}"
            );
        }
        assert_eq!(one.all_rows(), two.all_rows());
        assert_eq!(one.config(None), two.config(None));
        assert!(one.config(None).num > 50);
    }
}

/// Controllers of different builds apply the same log, and must compute the same answers and rows,
/// including assignments and limits. A change of any of them needs a new feature level. Each level
/// adds its digests here, and none is ever changed.
#[test]
fn a_log_has_the_same_effect_in_every_build() {
    assert_eq!(LEVEL, 6, "a level that is released adds its digests here");
    let digests = |level| {
        let (mut state, mut answers) = (StateMachine::not_bootstrapped(), Rows::in_memory());
        for (place, command) in log(1, level).iter().enumerate() {
            let answer = apply_or_skip(&mut state, command);
            answers.put(&place.to_be_bytes(), &answer).unwrap();
        }
        (state.rows.digest(), answers.digest())
    };
    assert_eq!(digests(1), (0x8ea5069adaa6a4b7, 0xc981fa7d5af55cca));
    assert_eq!(digests(2), (0x89007007558a760b, 0xf526effe312b9f36));
    assert_eq!(digests(3), (0x6368246db4e3c6b7, 0xf526effe312b9f36));
    assert_eq!(digests(4), (0x6728a5c40e1d90ff, 0xf526effe312b9f36));
    assert_eq!(digests(5), (0x6e9e9315c2575f92, 0xf526effe312b9f36));
}

/// Controllers of different builds apply the same entry. So a build that knows a command of a
/// higher level answers as one that does not.
#[test]
fn a_command_above_the_level_is_answered_as_an_unknown_one() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1]));
    let before = state.all_rows();
    let session = state.session();
    let seq = Seq {
        session,
        seq: 2,
        acked: 1,
    };
    let report = CommandV1::Write(seq, addresses(1, &["a:1"], None));
    assert_eq!(state.apply_raw(&Command::encode(report.clone())), unknown());
    assert_eq!(state.all_rows(), before);
    // Its number was not used.
    assert_eq!(state.apply(CommandV1::Level(2)), Response::Done(1));
    assert_eq!(state.apply(report), Response::Done(1));
}

/// Controllers of a newer build may carry such a command out.
#[test]
fn an_entry_that_does_not_decode_stops_the_controller() {
    let mut state = StateMachine::new(10);
    let before = state.all_rows();
    let long = [&Command::encode(CommandV1::Open)[..], &[0]].concat();
    for unknown in [&[][..], &[0], &[1], &[0, 99], &[255; 40], &[0, 0, 1], &long] {
        let stopped = state.machine.apply(&mut state.rows, state.at, unknown);
        assert!(
            matches!(stopped, Err(StoreError::Unreadable { index }) if index == state.at.index),
            "{unknown:?}: {stopped:?}"
        );
    }
    assert_eq!(state.all_rows(), before);
}

/// An old build in a newer cluster stops, and leaves its state unchanged.
#[test]
fn a_level_that_this_build_does_not_know_stops_it_and_prevents_its_start() {
    let mut state = StateMachine::new(10);
    assert_eq!(state.apply(CommandV1::Level(LEVEL)), Response::Done(0));
    assert!(matches!(
        state.apply(CommandV1::Level(LEVEL)),
        Response::Invalid(_)
    ));
    let before = state.all_rows();
    let newer = Command::encode(CommandV1::Level(LEVEL + 1));
    let refused = state.machine.apply(&mut state.rows, state.at, &newer);
    assert!(matches!(
        refused,
        Err(StoreError::Newer { level, known }) if (level, known) == (LEVEL + 1, LEVEL)
    ));
    assert_eq!(state.all_rows(), before);

    // The state of a controller that did apply it, with rows that this build may not know.
    state.rows.put(b"l", &[0, (LEVEL + 1) as u8]).unwrap();
    state.rows.put(b"b", b"of a newer version").unwrap();
    let refused = Controller::default().load(&state.rows);
    assert!(matches!(refused, Err(StoreError::Newer { .. })));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// These bytes are in logs and on the wire. A change of any of them needs a new version.
#[test]
fn golden_bytes() {
    let info = ctrler_client::config::Group {
        servers: vec!["a:1".into()],
        uid: 3,
    };
    let write = |change| {
        Command::encode(CommandV1::Write(
            Seq {
                session: 4,
                seq: 300,
                acked: 2,
            },
            change,
        ))
    };
    let group_map = [(5, info.clone())].into();
    let report = Change::Settled {
        group: 5,
        info,
        through: 6,
        holds: true,
    };
    let located = addresses(5, &["a:1"], Some((1, 300)));
    let commands = [
        (
            Command::encode(CommandV1::Bootstrap(ClusterInfo {
                cluster: 1,
                shards: 10,
            })),
            "0000010a",
        ),
        (Command::encode(CommandV1::Open), "0001"),
        (Command::encode(CommandV1::Close(9)), "000209"),
        (
            write(Change::Join(group_map)),
            "000304ac02020001050103613a3103",
        ),
        (write(Change::Leave(vec![5, 6])), "000304ac020201020506"),
        (write(Change::Move(7, 5)), "000304ac0202020705"),
        (write(report), "000304ac020203050103613a31030601"),
        (write(located), "000304ac020205050103613a31ed070101ac02"),
        (Command::encode(CommandV1::Level(2)), "000402"),
        (
            Command::encode(CommandV1::ForgetCancels(vec![(3, 4)])),
            "000a010304",
        ),
    ];
    for (bytes, golden) in commands {
        assert_eq!(hex(&bytes), golden);
    }
    let requests = [
        (Request::Query(None), "0000"),
        (Request::Query(Some(3)), "000103"),
        (Request::Open, "01"),
        (Request::Record(3), "0303"),
        (Request::Records, "04"),
        (Request::Cluster, "05"),
        (Request::Status, "06"),
        (Request::Close(1), "0701"),
        (Request::Membership(3), "0c03"),
    ];
    for (request, golden) in requests {
        assert_eq!(hex(&postcard::to_vec(&request).unwrap()), golden);
    }
    let responses = [
        (
            Response::Config(ctrler_client::config::Config::default()),
            "000000000000",
        ),
        (Response::Session(1), "0101"),
        (Response::Done(300), "02ac02"),
        (Response::Invalid("x".into()), "030178"),
        (Response::Refused(Refusal::Gap(2)), "040202"),
        (Response::Record(None), "0500"),
        (Response::Records([].into()), "0600"),
        (
            Response::Cluster {
                cluster: 1,
                shards: 2,
                latest: 3,
            },
            "07010203",
        ),
        (Response::NotLeader(Some((1, "x".into()))), "0901010178"),
        (Response::Busy, "0a"),
        (Response::Unknown, "0b"),
        (Response::Malformed("x".into()), "0c0178"),
        (Response::Full("x".into()), "100178"),
        (
            Response::Membership(Some(MembershipIndex { era: 1, index: 2 })),
            "11010102",
        ),
    ];
    for (response, golden) in responses {
        assert_eq!(hex(&postcard::to_vec(&response).unwrap()), golden);
    }
}

/// The stored bytes after one join and one move.
#[test]
fn golden_rows() {
    let mut state = StateMachine::new(10);
    state.done(Change::Join(
        [(
            5,
            ctrler_client::config::Group {
                servers: vec!["a:1".into()],
                uid: 3,
            },
        )]
        .into(),
    ));
    state.done(Change::Move(2, 5));
    let rows: Vec<String> = state
        .all_rows()
        .iter()
        .filter(|(key, _)| key[0] != b's')
        .map(|(key, value)| format!("{}{} {}", key[0] as char, hex(&key[1..]), hex(value)))
        .collect();
    let golden = [
        "b 004d0a",
        "c0000000000000000 0000010a0000010a000000",
        "c0000000000000001 0101000a0105010a010105000000",
        "c0000000000000002 01000000000001020100",
        "j00000000000000050000000000000001 000103613a3103",
        "n 0002",
        "r0000000000000005 000103613a3103000000",
    ];
    assert_eq!(rows, golden);
}

/// The cluster's secret in the log, in its row, and in the answer that other servers fetch.
#[test]
fn golden_secret() {
    const TEXT: &[u8] = b"0123456789abcdef0123456789abcdef";
    assert_eq!(secret::CHANNEL, 11);
    let mut state = StateMachine::new(10);
    state.apply(CommandV1::Level(6));
    for (is_everywhere, flag) in [(false, "00"), (true, "01")] {
        let golden = format!("20{}{flag}", hex(TEXT));
        let own = ClusterSecret {
            secret: Secret::parse(TEXT).unwrap(),
            is_everywhere,
        };
        let answer = world::codec::encode(&Some(&own));
        assert_eq!(hex(&answer), format!("01{golden}"));
        let command = Command::encode(CommandV1::Secret(own));
        assert_eq!(hex(&command), format!("000b{golden}"));
        assert_eq!(hex(&state.apply_raw(&command)), "0001");
        let row = state.rows.get(b"k").unwrap().expect("the secret's row");
        assert_eq!(hex(&row), format!("00{golden}"));
    }
}

/// The setting for leases in the log and in its row. Only its next version takes effect.
#[test]
fn golden_leases() {
    let command = |version, is_on| Command::encode(CommandV1::Leases(Leases { version, is_on }));
    let row = |state: &StateMachine| state.rows.get(b"e").unwrap().map(|row| hex(&row));
    assert_eq!(hex(&command(1, true)), "000c0101");
    let mut state = StateMachine::new(10);
    state.apply(CommandV1::Level(5));
    state.apply_raw(&command(1, true));
    state.apply(CommandV1::Level(6));
    assert_eq!(row(&state), None);
    for _ in 0..2 {
        assert_eq!(hex(&state.apply_raw(&command(1, true))), "0001");
        assert_eq!(row(&state).as_deref(), Some("000101"));
    }
    assert_eq!(hex(&state.apply_raw(&command(2, false))), "0001");
    for version in [1, 2, 4] {
        assert!(hex(&state.apply_raw(&command(version, true))).starts_with("01"));
        assert_eq!(row(&state).as_deref(), Some("000200"));
    }
}
