//! Processor time and allocations of one SET and one GET, by stage: `cargo bench -p kv-machine
//! --bench stages`.
//!
//! These are the stages that compute, each run alone on one thread, 64 operations at a time. What
//! passes requests between tasks, and the system calls, are in `cargo trial cpu`.

use bytes::{Bytes, BytesMut};
use kv_machine::KvMachine;
use kv_machine::command::{Command, Enter};
use kv_machine::query::Query;
use kv_machine::state::ShardRange;
use kv_redis::level::NEWEST;
use kv_redis::parse::{self, Clock};
use kv_redis::request::{Limits, Parser};
use kv_redis::{Protocol, Reply};
use kv_wire::api::Op;
use kv_wire::step::{AtomicWrite, Share, Step};
use raft::store::{Opened, Store, StoreOptions};
use raft::{LogPosition, TypedMachine};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;
use std::hint::black_box;
use std::time::Duration;
use world::clock::now;
use world::disk::Disk;
use world::rng::Rng;

/// The system's allocator, which is a little slower than that of the servers.
#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const KEYS: u64 = 1_000_000;
const BATCH: usize = 64;
const VALUE_BYTES: usize = 256;

/// What each stage has taken, in the order of their first use.
#[derive(Default)]
struct Costs(Vec<(&'static str, Duration, usize)>);

impl Costs {
    fn add(&mut self, stage: &'static str, took: Duration, allocations: usize) {
        match self.0.iter_mut().find(|(name, ..)| *name == stage) {
            Some((_, time, count)) => (*time, *count) = (*time + took, *count + allocations),
            None => self.0.push((stage, took, allocations)),
        }
    }

    /// Runs a stage for each item.
    fn of<A, B>(&mut self, stage: &'static str, items: Vec<A>, run: impl FnMut(A) -> B) -> Vec<B> {
        let mut results = Vec::with_capacity(items.len());
        let (before, began) = (allocations(), now());
        results.extend(items.into_iter().map(run));
        self.add(stage, began.elapsed(), allocations() - before);
        black_box(results)
    }

    fn print(&self, operations: u64) {
        println!("{:<22}{:>8}{:>13}", "stage", "ns", "allocations");
        for (stage, took, allocations) in &self.0 {
            let ns = took.as_nanos() as f64 / operations as f64;
            let allocations = *allocations as f64 / operations as f64;
            println!("{stage:<22}{ns:>8.0}{allocations:>13.1}");
        }
    }
}

fn allocations() -> usize {
    let stats = ALLOCATOR.stats();
    stats.allocations + stats.reallocations
}

/// A member of a group with the only shard.
struct Member {
    machine: KvMachine,
    store: Box<Store>,
    rng: Rng,
}

impl Member {
    async fn start(disk: &Disk) -> Member {
        let Ok(Opened::Ready(store)) = Store::open(disk, StoreOptions::default()).await else {
            panic!("no store");
        };
        let (machine, rng) = (KvMachine::new(1, Default::default()), Rng::new(1));
        let mut member = Member {
            machine,
            store,
            rng,
        };
        let (shards, owner) = (1, Some(1));
        let (num, owners, uids) = (1, vec![ShardRange { shards, owner }], vec![(1, 1)]);
        for command in [
            Command::Bootstrap { id: 1 },
            Command::Level { level: NEWEST },
            Command::Enter(Enter { num, owners, uids }),
        ] {
            member.apply(&command.to_bytes());
        }
        member
    }

    fn apply(&mut self, command: &[u8]) -> kv_machine::reply::Reply {
        let (index, term, time_ms) = (self.store.applied_index() + 1, 1, 1);
        let at = LogPosition {
            index,
            term,
            time_ms,
        };
        let reply = self.machine.apply_typed(self.store.rows_mut(), at, command);
        self.store.applied(index, term, time_ms);
        reply.expect("the disk works")
    }

    fn key(&mut self) -> Bytes {
        format!("bench:{}", self.rng.below(KEYS)).into()
    }

    /// Parses requests as they come from a socket.
    fn parse(requests: Vec<Vec<Bytes>>, name: &str, costs: &mut Costs) -> Vec<kv_redis::Op> {
        let (mut buffer, mut parser) = (BytesMut::new(), Parser::default());
        for words in requests {
            let words = words.into_iter().map(Reply::Bulk).collect();
            Reply::Array(words).write(Protocol::V2, &mut buffer);
        }
        costs.of("parse", vec![(); BATCH], |()| {
            let words = parser.next(&mut buffer, Limits::UNAUTHENTICATED);
            let words = words.expect("RESP").expect("a whole request");
            let op = parse::op(name, &words, Clock { unix_ms: 0 });
            op.expect("a command on keys").expect("its arguments")
        })
    }

    async fn set(&mut self, costs: &mut Costs) {
        let request = |_| {
            let value = (0..VALUE_BYTES / 8).flat_map(|_| self.rng.next_u64().to_le_bytes());
            let value = value.collect();
            vec!["SET".into(), self.key(), value]
        };
        let ops = Member::parse((0..BATCH).map(request).collect(), "set", costs);
        let commands = costs.of("check and encode", vec![ops], |ops| {
            let writes = ops.into_iter().map(|op| AtomicWrite(vec![Op::Redis(op)]));
            let step = Step::Shared(vec![Share::Run(writes.collect())]);
            step.check().expect("within the limits");
            let (shard, seq, step) = (0, None, step.into());
            Command::Step { shard, seq, step }.to_dated_bytes(1)
        });
        costs.of("apply", commands, |command| self.apply(&command));

        // Jobs run while nothing else does. Their time includes waits for the disk.
        let (before, began) = (allocations(), now());
        self.store.maybe_flush(false);
        while self.store.is_busy() {
            self.store.done().await.expect("the disk works");
            self.store.maybe_flush(false);
        }
        costs.add("flush and merge", began.elapsed(), allocations() - before);
    }

    fn get(&mut self, costs: &mut Costs) {
        let requests = (0..BATCH).map(|_| vec!["GET".into(), self.key()]);
        let ops = Member::parse(requests.collect(), "get", costs);
        costs.of("read", ops, |op| {
            let kv_redis::Op::Read(read) = op else {
                unreachable!("GET reads");
            };
            let (shard, reads, limit) = (0, vec![read], u64::MAX);
            let query = Query::Read {
                shard,
                reads,
                limit,
            };
            let answer = self.machine.read_typed(self.store.rows(), 1, &query);
            answer.expect("the disk works")
        });
    }
}

fn main() {
    // `cargo bench` passes this flag. `cargo test --all-targets` runs the program without it.
    if !std::env::args().any(|arg| arg == "--bench") {
        return println!("skipped: run it with `cargo bench`");
    }
    let root = std::env::temp_dir().join(format!("stages-bench-{}", std::process::id()));
    let disk = Disk::real(&root).expect("a directory");
    world::testing::block_on_test(async move {
        let (mut member, batches) = (Member::start(&disk).await, KEYS / BATCH as u64);
        let [mut filling, mut sets, mut gets] = [(); 3].map(|()| Costs::default());
        for _ in 0..2 * batches {
            member.set(&mut filling).await;
        }
        for _ in 0..batches {
            member.set(&mut sets).await;
        }
        (0..batches).for_each(|_| member.get(&mut gets));
        for (name, costs) in [("SET", sets), ("GET", gets)] {
            println!("\n{name} of {VALUE_BYTES} bytes among {KEYS} keys");
            costs.print(KEYS);
        }
    });
    std::fs::remove_dir_all(root).expect("its own directory");
}
