//! Collections and databases on the rows of a shard.

#[path = "../../../redis/examples/differential/collections.rs"]
mod commands;

use super::harness::One;
use super::redis::{op, parsed};
use bytes::Bytes;
use kv_machine::command::Command;
use kv_machine::query::{Deadline, Query};
use kv_redis::memory::Memory;
use kv_redis::{Reply, Write, database};
use kv_wire::api::{Op, Outcome, Response};
use kv_wire::execute::is_heavy;
use kv_wire::step::{AtomicWrite, Obstacle, Step, StepReply};
use kv_wire::txn::Fetch;
use world::codec::decode;
use world::rng::Rng;

impl One {
    /// Deletes all that is due. Returns the number of commands.
    fn reap(&mut self) -> usize {
        let mut commands = 0;
        while decode::<Option<Deadline>>(&self.query(&Query::Deadline))
            .unwrap()
            .is_some_and(|(_, at)| at <= self.time())
        {
            self.apply(&Command::Expire { shard: 0 }.to_bytes());
            commands += 1;
            assert!(commands < 1000);
        }
        commands
    }

    /// Appends hundreds of elements that have a page each.
    pub fn push_pages(&mut self, key: &str, hundreds: usize) {
        for n in 0..hundreds {
            self.redis(&format!(
                "rpush {key}{}",
                format!(" {key}{n:0300}").repeat(100)
            ));
        }
    }

    fn assert_empty(&self) {
        let shard = &self.page().shards[0];
        assert_eq!((self.rows_of_keys(), shard.keys, shard.bytes), (0, 0, 0));
    }
}

#[test]
fn commands_do_to_rows_what_they_do_to_a_map() {
    compare_with_a_map(3);
}

#[test]
fn so_do_those_of_level_4() {
    compare_with_a_map(4);
}

/// Prints each double in one way. The map has the newest level, whose scores have fewer digits, and
/// the fixed logs have the digits of the older ones.
fn by_value(reply: Reply) -> Reply {
    match reply {
        Reply::Array(all) => Reply::Array(all.into_iter().map(by_value).collect()),
        Reply::Double(text) => Reply::Double(text.parse::<f64>().expect("a number").to_string()),
        other => other,
    }
}

fn compare_with_a_map(level: u32) {
    let (mut one, mut memory, mut rng) = (One::at_level(level), Memory::default(), Rng::new(1));
    for number in 0..3000 {
        let requests: Vec<_> = (0..=rng.below(3))
            .map(|_| commands::command(&mut rng, "", level > 3))
            .collect();
        let ops: Vec<_> = requests
            .iter()
            .flat_map(|request| parsed(request))
            .collect();
        let found = one.execute(ops.iter().cloned().map(Op::Redis).collect());
        if !is_heavy(&found) {
            let expected = ops
                .iter()
                .flat_map(|op| op.execute(&mut memory))
                .map(|reply| Outcome::Reply(by_value(reply)));
            let found = found.into_iter().map(|outcome| match outcome {
                Outcome::Reply(reply) => Outcome::Reply(by_value(reply)),
                other => other,
            });
            assert!(found.eq(expected), "write {number}: {ops:?}");
        }
        one.reap();
    }
    for key in memory.keys() {
        one.execute(vec![Op::Delete { key }]);
    }
    one.reap();
    one.assert_empty();
}

#[test]
fn a_small_one_is_one_row_and_keeps_its_order() {
    let mut one = One::at_level(3);
    let fields = || (0..128).rev().map(|n| format!("f{n}"));
    fields().for_each(|field| _ = one.redis(&format!("hset k {field} v")));
    assert_eq!(
        one.read("hkeys k").0,
        Reply::Array(fields().map(Reply::bulk).collect())
    );
    assert_eq!(one.rows_of_keys(), 1);
}

#[test]
fn pages_go_in_steps_and_a_new_key_does_not_lose_its_own() {
    for end in ["del k", "set k v", "pexpire k 1", "ltrim k 0 0"] {
        let mut one = One::at_level(3);
        one.push_pages("old", 50);
        let work = one.rows.work();
        one.redis("rename old k");
        one.redis(end);
        assert!(one.rows.work() - work < 20_000, "{end}");
        one.push_pages("old", 1);
        assert!(one.reap() >= 3, "{end}");
        assert_eq!(
            one.read("lindex old 7").0,
            Reply::bulk(format!("old{:0300}", 0))
        );
        one.redis("del k old");
        one.reap();
        one.assert_empty();
    }
}

#[test]
fn a_step_leaves_long_replies_and_much_work_undone() {
    let mut one = One::at_level(3);
    one.push_pages("k", 50);
    for (lines, done) in [
        (["lpop k 100", "lpop k 150"], 1),
        (["lrem k 0 x", "lpop k"], 0),
    ] {
        let step = Step::Run(lines.map(|line| AtomicWrite(vec![op(line)])).into()).into();
        let response = one.client(&Command::Step {
            shard: 0,
            seq: None,
            step,
        });
        assert!(
            matches!(response, Response::StepReply(StepReply::Ran(all, Some(Obstacle::Heavy))) if all.len() == done),
            "{lines:?}"
        );
        assert_eq!(one.read("llen k").0, Reply::Integer(4900));
    }
}

#[test]
fn a_flush_spares_other_databases_and_loaded_code() {
    let mut one = One::at_level(3);
    let [code, other] = [(database::CODE, "scripts"), (3, "k")]
        .map(|(number, name)| database::key(number, &name.into()));
    let mut run = |op| one.execute(vec![Op::Redis(op)]).remove(0);
    let long = Bytes::from("x".repeat(1000));
    let on = |name: &'static str, key: &Bytes, words| {
        parsed(&[name.into(), key.clone(), "f".into(), long.clone()][..words]).unwrap()
    };
    for key in [&code, &other] {
        run(on("hset", key, 4));
    }
    for (flushed, reply, left) in [(0, Reply::Integer(0), 1), (3, Reply::ok(), 0)] {
        assert_eq!(
            run(kv_redis::Op::Write(Write::FlushDatabase(flushed))),
            Outcome::Reply(reply)
        );
        assert_eq!(
            run(on("hlen", &other, 2)),
            Outcome::Reply(Reply::Integer(left))
        );
        assert_eq!(
            run(on("hget", &code, 3)),
            Outcome::Reply(Reply::Bulk(long.clone()))
        );
    }
    assert_eq!(one.scan(0, 10), (Vec::new(), None));
}

#[test]
fn a_group_of_level_2_takes_neither_a_collection_nor_a_database() {
    for op in [
        op("lpush k v"),
        Op::Delete {
            key: database::key(1, &"k".into()),
        },
    ] {
        let response = One::new().client(&Command::Execute {
            shard: 0,
            ops: vec![op],
        });
        assert!(matches!(response, Response::Malformed(_)), "{response:?}");
    }
}

#[test]
fn a_renamed_one_keeps_its_pages_and_gives_them_for_one_version() {
    let mut one = One::at_level(3);
    one.push_pages("old", 1);
    one.redis("rename old k");
    one.reap();
    let ask = |one: &One, query| match decode(&one.query(&query)) {
        Some(Response::StepReply(answer)) => answer,
        other => panic!("{other:?}"),
    };
    let StepReply::Presence(Some((version, _))) = ask(&one, Query::Presence(0, "k".into())) else {
        panic!("it is gone");
    };
    let pages = |count| {
        Query::Pages(
            0,
            Fetch {
                key: "k".into(),
                version,
                numbers: vec![0; count],
                width: 1,
            }
            .into(),
        )
    };
    assert!(matches!(ask(&one, pages(1)), StepReply::Pages(pages) if pages.len() == 1));
    let too_many = decode(&one.query(&pages(kv_wire::txn::MAX_FETCH + 1)));
    assert!(matches!(too_many, Some(Response::Invalid(_))));
    one.redis("rpop k");
    assert_eq!(ask(&one, pages(1)), StepReply::Over);
}

/// Else the earliest deadline of the group would always be that of a busy queue.
#[test]
fn a_new_grave_is_not_due_before_the_last_was_reaped() {
    let mut one = One::at_level(3);
    for _ in 0..2 {
        one.reap();
        one.push_pages("k", 1);
        one.redis("del k");
    }
    let due = decode::<Option<Deadline>>(&one.query(&Query::Deadline)).unwrap();
    assert!(
        due.is_some_and(|(_, at)| (1..=one.time()).contains(&at)),
        "{due:?}"
    );
}

/// A session could not keep the reply for a repetition, so a coordinator has to compute it.
#[test]
fn from_level_4_on_a_step_with_a_session_leaves_the_long_reply_of_a_string_undone() {
    for (level, is_done) in [(3, true), (4, false)] {
        let mut one = One::at_level(level);
        one.redis("setrange k 70000 x");
        let (session, seq, acked) = (one.open(), 1, 0);
        let response = one.client(&Command::Step {
            shard: 0,
            seq: Some(raft::session::Seq {
                session,
                seq,
                acked,
            }),
            step: Step::Run(vec![AtomicWrite(vec![op("getdel k")])]).into(),
        });
        let Response::StepReply(StepReply::Ran(_, obstacle)) = response else {
            panic!("{response:?}");
        };
        assert_eq!(obstacle, (!is_done).then_some(Obstacle::Heavy));
        assert_eq!(one.read("exists k").0, Reply::Integer((!is_done).into()));
    }
}
