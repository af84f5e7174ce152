//! What the state machine does with a log at feature level 2, the first one that was released.
//!
//! Members of different builds apply the same log. So every answer and every row that follows from
//! a log must stay the same, limits included. Different behaviour belongs to a new level
//! (`kv_redis::level::NEWEST`): the machine then has both, and `Meta::level` decides. Digests
//! are added here, and never changed.

use super::harness::One;
use super::redis::op;
use bytes::Bytes;
use kv_machine::command::Command;
use kv_redis::level::NEWEST;
use kv_wire::api::{Op, Response};
use raft::session::Seq;
use raft::store::Rows;

/// A machine, with the number and the digest of its answers.
struct Run {
    one: One,
    answers: Rows,
    number: u64,
    /// All sessions that were opened, in order.
    sessions: Vec<u64>,
}

impl Run {
    fn new() -> Run {
        Run {
            one: One::new(),
            answers: Rows::in_memory(),
            number: 0,
            sessions: Vec::new(),
        }
    }

    fn apply(&mut self, command: &Command) -> Response {
        let answer = self.one.apply(&command.to_bytes());
        self.number += 1;
        let key = self.number.to_be_bytes();
        self.answers.put(&key, &answer).expect("rows in memory");
        postcard::from_bytes(&answer).expect("a response")
    }

    /// Writes in the n-th session, counted from 1.
    fn write(&mut self, nth: usize, seq: u64, acked: u64, ops: Vec<Op>) -> Response {
        let session = self.sessions[nth - 1];
        let seq = Seq {
            session,
            seq,
            acked,
        };
        self.apply(&Command::Write { shard: 0, seq, ops })
    }

    fn open(&mut self) -> Response {
        let answer = self.apply(&Command::Open { shard: 0 });
        if let Response::Session(id) = answer {
            self.sessions.push(id);
        }
        answer
    }

    /// The digest of the rows, and that of the answers.
    fn digests(&self) -> (u64, u64) {
        (self.one.rows.digest(), self.answers.digest())
    }
}

fn bytes(len: usize) -> Bytes {
    (0..len).map(|n| (n / 7) as u8 ^ (n >> 9) as u8).collect()
}

fn put(key: Bytes, len: usize) -> Op {
    let value = bytes(len);
    Op::Put { key, value }
}

fn append(key: &'static str, len: usize) -> Op {
    let (key, value) = (key.into(), bytes(len));
    Op::Append { key, value }
}

fn compare(key: &'static str, expected: Option<usize>, len: Option<usize>) -> Op {
    Op::CompareAndSet {
        key: key.into(),
        expected: expected.map(bytes),
        value: len.map(bytes),
    }
}

/// Random operations of all kinds on five keys, with short and long values.
fn drawn() -> Run {
    let mut run = Run::new();
    run.open();
    let mut state = 7u64;
    let mut draw = |below: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    const KEYS: [&str; 5] = ["", "a", "b", "bb", "c"];
    const LENGTHS: [usize; 7] = [0, 1, 200, 4_096, 16_384, 16_385, 40_000];
    for seq in 1..=2_000 {
        let ops = (0..draw(4)).map(|_| {
            let (key, len) = (KEYS[draw(KEYS.len())], LENGTHS[draw(LENGTHS.len())]);
            let other = LENGTHS[draw(LENGTHS.len())];
            match draw(5) {
                0 => put(key.into(), len),
                1 | 2 => append(key, len),
                3 => Op::Delete { key: key.into() },
                _ => {
                    let some = |len| (draw(3) > 0).then_some(len);
                    let (expected, value) = ([len, other]).map(some).into();
                    compare(key, expected, value)
                }
            }
        });
        let ops = ops.collect();
        // One in twenty is repeated, and one in twenty comes too early.
        let seq = seq as u64;
        run.write(1, seq, seq - 1, ops);
        let again = draw(20);
        if again < 2 {
            run.write(1, seq + 2 * again as u64, seq - 1, vec![]);
        }
    }
    run
}

/// The limits of keys, values and batches, each reached and exceeded by one.
fn limits() -> Run {
    const MIB: usize = 1 << 20;
    let mut run = Run::new();
    run.open();
    let key = |len: usize| Bytes::from(vec![b'k'; len]);
    let many = |len: usize| (0..len).map(|_| append("many", 1)).collect();
    let writes = vec![
        vec![put(key(64 << 10), 1)],
        vec![put(key((64 << 10) + 1), 1)],
        vec![put("long".into(), 8 * MIB)],
        vec![put("long".into(), 8 * MIB + 1)],
        vec![append("long", 1)],
        vec![put("long".into(), 8 * MIB - 1), append("long", 1)],
        many(1024),
        many(1025),
        vec![put("b".into(), 8 * MIB), put("c".into(), (64 << 10) - 2)],
        vec![put("b".into(), 8 * MIB), put("c".into(), (64 << 10) - 1)],
        // The longest present value that a failed comparison returns, and a longer one.
        vec![put("d".into(), 4_096)],
        vec![compare("d", None, None)],
        vec![append("d", 1)],
        vec![compare("d", None, None)],
    ];
    let mut done = 0;
    let mut write = |run: &mut Run, ops| {
        // An invalid write does not use up its number.
        let answer = run.write(1, done + 1, done, ops);
        done += u64::from(!matches!(answer, Response::Invalid(_)));
    };
    for ops in writes {
        write(&mut run, ops);
    }
    // The most bytes of present values that a write may delete.
    const LONG: [&str; 9] = ["0", "1", "2", "3", "4", "5", "6", "7", "8"];
    for key in LONG {
        write(&mut run, vec![put(key.into(), 8 * MIB - (64 << 10))]);
    }
    for keys in [9, 8] {
        let delete = |key: &&'static str| Op::Delete { key: (*key).into() };
        write(&mut run, LONG[..keys].iter().map(delete).collect());
    }
    run
}

/// The limits of sessions: replies of one, number of all, and age.
fn sessions() -> Run {
    let mut run = Run::new();
    // One more than there may be. Later one of them has been idle long enough to be replaced.
    for _ in 0..4_097 {
        run.open();
    }
    run.one.idle_ms = 50_000;
    run.open();
    for seq in 1..=258 {
        run.write(4_000, seq, 0, vec![append("a", 1)]);
    }
    // Replies with a thousand outcomes, until their bytes fill the window of the session.
    run.write(4_001, 1, 0, vec![put("e".into(), 3 << 20)]);
    for seq in 2..=256 {
        let ops = (0..1_024).map(|_| append("e", 0)).collect();
        run.write(4_001, seq, 0, ops);
    }
    let (shard, session) = (0, run.sessions[17]);
    run.apply(&Command::Close { shard, session });
    run.one.idle_ms = 70_000;
    run.open();
    run.open();
    // Sessions expire after an hour, a few at a time. One that writes before its turn stays.
    run.one.idle_ms += 3_540_000;
    for seq in 1..=512 {
        run.write(4_003, seq, seq - 1, vec![]);
    }
    run.one.idle_ms += 10_000;
    for seq in 513..=1_024 {
        run.write(4_003, seq, seq - 1, vec![]);
        run.write(seq as usize - 512, 1, 0, vec![]);
    }
    run.open();
    run
}

/// Stored replies fill the table. A new session gets space when another has been idle long enough.
fn full_table() -> Run {
    let mut run = Run::new();
    run.open();
    run.write(1, 1, 0, vec![put("d".into(), 4_096)]);
    for _ in 0..67 {
        run.open();
        let newest = run.sessions.len();
        for seq in 1..=255 {
            run.write(newest, seq, 0, vec![compare("d", None, None)]);
        }
    }
    run.one.idle_ms = 45_000;
    run.open();
    run.write(60, 256, 255, vec![]);
    run.one.idle_ms = 60_000;
    run.open();
    run
}

/// Redis commands whose effect is another one at level 3: on HyperLogLogs, deadlines, absent keys.
fn redis() -> Run {
    let mut run = Run::new();
    for n in 0..3_000u64 {
        let (key, ms) = (n * n % 7, n * 37 % 90);
        let line = match n % 12 {
            0 => format!("set k{key} {n} px {}", ms + 1),
            1 => format!("pexpire k{key} {ms} gt"),
            2 => format!("pexpire k{key} {ms} lt"),
            3 => format!("del k{key}"),
            4 => format!("pexpiretime k{key}"),
            5 => format!("pfmerge all{} h{}", n / 500, n / 500),
            6 => format!("pfcount h{}", n / 500),
            _ => format!("pfadd h{} {n} {}", n / 500, n * n),
        };
        let (key, version) = ("none".into(), (n % 50 == 0).then_some(u64::MAX));
        let ops = vec![Op::Expect { key, version }, op(&line)];
        run.apply(&Command::Execute { shard: 0, ops });
        run.one.apply(&Command::Expire { shard: 0 }.to_bytes());
    }
    for line in ["pfadd h 1072 295", "pfadd h 578", "pfcount h", "pfadd h 1"] {
        let ops = vec![op(line)];
        run.apply(&Command::Execute { shard: 0, ops });
    }
    run
}

#[test]
fn redis_commands_do_at_level_2_what_they_always_did() {
    assert_eq!(redis().digests(), (0x59f646039538730d, 0xa7ff360c8ed7482));
}

#[test]
fn a_log_does_at_level_2_what_it_always_did() {
    assert_eq!(
        NEWEST, 6,
        "a level that is released adds its own log to `fixed_log`"
    );
    let digests = [drawn(), limits(), sessions(), full_table()].map(|run| run.digests());
    assert_eq!(
        digests,
        [
            (0x11a419ee4a356139, 0x8ce824f71a55a95f),
            (0xd37e56477178c45c, 0x15e4a0a53d63fcef),
            (0xad0e4a308cee504d, 0xa722f9a57d870e56),
            (0xea5e28d278be9b02, 0xeb452c532d7f0340),
        ]
    );
}
