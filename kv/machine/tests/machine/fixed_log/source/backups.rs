//! Logs a backup and the cuts of one group, and its restore into another.

use super::recorder::{Recorder, claim, seq};
use kv_machine::archive::Stamp;
use kv_machine::backup::{BackupStepReply, Load, Step};
use kv_machine::command::Command;
use kv_machine::record::{Record, Value};
use kv_machine::value::PIECE_BYTES;
use kv_redis::level::NEWEST;
use kv_wire::feed::Call;
use world::codec::decode;

pub fn record(log: &mut Recorder) {
    log.start(3, NEWEST, &[3, 3, 19]);
    log.fill();
    // Its records would have megabytes of zeros.
    log.redis(0, "del {b}sparse");
    let records = [backup(log), long_string()].concat();
    broken_holds(log);
    cuts(log);
    log.start(4, NEWEST, &[4, 4, 19]);
    log.subscribe();
    restore(log, &records);
}

/// The records of a short one of the strings that have pages.
fn long_string() -> Vec<Record> {
    let values = [
        Value::Page(0, vec![b'x'; PIECE_BYTES].into()),
        Value::Page(1, "end".into()),
        Value::long(PIECE_BYTES + 3),
    ];
    let record = |value| Record {
        key: "{b}sparse".into(),
        version: 7,
        expiry: None,
        value,
    };
    values.map(record).into()
}

fn step(log: &mut Recorder, step: Step) -> BackupStepReply {
    decode(&log.log(Command::Backup(step))).expect("a reply to a step")
}

/// Returns the index of the hold, unless it is refused.
fn hold(log: &mut Recorder, id: u128) -> Option<u64> {
    let (unix_ms, limit_ms) = (log.unix_ms(), 5000);
    match step(
        log,
        Step::Hold {
            id,
            unix_ms,
            limit_ms,
        },
    ) {
        BackupStepReply::Held(held) => Some(held.index),
        _ => None,
    }
}

fn backup(log: &mut Recorder) -> Vec<Record> {
    log.lock(1, kv_wire::step::Step::Begin(1, claim("incr {c}n")));
    let (id, index) = (1, hold(log, 1).expect("the first"));
    log.redis(0, "incr {b}k1");
    log.log(Command::Open { shard: 0 });
    log.log(Command::Expire { shard: 0 });
    log.feed(Call::Setting);
    hold(log, 2);
    for index in [index + 1, index, index] {
        step(log, Step::Resume { id, index });
    }
    hold(log, id);
    let state = log
        .member()
        .shared
        .pinned_states()
        .get(id, index)
        .expect("it is kept");
    let batch = state.batch(0, None).expect("a shard").expect("rows");
    assert_eq!(batch.next, None);
    let finished_ms = Some(log.unix_ms());
    step(log, Step::End { id, finished_ms });
    batch.records
}

fn broken_holds(log: &mut Recorder) {
    for id in 2..6 {
        let (index, finished_ms) = (hold(log, id).expect("the last is over"), None);
        match id {
            2 => log.elapsed_ms += 1998,
            3 => log.elapsed_ms += 1999,
            4 => log.term += 1,
            _ => _ = step(log, Step::End { id, finished_ms }),
        }
        log.redis(0, "incr {b}k1");
        step(log, Step::Resume { id, index });
    }
}

/// An archiver makes cuts, another takes over, and archiving ends.
fn cuts(log: &mut Recorder) {
    for (id, archiver) in (10..).zip([1, 1, 2, 1, 2]) {
        let stamp = Stamp {
            archiver,
            step: id as u64,
        };
        let (unix_ms, limit_ms, keep) = (log.unix_ms(), 5000, vec![id - 1]);
        let cut = Step::Cut {
            id,
            unix_ms,
            limit_ms,
            stamp,
            keep,
        };
        let held = step(log, cut.clone());
        step(log, cut);
        log.redis(0, "incr {b}k1");
        if let BackupStepReply::Held(held) = held {
            step(
                log,
                Step::Resume {
                    id,
                    index: held.index,
                },
            );
        }
        let (newest_ms, keep) = ((id < 14).then_some(unix_ms), vec![id]);
        step(
            log,
            Step::Archived {
                stamp,
                newest_ms,
                keep,
            },
        );
    }
}

fn restore(log: &mut Recorder, records: &[Record]) {
    step(log, Step::Restoring(Some(1 << 100)));
    let prepare = |shard, floor, renumber| Step::Prepare {
        shard,
        floor,
        renumber,
    };
    step(log, prepare(2, 1, false));
    step(log, prepare(0, u64::MAX, false));
    step(log, prepare(0, 1000, false));
    let BackupStepReply::Session(session) = step(log, prepare(0, 1 << 50, true)) else {
        panic!("the shard is served");
    };
    let load = |log: &mut Recorder, shard, seq, keep_existing, records: &[Record]| {
        let (unix_ms, records) = (log.unix_ms(), records.to_vec());
        step(
            log,
            Step::Load(Load {
                shard,
                seq,
                unix_ms,
                keep_existing,
                records,
            }),
        );
    };
    let page = records.iter().position(Record::is_page).expect("a list");
    let (front, back) = records.split_at(page + 1);
    let heads = records
        .iter()
        .filter(|one| !one.is_page() && one.bytes() < 1000);
    let heads: Vec<Record> = heads.cloned().collect();
    load(log, 0, seq(session, 1), false, front);
    load(log, 0, seq(session, 2), false, back);
    log.read_back();
    for (shard, number, keeps) in [
        (0, 3, true),
        (0, 3, false),
        (0, 4, false),
        (0, 9, true),
        (1, 5, true),
        (2, 5, true),
    ] {
        load(log, shard, seq(session, number), keeps, &heads);
    }
    load(log, 0, seq(1, 1), false, &heads);
    log.log(Command::Quota {
        disks: [(1, 1)].into(),
    });
    load(log, 0, seq(session, 5), false, &heads);
    log.lock(0, kv_wire::step::Step::Begin(1, claim("get {b}k1")));
    load(log, 0, seq(session, 5), false, &heads);
    step(log, Step::Restoring(None));
}
