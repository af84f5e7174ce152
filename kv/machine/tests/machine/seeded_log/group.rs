//! A group of one member that applies random entries, and sums up what they do.
//!
//! Steps are encoded here as plain tuples, so their bytes do not depend on the types into which a
//! build decodes them.

use super::generator::Generator;
use bytes::Bytes;
use kv_machine::KvMachine;
use kv_machine::command::{Ack, Command, Enter};
use kv_machine::state::to_runs;
use kv_redis::channels::{Classes, Filter, Kind};
use kv_redis::parse::Clock;
use kv_redis::{Protocol, Reply};
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome, Response};
use kv_wire::feed::{Call, FeedRequest, Setting, Topic};
use kv_wire::step::Obstacle;
use raft::session::Seq;
use raft::store::Rows;
use raft::{LogPosition, Machine};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use world::codec::{decode, encode};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The feature level of the group.
pub const LEVEL: u32 = 5;
const SHARDS: u32 = 3;
/// The numbers of the variants `Command::Dated`, `Command::Step`, `Step::Run`, `Step::Shared` and
/// `Share::Run`.
const DATED: u32 = 13;
const STEP: u32 = 20;
const RUN: u32 = 1;
const SHARED: u32 = 7;
const SHARE_RUN: u32 = 0;
/// Most writes of a `Step::Run` here. Their operations stay within its limits.
const LONGEST_RUN: usize = 64;
/// The write that is mixed into every phase.
const PLAIN_SET: &str = "set <tag>plain<0-20> <0-9999:0-300>";

/// The results of the first writes of a share or a run, and what has stopped the next one.
type Ran = (Vec<Result<Vec<Outcome>, String>>, Option<Obstacle>);

/// What the entries of a phase were, and what they did.
#[derive(Default)]
struct Sums {
    /// The digest of the entries.
    entries: u64,
    /// The digest of the reply to each entry, and of all rows after it.
    effects: u64,
    writes: usize,
    /// Writes that have taken effect.
    done: usize,
    /// Writes that have failed as a whole.
    failed: usize,
    /// Commands that have replied with an error.
    errors: usize,
    /// Shares and runs that have lacked work, or room in the session.
    heavy: usize,
}

pub struct Group {
    machine: KvMachine,
    rows: Rows,
    index: u64,
    session: u64,
    /// The last number that the session has used.
    seq: u64,
    generator: Generator,
    sums: Sums,
}

impl Group {
    pub fn new(seed: u64) -> Group {
        let mut group = Group {
            machine: KvMachine::new(1, Arc::default()),
            rows: Rows::in_memory(),
            index: 0,
            session: 0,
            seq: 0,
            generator: Generator::new(seed),
            sums: Sums::default(),
        };
        let enter = Enter {
            num: 1,
            owners: to_runs(&[Some(1); SHARDS as usize]),
            uids: vec![(1, 7)],
        };
        for command in [
            Command::Bootstrap { id: 7 },
            Command::Level { level: LEVEL },
            Command::Enter(enter),
        ] {
            let reply = group.apply(&command.to_bytes());
            assert_eq!(Ack::from_bytes(&reply), Ack::Done, "{command:?}");
        }
        let opened = group.propose(&Command::Open { shard: 0 });
        let Some(Response::Session(session)) = decode(&opened) else {
            panic!("no session: {opened:?}");
        };
        group.session = session;
        group
    }

    /// Subscribes to everything, so that all events, notifications and messages become rows.
    pub fn subscribe(&mut self) {
        let classes = Classes::parse(b"AKEnm").expect("classes");
        let filters = [
            (Kind::Pattern, "*"),
            (Kind::Channel, "news0"),
            (Kind::Sharded, "{b}news0"),
        ];
        let counts = filters.map(|(kind, name)| {
            let name = name.into();
            (Filter { kind, name }, 2)
        });
        for call in [
            Call::Set(Setting { stamp: 1, classes }),
            Call::Join(Topic::Prefix(Bytes::new())),
            Call::Join(Topic::Messages(7)),
            Call::Listen {
                server: 7,
                number: 1,
                counts: counts.into(),
            },
        ] {
            self.propose(&Command::Feed(FeedRequest::new(call, 0..SHARDS).into()));
        }
    }

    /// Applies one write in an entry of its own.
    pub fn apply_once(&mut self, template: &str) {
        let ops = self.ops(template);
        self.apply_step(&[ops]);
    }

    /// Applies so many random writes, in entries whose numbers of writes are in the range `sizes`.
    pub fn apply_random(&mut self, templates: &[&str], mut left: u64, sizes: &str) {
        while left > 0 {
            let size = self.generator.within(sizes).min(left);
            left -= size;
            let writes: Vec<Vec<Op>> = (0..size).map(|_| self.write(templates)).collect();
            // The write at which such an entry stops shows the work of those before it.
            let limit = Threshold::LightWork;
            if self.generator.one_in(4) {
                let most = size << self.generator.within("11-16");
                let work = limit.least() + self.generator.below(most) as usize;
                limit.lower(work.min(limit.usual()));
            }
            self.apply_step(&writes);
            limit.lower(limit.usual());
            if self.generator.one_in(16) {
                self.generator.elapsed_ms += self.generator.below(200);
                let shard = self.generator.choose(&[0, 0, 1, 2]);
                self.propose(&Command::Expire { shard });
            }
        }
    }

    /// Describes the entries since the last call, and the rows after them.
    pub fn end_phase(&mut self) -> String {
        let sums = std::mem::take(&mut self.sums);
        format!(
            "entries {:016x} effects {:016x} writes {} done {} failed {} errors {} heavy {} \
             rows {} bytes {}",
            sums.entries,
            sums.effects,
            sums.writes,
            sums.done,
            sums.failed,
            sums.errors,
            sums.heavy,
            self.rows.len(),
            self.rows.bytes()
        )
    }

    /// A plain `SET`, the operations of one template, or those of several as `MULTI` has them.
    fn write(&mut self, templates: &[&str]) -> Vec<Op> {
        self.generator.draw_tag();
        let count = match self.generator.below(12) {
            0 => return self.ops(PLAIN_SET),
            1 => self.generator.within("2-4"),
            _ => 1,
        };
        let mut ops = Vec::new();
        for _ in 0..count {
            let template = self.generator.choose(templates);
            ops.extend(self.ops(template));
            if count > 1 && self.generator.one_in(10) {
                // No key has this version, so the write fails after it has changed something.
                let key = self.generator.request("<tag>guard").remove(0);
                let version = Some(1);
                ops.push(Op::Expect { key, version });
            }
            if self.generator.one_in(10) {
                self.generator.draw_tag();
            }
        }
        ops
    }

    fn ops(&mut self, template: &str) -> Vec<Op> {
        let requests = template.split("; ");
        requests.map(|request| self.op(request)).collect()
    }

    fn op(&mut self, template: &str) -> Op {
        let words = self.generator.request(template);
        let name = std::str::from_utf8(&words[0]).expect("a name");
        let unix_ms = self.generator.unix_ms() as i64;
        let op = match kv_redis::parse::op(name, &words, Clock { unix_ms }) {
            Some(Ok(op)) => op,
            refused => panic!("{template} reaches no log: {refused:?}"),
        };
        let protocol = self.generator.choose(&[Protocol::V2, Protocol::V3]);
        let seed = self.generator.random();
        Op::Redis(op.corrected(LEVEL).for_client(protocol, || seed))
    }

    /// Applies writes as one run, or as the shares of several connections.
    fn apply_step(&mut self, writes: &[Vec<Op>]) {
        self.sums.writes += writes.len();
        if writes.len() <= LONGEST_RUN && self.generator.one_in(5) {
            let ran: Ran = self.step(RUN, writes);
            return self.count(ran);
        }
        let (mut shares, mut rest) = (Vec::new(), writes);
        while !rest.is_empty() {
            let len = self.generator.choose(&[1, 1, 1, 1, 1, 2, 3, 16]);
            let (share, others) = rest.split_at(rest.len().min(len));
            shares.push((SHARE_RUN, share));
            rest = others;
        }
        let all: Vec<Ran> = self.step(SHARED, &shares[..]);
        all.into_iter().for_each(|ran| self.count(ran));
    }

    /// Applies a step, mostly in the session and sometimes twice. Returns the fields of its reply.
    fn step<T: Serialize, R: DeserializeOwned>(&mut self, variant: u32, items: &[T]) -> R {
        let (shard, seq) = match self.generator.one_in(4) {
            true => (self.generator.below(SHARDS.into()), None),
            false => {
                let acked = self.seq.saturating_sub(self.generator.below(3));
                self.seq += 1;
                let seq = Seq {
                    session: self.session,
                    seq: self.seq,
                    acked,
                };
                (0, Some(seq))
            }
        };
        let unix_ms = self.generator.unix_ms();
        let entry = encode(&(DATED, unix_ms, STEP, shard as u32, seq, variant, items));
        let reply = self.apply(&entry);
        if self.generator.one_in(32) {
            self.apply(&entry);
        }
        // The two numbers are those of the variants of the response and of the step's reply.
        match decode::<(u32, u32, R)>(&reply) {
            Some((_, _, fields)) => fields,
            None => panic!("a step is refused: {:?}", decode::<Response>(&reply)),
        }
    }

    fn count(&mut self, ran: Ran) {
        let (results, obstacle) = ran;
        self.sums.heavy += usize::from(obstacle == Some(Obstacle::Heavy));
        for result in results {
            let outcomes = result.expect("there is no quota");
            let has_failed = outcomes.iter().any(Outcome::fails);
            self.sums.failed += usize::from(has_failed);
            self.sums.done += usize::from(!has_failed);
            for outcome in outcomes {
                self.sums.errors += usize::from(matches!(outcome, Outcome::Reply(Reply::Error(_))));
            }
        }
    }

    fn propose(&mut self, command: &Command) -> Bytes {
        self.apply(&command.to_dated_bytes(self.generator.unix_ms()))
    }

    fn apply(&mut self, entry: &[u8]) -> Bytes {
        self.index += 1;
        self.generator.elapsed_ms += self.generator.below(4);
        let at = LogPosition {
            index: self.index,
            term: 1,
            time_ms: self.generator.elapsed_ms,
        };
        let reply = self.machine.apply(&mut self.rows, at, entry);
        let reply = reply.expect("a command, and rows in memory");
        self.sums.entries = xxh3_64_with_seed(entry, self.sums.entries);
        self.sums.effects = xxh3_64_with_seed(&reply, self.sums.effects ^ self.rows.digest());
        reply
    }
}
