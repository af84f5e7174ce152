//! Redis commands on the rows of a shard.

#[path = "../../../redis/examples/differential/commands.rs"]
pub mod commands;

use super::harness::One;
use bytes::Bytes;
use kv_machine::command::{Ack, Command};
use kv_machine::keys;
use kv_machine::query::{Deadline, Query, Timed};
use kv_machine::value::PIECE_BYTES;
use kv_redis::level::NEWEST;
use kv_redis::memory::Memory;
use kv_redis::parse::{self, Clock};
use kv_redis::{Read, Reply, table};
use kv_wire::api::{Op, Outcome, Response};
use std::collections::BTreeSet;
use world::rng::Rng;

/// Parses a command as the Redis ports do.
pub fn parsed(arguments: &[Bytes]) -> Result<kv_redis::Op, Reply> {
    let name = arguments[0].to_ascii_lowercase();
    let name = std::str::from_utf8(&name).expect("names are text");
    let command = table::find(name.as_bytes()).expect("a known command");
    if !command.takes(arguments.len()) {
        return Err(Reply::error("wrong number of arguments"));
    }
    let clock = Clock {
        unix_ms: 1_700_000_000_000,
    };
    parse::op(name, arguments, clock).expect("a command on keys")
}

pub fn op(line: &str) -> Op {
    let arguments: Vec<Bytes> = line
        .split(' ')
        .map(|word| Bytes::copy_from_slice(word.as_bytes()))
        .collect();
    Op::Redis(parsed(&arguments).expect("a valid command"))
}

impl One {
    pub fn execute(&mut self, ops: Vec<Op>) -> Vec<Outcome> {
        let command = Command::Execute { shard: 0, ops };
        match postcard::from_bytes(&self.apply(&command.to_bytes())) {
            Ok(Response::Written(outcomes)) => outcomes,
            other => panic!("{other:?}"),
        }
    }

    pub fn redis(&mut self, line: &str) -> Reply {
        match self.execute(vec![op(line)]).pop() {
            Some(Outcome::Reply(reply)) => reply,
            other => panic!("{line}: {other:?}"),
        }
    }

    /// The reply to a read, and the earliest deadline of the keys that it found.
    pub fn read(&self, line: &str) -> (Reply, Option<u64>) {
        let Op::Redis(kv_redis::Op::Read(read)) = op(line) else {
            panic!("{line} is not a read")
        };
        let reads = vec![read];
        let (deadline, response) = Timed::split(self.query(&Query::Read {
            shard: 0,
            reads,
            limit: u64::MAX,
        }));
        match postcard::from_bytes(&response) {
            Ok(Response::Replies(mut replies)) => (
                replies.pop().expect("a reply"),
                Some(deadline).filter(|d| *d < u64::MAX),
            ),
            other => panic!("{other:?}"),
        }
    }

    /// One step of a scan: keys, and the next cursor.
    pub fn scan(&self, from: u64, count: u32) -> (Vec<Bytes>, Option<u64>) {
        let query = Query::Scan {
            shard: 0,
            from,
            count,
        };
        match postcard::from_bytes(&self.query(&query)) {
            Ok(Response::Keys { keys, next }) => (keys, next),
            other => panic!("{other:?}"),
        }
    }

    /// Number of rows of deadlines, keys and pieces.
    pub fn rows_of_keys(&self) -> usize {
        let (from, to) = (keys::copy(0, 1), keys::sessions(0, 1));
        let found = self.rows.range(&from, &to, usize::MAX, usize::MAX);
        found.expect("rows in memory").len()
    }
}

/// Random commands do to the rows what they do to the map of `kv_redis::memory`, which is compared
/// with Redis itself. One in twenty makes a value long, so that it is stored in pieces.
#[test]
fn commands_do_to_rows_what_they_do_to_a_map() {
    for seed in 1..=20 {
        let (mut one, mut memory, mut rng) =
            (One::at_level(NEWEST), Memory::default(), Rng::new(seed));
        for number in 0..600 {
            let mut arguments = commands::command(&mut rng);
            if rng.one_in(20) {
                let key = arguments.get(1).cloned().unwrap_or_default();
                let offset = rng.pick(&["16383", "16384", "40000"]);
                arguments = vec!["setrange".into(), key, offset.into(), "x".into()];
            }
            let Ok(op) = parsed(&arguments) else { continue };
            // The command is applied at the next log time.
            memory.now_ms = one.time() + 1;
            let Ok(expected) = op.execute(&mut memory);
            let found = one.execute(vec![Op::Redis(op)]);
            assert_eq!(
                found,
                [Outcome::Reply(expected)],
                "seed {seed}, command {number}: {arguments:?}"
            );
        }

        // After all keys are deleted, no row is left.
        for key in one.scan(0, 1000).0 {
            one.execute(vec![Op::Delete { key }]);
        }
        assert_eq!(one.rows_of_keys(), 0, "seed {seed}");
        let shard = &one.page().shards[0];
        assert_eq!((shard.keys, shard.bytes), (0, 0));
    }
}

/// Reads and writes see a key until its deadline and not a millisecond longer, whether its rows are
/// deleted or not.
#[test]
fn a_key_is_gone_from_its_deadline_on() {
    let mut one = One::new();
    assert_eq!(one.redis("set k v px 100"), Reply::ok());
    one.redis("set other v");
    let set_at = one.time() - 1;

    // A read sees it in the last millisecond.
    one.idle_ms += set_at + 99 - one.time();
    let (value, deadline) = one.read("get k");
    assert_eq!((value, deadline), (Reply::bulk("v"), Some(set_at + 100)));
    assert_eq!(one.read("pttl k").0, Reply::Integer(1));

    // Then it is absent for writes and reads. Its rows are deleted by a later command.
    assert_eq!(one.redis("strlen k"), Reply::Integer(0));
    assert_eq!(one.read("get k"), (Reply::Null, None));
    assert_eq!(one.page().shards[0].keys, 2, "its rows are still there");
    let expire =
        |one: &mut One| Ack::from_bytes(&one.apply(&Command::Expire { shard: 0 }.to_bytes()));
    assert_eq!(expire(&mut one), Ack::Done);
    let shard = &one.page().shards[0];
    assert_eq!((shard.keys, shard.bytes), (1, 6));
    assert_eq!(one.rows_of_keys(), 1);

    // A new key replaces an expired one whose rows still exist.
    one.redis("set k v px 1");
    one.idle_ms += 10;
    assert_eq!(one.redis("set k w nx px 1000"), Reply::ok());
    assert_eq!(one.rows_of_keys(), 3);
    assert_eq!(
        one.redis("append k x"),
        Reply::Integer(2),
        "it keeps its deadline"
    );
    assert_eq!(one.read("get k").1, Some(one.time() - 1 + 1000));
}

/// Many keys that expire at the same time are deleted by several commands.
#[test]
fn expired_keys_are_deleted_in_bounded_steps() {
    let mut one = One::new();
    for n in 0..600 {
        one.redis(&format!("set k{n} v px 1"));
    }
    one.redis(&format!("setrange long {} x", 70 * PIECE_BYTES));
    one.redis("pexpire long 1");
    let (mut steps, mut before) = (0, 601);
    one.idle_ms += 10;
    while before > 0 {
        one.apply(&Command::Expire { shard: 0 }.to_bytes());
        let now = one.page().shards[0].keys;
        assert!(now < before && before - now <= 256, "{before}, then {now}");
        (steps, before) = (steps + 1, now);
    }
    assert_eq!((steps, one.rows_of_keys()), (3, 0));
}

/// EXEC does nothing if a watched key has changed, even if it has the same value again.
#[test]
fn a_write_that_expects_a_version_is_all_or_nothing() {
    let mut one = One::new();
    let version = |one: &One| match one.read("getv k").0 {
        Reply::Array(parts) => match parts[1] {
            Reply::Integer(version) => Some(version as u64),
            _ => panic!("{parts:?}"),
        },
        Reply::Null => None,
        other => panic!("{other:?}"),
    };
    let expect = |version| Op::Expect {
        key: "k".into(),
        version,
    };

    // The key is absent, as expected.
    let absent = version(&one);
    let first = one.execute(vec![expect(absent), op("set k a")]);
    assert_eq!(first, [Outcome::Unchanged, Outcome::Reply(Reply::ok())]);

    // The key changes twice, and has its old value again.
    let seen = version(&one);
    one.redis("set k b");
    one.redis("set k a");
    let changed = one.execute(vec![expect(seen), op("set k c")]);
    assert_eq!(changed, [Outcome::Changed, Outcome::Aborted]);
    assert_eq!(one.read("get k").0, Reply::bulk("a"));

    // An error of a command is a reply, and the others take effect.
    let replies = one.execute(vec![op("incr k"), op("set k d")]);
    assert!(matches!(&replies[0], Outcome::Reply(Reply::Error(_))));
    assert_eq!(one.read("get k").0, Reply::bulk("d"));
}

/// A reply that is too long to be stored is delivered once. A repetition reports only the success.
#[test]
fn a_repeated_write_with_a_long_reply_says_that_it_was_done() {
    let mut one = One::new();
    let s = one.open();
    one.redis("setrange k 70000 x");
    let get = || vec![op("getdel k")];
    let Response::Written(first) = one.write(s, 1, get()) else {
        panic!("not written")
    };
    assert!(matches!(&first[..], [Outcome::Reply(Reply::Bulk(value))] if value.len() == 70_001));
    assert_eq!(
        one.write(s, 1, get()),
        Response::Written(vec![Outcome::Forgotten])
    );
}

/// A scan finds every key that exists throughout, in bounded steps, while others are added and
/// deleted.
#[test]
fn a_scan_finds_every_key_that_stays() {
    let mut one = One::new();
    let names: BTreeSet<String> = (0..2500).map(|n| format!("stays{n}")).collect();
    for name in &names {
        one.redis(&format!("set {name} v"));
    }
    one.redis("set gone v px 1");
    one.idle_ms += 10;
    let (mut found, mut from, mut steps) = (BTreeSet::new(), 0, 0);
    loop {
        let (keys, next) = one.scan(from, 5000);
        assert!(keys.len() <= 1010, "{}", keys.len());
        for key in keys {
            let key = String::from_utf8(key.to_vec()).expect("they are text");
            assert!(found.insert(key), "found twice");
        }
        steps += 1;
        one.redis(&format!("set new{steps} v"));
        one.redis(&format!("del new{}", steps - 1));
        match next {
            Some(next) => from = next,
            None => break,
        }
    }
    assert!(names.is_subset(&found) && !found.contains("gone"));
    assert!(steps >= 3);
}

/// A short command may access many keys or many bytes.
#[test]
fn a_command_on_too_many_keys_or_bytes_is_refused() {
    let mut one = One::new();
    one.redis(&format!("setrange k {} x", (8 << 20) - 1));
    let read = Read::GetAll(vec!["k".into(); 9]);
    let many = Op::Redis(kv_redis::Op::Read(read.clone()));
    let outcome = one.execute(vec![many]).pop();
    assert!(matches!(outcome, Some(Outcome::TooLarge(_))), "{outcome:?}");
    let query = Query::Read {
        shard: 0,
        reads: vec![read],
        limit: u64::MAX,
    };
    let (_, response) = Timed::split(one.query(&query));
    let response: Response = postcard::from_bytes(&response).expect("a response");
    assert!(matches!(response, Response::Invalid(_)));
    let keys = (0..20_000).map(|n| n.to_string().into()).collect();
    let delete = kv_redis::Op::Write(kv_redis::Write::Delete(keys));
    let outcome = one.execute(vec![Op::Redis(delete)]).pop();
    assert!(matches!(outcome, Some(Outcome::TooLarge(_))), "{outcome:?}");
}

/// The machine remembers that a shard has no deadlines, and must forget that in time.
#[test]
fn the_next_deadline_is_found_after_there_was_none() {
    let mut one = One::new();
    let has_deadline = |one: &One| {
        let query = Query::Deadline.to_bytes();
        let answer = raft::Machine::read(&one.machine, &one.rows, 0, &query).unwrap();
        let next: Option<Deadline> = postcard::from_bytes(&answer).unwrap();
        next.is_some()
    };
    for line in ["SET a 1 EX 100", "EXPIRE a 100", "GETEX a EX 100"] {
        assert!(!has_deadline(&one));
        one.redis(line);
        one.redis("SET b 1");
        assert!(has_deadline(&one), "{line}");
        assert!(has_deadline(&one), "{line}, asked again");
        one.redis("PERSIST a");
    }
}

#[test]
fn a_scan_ends_its_step_among_many_deleted_keys() {
    let mut one = One::at_level(NEWEST);
    let each =
        |line: &str| Vec::from_iter((0..9000).map(|n| op(&line.replace('#', &n.to_string()))));
    for ops in each("set k# v").chunks(500) {
        one.execute(ops.to_vec());
    }
    // Without a pin the deletions would remove the rows from memory, and leave no markers.
    let _pin = one.rows.pin();
    for ops in each("del k#").chunks(500) {
        one.execute(ops.to_vec());
    }
    one.redis("set alive v");
    let (mut found, cursor) = one.scan(0, 1000);
    let (rest, end) = one.scan(cursor.expect("the first step gives up"), 1000);
    found.extend(rest);
    assert_eq!((found, end), (vec!["alive".into()], None));
}
