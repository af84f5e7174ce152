//! Logs moves of shard 0: in copy passes and in chunks, whole and cut short, and between levels.

use super::recorder::{Recorder, claim, runs, seq};
use super::requests::ops;
use ctrler_client::config::{ConfigNum, GroupId};
use kv_machine::command::{Command, Skip};
use kv_machine::query::{PendingWork, PullReply, Query};
use kv_redis::Write;
use kv_redis::level::{BASELINE, NEWEST};
use kv_wire::api::Op;
use kv_wire::step::Step;
use kv_wire::txn::Notice;
use raft::Machine;

#[derive(Clone, Copy, PartialEq)]
pub enum Way {
    Chunks,
    CopyPasses,
    /// In copy passes, and the shard is frozen during the first.
    Frozen,
    /// In copy passes, and the shard is flushed during the first.
    Flushed,
    /// In copy passes, and the rest of the first is lost.
    Salvaged,
}

pub fn record(log: &mut Recorder) {
    log.start(6, NEWEST, &[5, 5, 6]);
    log.log(Command::Quota {
        disks: [(1, 1 << 20)].into(),
    });
    log.start(5, NEWEST, &[5, 5, 6]);
    log.subscribe();
    log.fill();
    let session = log.open(0);
    let ways = [Way::CopyPasses, Way::Frozen, Way::Salvaged, Way::Flushed];
    for (num, way) in (2..).zip(ways) {
        log.write(0, seq(session, num - 1), ops("incr {b}n"));
        let lock =
            (way != Way::Flushed).then(|| log.lock(0, Step::Begin(num, claim("incr {b}k5"))));
        let to = if log.group == 5 { 6 } else { 5 };
        hand_over(log, num, [to, 5, 6], way);
        log.write(0, seq(session, num - 1), ops("incr {b}n"));
        log.redis(0, "incr {b}k5");
        if let Some((id, _)) = lock {
            log.notice(0, id, Notice::Abort);
        }
        log.propose(Command::Expire { shard: 0 });
    }
    for owners in [[6, 5, 6], [5, 5, 19]] {
        let (owners, holders) = (runs(&owners), runs(&owners));
        log.twice(Command::Skip(Skip {
            from: 5,
            to: 9,
            owners,
            holders,
        }));
    }
    // Without an owner, with the same one again, and with another number of shards.
    for (num, owners) in [(10, &[0, 0, 0][..]), (11, &[5, 5, 19]), (12, &[5])] {
        log.enter(num, owners);
        log.redis(0, "incr {b}n");
    }

    in_chunks(log, [7, 8], [BASELINE, NEWEST]);
    in_chunks(log, [9, 10], [NEWEST, BASELINE]);
    in_chunks(log, [11, 12], [NEWEST, NEWEST]);
    to_older(log);
    cancelled(log);
}

/// A shard is frozen for an older group only while that can read all of it.
fn to_older(log: &mut Recorder) {
    let (shard, num) = (0, 2);
    for (group, request) in [
        (15, "set {b}k v"),
        (16, "sadd {b}k m"),
        (17, "hsetex {b}k ex 900 fields 1 f v"),
        (26, "json.set {b}k $ 1"),
    ] {
        log.start(group, NEWEST, &[group, group, 19]);
        log.redis(shard, request);
        log.enter(num, &[19, group, 19]);
        log.twice(Command::FreezePlain { shard, num });
        let turn = None;
        log.twice(Command::FreezeOlder { shard, num, turn });
    }
    for (group, request) in [
        (27, "hsetex {b}k ex 900 fields 1 f v"),
        (28, "json.set {b}k $ 1"),
    ] {
        log.start(group, NEWEST, &[group, group, 19]);
        log.redis(shard, request);
        log.enter(num, &[19, group, 19]);
        for level in BASELINE..=NEWEST {
            log.log(Command::FreezeFor {
                shard,
                num,
                turn: None,
                level,
            });
            log.redis(shard, "incr {b}n");
        }
    }
}

/// A move is cancelled after its first rows. The next owner fetches the shard from its keeper, with
/// a large transaction in it.
fn cancelled(log: &mut Recorder) {
    let (shard, num, [keeper, dropper, next]) = (0, 2, [20, 21, 22]);
    for group in [next, dropper, keeper] {
        log.start(group, NEWEST, &[keeper, dropper, next]);
    }
    log.subscribe();
    log.fill();
    let id = super::large::stage(log, 1);
    for group in [next, dropper, keeper] {
        log.group = group;
        log.enter(num, &[dropper, dropper, next]);
    }
    for _ in 0..2 {
        copy_part(log, num, [keeper, dropper], Way::CopyPasses);
    }
    for group in [next, keeper, dropper] {
        log.group = group;
        log.twice(Command::Cancel { shard, num, keeper });
        log.redis(shard, "incr {b}n");
    }
    sweep(log);
    let (num, owners, from) = (3, [next, dropper, next], keeper);
    log.group = next;
    log.enter(num, &owners);
    log.twice(Command::Redirect { shard, num, from });
    log.group = keeper;
    hand_over(log, num, owners, Way::CopyPasses);
    super::large::decide(log, id, true);
}

/// Chunks carry no collections and no locks.
fn in_chunks(log: &mut Recorder, [old, new]: [GroupId; 2], levels: [u32; 2]) {
    log.start(new, levels[1], &[old, old, new]);
    log.start(old, levels[0], &[old, old, new]);
    log.subscribe();
    log.fill_strings();
    let session = log.open(0);
    log.write(0, seq(session, 1), ops("del {b}k3"));
    hand_over(log, 2, [new, old, new], Way::Chunks);
    log.log(Command::Level { level: NEWEST });
    log.write(0, seq(session, 1), ops("del {b}k3"));
    log.read_back();
}

/// Moves the shard from the present group to its new owner, and goes on there.
pub fn hand_over(log: &mut Recorder, num: ConfigNum, owners: [GroupId; 3], way: Way) {
    let (shard, old, new) = (0, log.group, owners[0]);
    for group in [old, new] {
        log.group = group;
        log.enter(num, &owners);
        log.enter(num + 1, &owners);
        log.log(Command::Release { shard, num });
        for bytes in [1 << 30, 20_000, 10] {
            log.log(Command::Reserve { shard, num, bytes });
        }
        log.redis(shard, "incr {b}n");
    }
    for part in 0.. {
        if !copy_part(log, num, [old, new], way) {
            break;
        }
        log.group = old;
        match (part, way) {
            (1, Way::Frozen) => log.twice(Command::Freeze { shard, num }),
            (1, Way::Flushed) => {
                log.execute(
                    "Flush",
                    shard,
                    vec![Op::Redis(kv_redis::Op::Write(Write::Flush))],
                );
            }
            (3, Way::Salvaged) => {
                log.log(Command::Freeze { shard, num });
                log.group = new;
                log.twice(Command::Salvage { shard, num });
            }
            (2, _) => log.redis(shard, "del {b}k4; lpop {b}l 2; set {b}more v^5000 px 9000"),
            _ => log.redis(shard, "incr {b}n"),
        }
    }
    log.group = old;
    log.twice(Command::Release { shard, num });
    sweep(log);
    log.group = new;
    log.read_back();
}

/// Logs what follows from one request for rows. Returns false if the shard has arrived.
fn copy_part(log: &mut Recorder, num: ConfigNum, [old, new]: [GroupId; 2], way: Way) -> bool {
    log.group = new;
    let (shard, by, level) = (0, (new, new.into()), log.member().machine.feature_level());
    let Some(arrival) = log.ask::<PendingWork>(&Query::PendingWork).arriving.pop() else {
        return false;
    };
    let mut position = kv_machine::copy_passes::Position::start(arrival.attempt, arrival.pass);
    let from = arrival.cursor;
    position.cursor = from.clone();
    let query = match way {
        Way::Chunks => Query::Pull {
            shard,
            num,
            from: from.clone(),
            by,
            level,
        },
        _ => Query::Copy {
            shard,
            num,
            from: position,
            by,
            level,
        },
    };
    log.group = old;
    let (group, command) = match log.ask(&query) {
        PullReply::Freeze => (old, Command::Freeze { shard, num }),
        PullReply::Turn(turn) => (old, Command::Turn(turn)),
        PullReply::Chunk(chunk) => (
            new,
            Command::Install {
                shard,
                num,
                from,
                chunk,
            },
        ),
        PullReply::Delta(delta) => (
            new,
            Command::Update {
                shard,
                num,
                delta: delta.into(),
            },
        ),
        other => panic!("{other:?}"),
    };
    log.group = group;
    log.twice(command);
    true
}

/// Deletes the rows that were handed off or flushed.
pub fn sweep(log: &mut Recorder) {
    for (shard, incarnation) in log.ask::<PendingWork>(&Query::PendingWork).dead {
        log.twice(Command::Sweep { shard, incarnation });
    }
}
