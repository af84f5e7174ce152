//! The bytes of the messages that release 0.6.0 adds. Lines are added here, and never changed.

use super::golden_feeds::has;
use super::redis::op;
use kv_machine::clocks::Readings;
use kv_machine::command::Command;
use kv_machine::copy_passes::Position;
use kv_machine::wire::moves::MoveRequest;
use kv_redis::Reply;
use kv_redis::channels::Note;
use kv_redis::popped::{Expiry, PopEvent};
use kv_wire::api::Op;
use kv_wire::lock_queue::{NumberedQueueRequest, QueueRequest, QueueStatus, Ticket, WaitCondition};
use kv_wire::read_only::copier_secret;
use kv_wire::step::{Share, Step, StepReply};
use kv_wire::txn::effects::Effects;
use kv_wire::txn::{Audience, Call, Change, Delta, Notice, Part, TxnId};
use kv_wire::txn_batch::{EncodedJob, JobsRequest};
use raft::replica::ClockOffset;
use raft::session::Seq;
use std::sync::Arc;

#[test]
fn golden_clocks() {
    let heard = ClockOffset {
        least: -2,
        most: 300,
    };
    let readings = Readings([(1, Some(heard)), (2, None)].into());
    has(Command::Clocks(readings), "22 02 01 01 03 d804 02 00");
    has(Call::AwaitTime(300), "10 ac02");
    let until = Reply::Until {
        unix_ms: 300,
        seconds: true,
    };
    has(until, "0d d804 01");
}

#[test]
fn golden_numbered_lock_queues() {
    let poll = |wants| {
        Call::NumberedQueue(NumberedQueueRequest {
            queue: QueueRequest {
                keys: vec!["k".into()],
                ticket: Ticket { time: 2, name: 3 },
                is_in_order: true,
                is_patient: false,
            },
            number: 4,
            hold_ms: 250,
            condition: wants,
        })
    };
    has(poll(WaitCondition::Turn), "0e 01016b02030100 04 fa01 00");
    has(
        poll(WaitCondition::TurnOrBlockedKeys),
        "0e 01016b02030100 04 fa01 01",
    );
    has(poll(WaitCondition::AnyKey), "0e 01016b02030100 04 fa01 02");
    let queue_status = QueueStatus {
        is_turn: true,
        highest_ticket_time: 2,
        lasting_keys: vec!["k".into()],
        lowest_holder_primary: Some(3),
        is_overtaken: false,
    };
    has(
        StepReply::NumberedQueueStatus(queue_status.into(), vec!["l".into()]),
        "14 010201016b010300 01016c",
    );
}

#[test]
fn golden_aged_jobs() {
    let jobs = JobsRequest {
        seq: Seq {
            session: 4,
            seq: 3,
            acked: 2,
        },
        jobs: vec![EncodedJob {
            program: "p".into(),
            follows: true,
        }],
        locks: false,
    };
    has(
        Call::AgedJobs(jobs.into(), vec![300], 5),
        "0f 0403020101700100 01ac02 05",
    );
}

/// Shards know the transactions of a copier by the upper half of their secrets.
#[test]
fn golden_secret_of_a_copier() {
    assert_eq!(copier_secret(0x0102_0304_0506_0708), 0xc091_e2f0_0102_0304);
}

fn redis_op(line: &str) -> kv_redis::Op {
    match op(line) {
        Op::Redis(op) => op,
        other => panic!("{other:?}"),
    }
}

/// The stamp of a command has a decoder of its own, so these bytes are also read back.
#[track_caller]
fn has_both_ways(op: kv_redis::Op, bytes: &str) {
    has(&op, bytes);
    assert_eq!(postcard::from_bytes(&world::codec::encode(&op)), Ok(op));
}

/// The last bytes are the protocol, the level with the attempt, the seed, and the stamp of the pop.
#[test]
fn golden_pops_and_their_returns() {
    let stamped = |line| {
        let mut pop = redis_op(line).words().expect("a pop").clone();
        pop.stamp_pop(300, Arc::new(()));
        pop
    };
    let returned = |line, reply| stamped(line).return_of(&reply).expect("a return");
    has_both_ways(
        stamped("lpop k").into(),
        "0118 02 046c706f70 016b 00 00 00 ac02",
    );
    has_both_ways(
        returned("lpop k", Reply::bulk("a")),
        "0118 03 056c70757368 016b 0161 00 34 00 ac02",
    );
    has_both_ways(
        returned("rpop k", Reply::bulk("a")),
        "0118 03 057270757368 016b 0161 00 34 00 ac02",
    );
    has_both_ways(
        returned("spop k", Reply::bulk("a")),
        "0118 03 0473616464 016b 0161 00 34 00 ac02",
    );
    let scored = Reply::Array(vec![Reply::bulk("a"), Reply::Double("1".into())]);
    has_both_ways(
        returned("zpopmin k", scored),
        "0118 05 047a616464 016b 026e78 0131 0161 00 34 00 ac02",
    );
}

/// An entry with a note of each kind for the returns of pops.
pub(super) fn pop_events() -> Command {
    let (ms, unix_ms) = (4, Some(5));
    let events = [
        PopEvent::Popped(300, Some(Expiry { ms, unix_ms })),
        PopEvent::Cancelled,
        PopEvent::Removed(vec![6]),
        PopEvent::Expires(None),
        PopEvent::Extended(Expiry { ms, unix_ms }),
    ];
    let notes = events.map(|event| Note::Returns("k".into(), event.into()));
    let part = Part {
        notes: notes.into(),
        ..Part::default()
    };
    Command::Notice {
        shard: 7,
        id: TxnId {
            primary: 1,
            version: 2,
            secret: 3,
        },
        notice: Notice::Finish(part.into()),
    }
}

#[test]
fn golden_notes_for_the_returns_of_pops() {
    has(
        pop_events(),
        "15 07 010203 03 00 05 02016b 00ac0201040105 02016b 01 02016b 020106 02016b 0300 \
         02016b 04040105",
    );
    let audience = Audience {
        watched: true,
        subscribers: [2, 3],
    }
    .with_pops();
    has(audience, "01 02 83808080808080808001");
    assert_eq!(
        [false, true].map(|sharded| audience.reached(sharded)),
        [2, 3]
    );
}

#[test]
fn golden_scans_with_short_cursors() {
    let scan = |line| redis_op(line).corrected(6);
    has_both_ways(
        scan("hscan k 0"),
        "0018 03 05687363616e 016b 0130 00 30 00 00",
    );
    has_both_ways(
        scan("sscan k 0"),
        "0018 03 05737363616e 016b 0130 00 30 00 00",
    );
    has_both_ways(
        scan("zscan k 0"),
        "0018 03 057a7363616e 016b 0130 00 30 00 00",
    );
}

#[test]
fn golden_streams_of_rows() {
    let request = MoveRequest::CopyOn {
        shard: 9,
        from: Position::start(1, 2),
        level: 6,
        stream: 300,
    };
    has(request, "07 09 010200 06 ac02");
}

/// The change of one byte in the middle of a string.
fn delta() -> Change {
    let old = Vec::from_iter(0..200);
    let new = [&old[..100], &[0xff], &old[101..]].concat();
    let delta = Delta::of(&Change::Set(new.into(), None), |_| Some(old.clone().into()));
    delta.expect("it saves much")
}

/// The effects of a script, with a delta.
pub(super) fn effects_with_a_delta() -> Command {
    let part = Part {
        changes: [("k".into(), delta())].into(),
        notes: Vec::new(),
    };
    let effects = Effects {
        parts: [(0, Arc::new(part))].into(),
        ..Effects::default()
    };
    Command::Step {
        shard: 0,
        seq: None,
        step: Step::Shared(vec![Share::Effects(effects.into())]).into(),
    }
}

#[test]
fn golden_deltas() {
    has(delta(), "04 00 01 01 00 c801 02 000064 01ff6563 00 00");
}

fn touch() -> kv_redis::Op {
    kv_redis::Op::Read(kv_redis::Read::Touch(vec!["k".into()]))
}

pub(super) fn write_with_a_touch() -> Command {
    Command::Write {
        shard: 0,
        seq: Seq {
            session: 1,
            seq: 1,
            acked: 0,
        },
        ops: vec![Op::Redis(touch())],
    }
}

#[test]
fn golden_touches() {
    has_both_ways(touch(), "0019 01 016b");
}

#[test]
fn a_touch_travels_as_an_exists_below_level_6() {
    let parsed = |name: &'static str, level| {
        let request = [name, "k"].map(bytes::Bytes::from);
        let row = kv_redis::table::resolve(&request).expect("a command");
        let kv_redis::table::Action::Parse(parser) = row.action else {
            panic!("{name} is no command on keys")
        };
        parser.parse_corrected(&request, kv_redis::parse::Clock { unix_ms: 0 }, level)
    };
    assert_eq!(parsed("TOUCH", 5), Ok(redis_op("exists k")));
    assert_eq!(parsed("TOUCH", 6), Ok(touch()));
    assert_eq!(parsed("EXISTS", 6), Ok(redis_op("exists k")));
}
