//! Reads that are answered before the entries up to their index are applied.

use super::harness::One;
use super::redis::{commands, parsed};
use kv_machine::command::Command;
use kv_machine::query::Query;
use kv_redis::level::NEWEST;
use kv_wire::api::Op;
use raft::footprint::Footprints;
use raft::{Machine, TypedMachine};
use world::codec::encode;
use world::rng::Rng;

const EPOCH_MS: u64 = 1_700_000_000_000;

/// A random command on a few keys, some of which expire soon by either clock.
fn draw_op(rng: &mut Rng, unix_ms: u64) -> kv_redis::Op {
    loop {
        let mut words = commands::command(rng);
        let key = words.get(1).cloned().unwrap_or_default();
        match rng.below(8) {
            0 => words = vec!["pexpire".into(), key, "30".into()],
            1 => words = vec!["pexpireat".into(), key, (unix_ms + 30).to_string().into()],
            2 => words = vec!["pttl".into(), key],
            _ => {}
        }
        if let Ok(op) = parsed(&words) {
            return op;
        }
    }
}

fn draw_command(rng: &mut Rng, unix_ms: u64) -> Command {
    let (shard, ops) = (0, vec![Op::Redis(draw_op(rng, unix_ms))]);
    match rng.below(40) {
        0 => Command::Execute {
            shard,
            ops: vec![Op::flush(None)],
        },
        1..5 => Command::Expire { shard },
        _ => Command::Execute { shard, ops },
    }
}

#[test]
fn an_early_answer_is_the_one_that_the_read_gets_at_its_index() {
    let (mut one, mut rng) = (One::at_level(NEWEST), Rng::new(1));
    let (mut early, mut late) = (0, 0);
    for number in 0..6000 {
        let unix_ms = EPOCH_MS + 10 * number;
        let command = draw_command(&mut rng, unix_ms).to_dated_bytes(unix_ms);
        one.idle_ms += 9;
        let (index, time_ms, mut footprints) =
            (one.index + 1, one.time() + 1, Footprints::default());
        if let Some(footprint) = one.machine.footprint(&command) {
            footprints.push(index, time_ms, footprint);
        }
        let query = loop {
            if let kv_redis::Op::Read(read) = draw_op(&mut rng, unix_ms) {
                let (shard, reads, limit) = (0, vec![read], u64::MAX);
                break Query::Read {
                    shard,
                    reads,
                    limit,
                };
            }
        };
        let answer = footprints.through(index).and_then(|unapplied| {
            (one.machine
                .read_early(&one.rows, time_ms, &query, unapplied))
            .unwrap()
        });
        one.apply(&command);
        let Some(answer) = answer else {
            late += 1;
            continue;
        };
        early += 1;
        let expected = one.machine.read_typed(&one.rows, time_ms, &query).unwrap();
        assert_eq!(
            encode(&answer),
            encode(&expected),
            "{query:?}: {answer:?}, {expected:?}"
        );
    }
    assert!(early > 2000 && late > 500, "{early} early, {late} late");
}
