//! A log as the first release wrote them, and the keys that it leaves.
//!
//! At its end group 1 serves shards 0 and 3, of which the second has arrived from group 2. Shard 1
//! is frozen, the copy of shard 2 is half swept, and shard 4 has half arrived.

use super::harness::One;
use bytes::Bytes;
use kv_machine::command::{Command, Enter};
use kv_machine::keys;
use kv_machine::state::to_runs;
use kv_wire::api::{MAX_VALUE, Op, Outcome, Response};
use kv_wire::slot;
use raft::Machine;
use raft::session::Seq;
use std::collections::BTreeMap;
use world::codec::{decode, encode};
use world::rng::Rng;

pub const SHARDS: u32 = 5;

/// A member that has applied the log.
pub struct OldLog {
    pub one: One,
    pub commands: Vec<Bytes>,
    /// The keys of shards 0 to 3.
    pub keys: BTreeMap<Bytes, Bytes>,
    /// The last write to shard 0, and its reply.
    pub last: (Bytes, Bytes),
    /// The number of the last write in the session of each shard.
    written: BTreeMap<u32, u64>,
}

/// A member that knows which release began its log.
pub fn member() -> One {
    let mut one = One::not_bootstrapped();
    one.machine.first_release();
    one
}

fn bytes(len: usize) -> Bytes {
    (0..len).map(|n| (n / 7) as u8 ^ (n >> 9) as u8).collect()
}

/// A key of a shard that ends with `name`.
pub fn key(shard: u32, name: impl std::fmt::Display) -> Bytes {
    let mut tags = (0..).map(|n| format!("{{{n}}}"));
    let tag = tags.find(|tag| slot::shard(tag.as_bytes(), SHARDS) == shard);
    format!("{}{name}", tag.expect("every shard has keys")).into()
}

/// A row's key and an offset in its value.
type Cursor<'a> = (&'a [u8], u64);

impl OldLog {
    pub fn new() -> OldLog {
        let mut log = OldLog {
            one: member(),
            commands: Vec::new(),
            keys: BTreeMap::new(),
            last: Default::default(),
            written: BTreeMap::new(),
        };
        log.apply(Command::Bootstrap { id: 7 });
        log.enter(1, [1, 1, 1, 2, 2]);
        for shard in 0..3 {
            log.apply(Command::Open { shard });
            log.fill(shard);
        }
        log.limits();

        log.enter(2, [1, 1, 2, 1, 2]);
        let (shard, num) = (2, 2);
        log.apply(Command::Freeze { shard, num });
        log.arrive(3, num, true);
        log.apply(Command::Release { shard, num });
        let incarnation = 1;
        log.apply(Command::Sweep { shard, incarnation });

        log.enter(3, [1, 2, 2, 1, 1]);
        log.apply(Command::Freeze { shard: 1, num: 3 });
        log.arrive(4, 3, false);
        let (key, value) = (key(0, "last"), bytes(3));
        log.last = log.write(0, vec![Op::Append { key, value }]);
        log
    }

    fn apply(&mut self, command: Command) -> Bytes {
        self.apply_bytes(command.to_bytes())
    }

    fn apply_bytes(&mut self, command: Bytes) -> Bytes {
        self.commands.push(command.clone());
        self.one.apply(&command)
    }

    fn enter(&mut self, num: u64, owners: [u64; SHARDS as usize]) {
        let (owners, uids) = (to_runs(&owners.map(Some)), vec![(1, 7), (2, 8)]);
        self.apply(Command::Enter(Enter { num, owners, uids }));
    }

    /// Returns the command and its reply.
    fn write(&mut self, shard: u32, ops: Vec<Op>) -> (Bytes, Bytes) {
        let number = self.written.entry(shard).or_default();
        *number += 1;
        let seq = Seq {
            session: 1,
            seq: *number,
            // The replies of the last few stay in the rows.
            acked: number.saturating_sub(8),
        };
        let command = Command::Write {
            shard,
            seq,
            ops: ops.clone(),
        };
        let reply = self.apply_bytes(command.to_bytes());
        let Some(Response::Written(outcomes)) = decode(&reply) else {
            panic!("{:?}", decode::<Response>(&reply));
        };
        if !outcomes.iter().any(Outcome::fails) {
            ops.into_iter().for_each(|op| self.note(op));
        }
        (command.to_bytes(), reply)
    }

    fn note(&mut self, op: Op) {
        let (key, value) = match op {
            Op::Put { key, value } => (key, Some(value)),
            Op::Append { key, value } => {
                let before = self.keys.remove(&key).unwrap_or_default();
                (key, Some([before, value].concat().into()))
            }
            Op::Delete { key } => (key, None),
            Op::CompareAndSet { key, value, .. } => (key, value),
            other => panic!("{other:?} is not of level 1"),
        };
        match value {
            Some(value) => self.keys.insert(key, value),
            None => self.keys.remove(&key),
        };
    }

    /// More keys than one step converts, and random operations on a few, with long values.
    fn fill(&mut self, shard: u32) {
        let tag = key(shard, "");
        for batch in 0..3 {
            let put = |n: usize| Op::Put {
                key: [&tag[..], format!("{batch}-{n}").as_bytes()]
                    .concat()
                    .into(),
                value: bytes(n % 9),
            };
            self.write(shard, (0..800).map(put).collect());
        }
        const LENGTHS: [usize; 7] = [0, 1, 200, 4_097, 16_384, 16_385, 40_000];
        let mut draw = Rng::new(shard.into());
        for _ in 0..200 {
            let ops = (0..draw.between(0, 3)).map(|_| {
                let (key, value) = (key(shard, draw.between(0, 9)), bytes(draw.pick(&LENGTHS)));
                match draw.between(0, 4) {
                    0 => Op::Put { key, value },
                    1 | 2 => Op::Append { key, value },
                    3 => Op::Delete { key },
                    _ => Op::CompareAndSet {
                        key,
                        expected: draw.percent(60).then(|| bytes(draw.pick(&LENGTHS))),
                        value: draw.percent(70).then_some(value),
                    },
                }
            });
            let ops = ops.collect();
            self.write(shard, ops);
        }
    }

    /// The longest key and value, and a key whose old row has the bytes of another's new one.
    fn limits(&mut self) {
        let plain = key(0, "plain");
        let disguised = keys::data(0, 1, &plain)[keys::COPY_LEN + 1..].to_vec();
        let mut longest = key(0, "").to_vec();
        longest.resize(64 << 10, 0xff);
        let long = key(0, "long");
        for (key, len) in [
            (plain, 5),
            (disguised.into(), 6),
            (longest.into(), 20_000),
            (long.clone(), MAX_VALUE),
        ] {
            let value = bytes(len);
            self.write(0, vec![Op::Put { key, value }]);
        }
        let (key, value) = (long, bytes(1));
        self.write(0, vec![Op::Append { key, value }]);
    }

    /// Rows of a shard arrive, a long value in two parts. Chunks that do not fit come between.
    fn arrive(&mut self, shard: u32, num: u64, wholly: bool) {
        let (short, long, value) = (key(shard, "a"), key(shard, "b"), bytes(50_000));
        let [a, b] = [&short, &long].map(|key| [b"k", &key[..]].concat());
        let mut install = |from: Cursor, pieces: &[(&[u8], u64, &[u8])], next: Option<Cursor>| {
            self.apply_bytes(encode(&(7u8, shard, num, from, pieces, next)));
        };
        let (start, middle): (Cursor, Cursor) = ((&[], 0), (&b, 30_000));
        let (first, second) = value.split_at(30_000);
        install(start, &[(&b, 0, first), (&a, 0, b"1")], None);
        install(start, &[(b"x", 0, b"1")], None);
        install(start, &[(&a, 1, b"1")], None);
        install(start, &[], Some(start));
        install(start, &[(&a, 0, b"1"), (&b, 0, first)], Some(middle));
        install(start, &[(&a, 0, b"2")], None);
        install(middle, &[], None);
        install(middle, &[(&b, 0, second)], None);
        if wholly {
            // The table of sessions: the next one has the number 5.
            install(middle, &[(&b, 30_000, second), (b"sM", 0, &[0, 5])], None);
            self.keys.extend([(short, "1".into()), (long, value)]);
        }
    }
}
