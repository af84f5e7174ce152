//! What a shard remembers for the returns of pops, and for how long.

use super::harness::One;
use super::redis::op;
use kv_machine::command::Command;
use kv_redis::Reply;
use kv_redis::level::POP_RETURNS;
use kv_wire::api::{Op, Outcome, Response};
use raft::Machine;
use std::sync::Arc;

fn run(one: &mut One, op: Op) -> Reply {
    let (shard, ops) = (0, vec![op]);
    match &one.client(&Command::Execute { shard, ops }) {
        Response::Written(all) if let [Outcome::Reply(reply)] = &all[..] => reply.clone(),
        other => panic!("{other:?}"),
    }
}

/// Pops the only element of a new list, and returns the write that puts it back.
fn pop(one: &mut One, key: &str) -> Op {
    run(one, op(&format!("rpush {key} a")));
    let mut pop = op(&format!("lpop {key}")).words().expect("a pop").clone();
    pop.stamp_pop(one.time(), Arc::new(()));
    let reply = run(one, Op::Redis(pop.clone().into()));
    Op::Redis(pop.return_of(&reply).expect("it has taken one"))
}

/// Whether a return puts its element back.
fn revives(one: &mut One, undo: Op, key: &str) -> bool {
    run(one, undo);
    run(one, op(&format!("exists {key}"))) == Reply::Integer(1)
}

#[test]
fn a_full_shard_forgets_only_its_oldest_keys_and_a_restart_none() {
    let one = &mut One::at_level(POP_RETURNS);
    let keys = Vec::from_iter((0..=32 << 10).map(|n| format!("k{n}")));
    let returns = Vec::from_iter(keys.iter().map(|key| {
        let undo = pop(one, key);
        run(one, op(&format!("del {key}")));
        undo
    }));
    one.machine.load(&one.rows).expect("rows in memory");
    for (number, (undo, key)) in returns.into_iter().zip(&keys).enumerate().step_by(64) {
        assert_eq!(revives(one, undo, key), number < 4 << 10, "{key}");
    }
}

#[test]
fn the_deadline_of_an_emptied_key_follows_the_commands_that_would_have_changed_it() {
    for (lines, goes_back) in [
        ("expire k 5", false),
        ("expire k 5;persist k", true),
        ("expire k 5;expire k 50 gt", true),
        ("expire k 5;expire k 50 xx", true),
        ("expire k 5;expire k 50 nx", false),
        ("expire k 50;expire k 5 gt", true),
        ("expire k 5 xx", true),
    ] {
        let one = &mut One::at_level(POP_RETURNS);
        let undo = pop(one, "k");
        for line in lines.split(';') {
            run(one, op(line));
        }
        one.idle_ms += 10_000;
        assert_eq!(revives(one, undo, "k"), goes_back, "{lines}");
    }
}
