//! How often and how much a leader allocates for an operation of each family. It runs in this
//! process, whose allocator counts, and its followers are the program.

use crate::cluster::{Members, Up};
use crate::connections::PATIENCE;
use crate::machine::until;
use crate::redis::{Redis, proxy};
use kv_node::redis::RedisOptions;
use kv_node::server::ServerOptions;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;
use std::io::{BufRead, Read, Write};
use std::sync::{Arc, Barrier};
use tokio::runtime::{Builder, Handle};
use world::disk::Disk;
use world::rng::Rng;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const CONNECTIONS: usize = 64;
/// The elements of a large collection, and the bound of `?`.
const LARGE: usize = 10_000;
const LIMITER: &str = "local n = redis.call('incr', KEYS[1]) \
    if n == 1 then redis.call('expire', KEYS[1], 600) end return n";

/// An operation, and what it may allocate.
struct Case {
    /// Its commands, with ` ; ` between them. `#` is the number of its key, and `?` is a
    /// pseudorandom number. `VALUE` has 256 bytes.
    commands: &'static str,
    /// The beginning of its replies, in which `VALUE` stands for the same bytes.
    replies: &'static str,
    most_allocations: f64,
    most_bytes: f64,
    /// The operations that each connection has in flight.
    depth: usize,
    /// The bound of `#`.
    keys: usize,
    /// The beginning of a command that fills a key, or nothing.
    fill: &'static str,
    /// The words of one element in that command. Here `?` is the element's number.
    element: &'static str,
    elements: usize,
    /// The median of the samples counts, so that a flush during a short sample decides nothing.
    samples: usize,
    /// The rounds of a sample. In a round, each connection sends one pipeline.
    rounds: usize,
}

const fn case(commands: &'static str, replies: &'static str, most_allocations: f64) -> Case {
    Case {
        commands,
        replies,
        most_allocations,
        most_bytes: f64::INFINITY,
        depth: 1,
        keys: 1024,
        fill: "",
        element: "",
        elements: 0,
        samples: 5,
        rounds: 3,
    }
}

impl Case {
    const fn bytes(self, most_bytes: f64) -> Case {
        Case { most_bytes, ..self }
    }

    const fn pipelined(self) -> Case {
        Case { depth: 16, ..self }
    }

    const fn keys(self, keys: usize) -> Case {
        Case { keys, ..self }
    }

    const fn filled(self, fill: &'static str, elements: usize, element: &'static str) -> Case {
        Case {
            fill,
            element,
            elements,
            ..self
        }
    }

    /// Takes one long sample, which includes the work in the background.
    const fn long(self) -> Case {
        Case {
            samples: 1,
            rounds: 200,
            ..self
        }
    }
}

/// Each `GET` reads what the `SET` before it has written.
#[rustfmt::skip]
const CASES: &[Case] = &[
    case("SET key-# VALUE", "+OK\r\n", 8.0).long(),
    case("GET key-#", "$256\r\nVALUE\r\n", 8.0).long(),
    case("SET key-# VALUE", "+OK\r\n", 3.0).pipelined().long(),
    case("GET key-#", "$256\r\nVALUE\r\n", 3.0).pipelined().long(),
    case("SET token-# VALUE EX 600", "+OK\r\n", 15.0),
    case("GET token-#", "$256\r\nVALUE\r\n", 2.5).pipelined().keys(CONNECTIONS).long(),
    case("INCR visits-# ; EXPIRE visits-# 600", ":", 21.0),
    case("MGET m? m? m? m? m? m? m? m? m? m?", "*10\r\n$256\r\nVALUE\r\n", 25.0)
        .keys(1).filled("MSET", LARGE, "m? VALUE").bytes(9_000.0),
    case("HSET account-# name VALUE", ":", 19.0),
    case("HSET owners item-? ?", ":0\r\n", 15.0)
        .pipelined().keys(1).filled("HSET owners", LARGE, "item-? ada").bytes(4_200.0),
    case("HGETALL profile-#", "*16\r\n", 23.0)
        .keys(CONNECTIONS).filled("HSET profile-#", 8, "field-? VALUE").bytes(10_000.0),
    case("SADD likes-# user-?", ":", 13.0).pipelined(),
    case("ZADD scores ? player-?", ":0\r\n", 32.0)
        .pipelined().keys(1).filled("ZADD scores", LARGE, "? player-?").bytes(11_500.0),
    case("LPUSH mails-# VALUE ; RPOP mails-#", ":", 32.0).keys(8),
    case("LRANGE timeline-# 0 99", "*100\r\n", 13.0)
        .keys(1).filled("RPUSH timeline-#", LARGE, "message-?").bytes(12_000.0),
    case("XADD events-# MAXLEN ~ 100 * event VALUE", "$", 25.0).keys(8),
    // So many elements make the encoding dense, which has 12 KiB.
    case("PFADD visitors-# new-?", ":", 16.0)
        .keys(8).filled("PFADD visitors-#", LARGE / 2, "old-?").bytes(25_000.0),
    case("MULTI ; INCR {#}edits ; SET {#}editor ada ; EXEC", "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n", 23.0),
    case("EVAL LIMITER 1 calls-#", ":", 78.0),
];

/// The bytes that this process has allocated and not freed.
pub fn live_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats
        .bytes_allocated
        .saturating_sub(stats.bytes_deallocated)
}

/// The leader stands still meanwhile, so what shares an entry does not depend on the machine.
fn at_once(leader: &Handle, send: impl FnOnce()) {
    let gate = Arc::new(Barrier::new(2));
    let theirs = gate.clone();
    leader.spawn(async move { [theirs.wait(), theirs.wait()] });
    gate.wait();
    send();
    gate.wait();
}

fn value() -> String {
    "v".repeat(256)
}

/// A word of a case, with `key` for its `#` and `number` for its `?`.
fn word(written: &str, key: usize, number: usize) -> String {
    match written {
        "VALUE" => value(),
        "LIMITER" => LIMITER.to_owned(),
        _ => written
            .replace('#', &format!("{key:06}"))
            .replace('?', &format!("{number:06}")),
    }
}

fn request(words: impl Iterator<Item = String>) -> String {
    let bulks = Vec::from_iter(words.map(|word| format!("${}\r\n{word}\r\n", word.len())));
    format!("*{}\r\n{}", bulks.len(), bulks.concat())
}

fn send(client: &mut Redis, requests: &str) {
    let sent = client.0.get_mut().write_all(requests.as_bytes());
    sent.expect("the server reads");
}

/// Adds the bytes of a reply to `into`, and allocates nothing if that has room. No part of the
/// reply may be an error.
fn receive(client: &mut Redis, into: &mut Vec<u8>) {
    let start = into.len();
    client.0.read_until(b'\n', into).expect("it answers");
    let line = str::from_utf8(&into[start..]).expect("a line of text");
    assert!(!line.is_empty() && !line.starts_with('-'), "{line:?}");
    match (into[start], line[1..].trim_end().parse::<usize>()) {
        (b'*', Ok(count)) => (0..count).for_each(|_| receive(client, into)),
        (b'$', Ok(length)) => {
            let end = into.len();
            into.resize(end + length + 2, 0);
            client.0.read_exact(&mut into[end..]).expect("a value");
        }
        _ => {}
    }
}

impl Case {
    fn fill_keys(&self, client: &mut Redis) {
        for key in (0..self.keys).filter(|_| !self.fill.is_empty()) {
            let words = |text: &'static str, n| text.split(' ').map(move |one| word(one, key, n));
            let elements = (0..self.elements).flat_map(|n| words(self.element, n));
            send(client, &request(words(self.fill, 0).chain(elements)));
            receive(client, &mut Vec::new());
        }
    }

    /// The pipeline of each connection for one round.
    fn pipelines(&self, rng: &mut Rng) -> Vec<String> {
        let mut pipelines = vec![String::new(); CONNECTIONS];
        for operation in 0..CONNECTIONS * self.depth {
            for command in self.commands.split(" ; ") {
                let numbered = |one| word(one, operation % self.keys, rng.index(LARGE));
                pipelines[operation / self.depth] += &request(command.split(' ').map(numbered));
            }
        }
        pipelines
    }

    /// The allocations and the allocated bytes for one operation. The clients make none.
    fn measure(&self, leader: &Handle, clients: &mut [Redis]) -> [f64; 2] {
        self.fill_keys(&mut clients[0]);
        let different = match self.commands.contains('?') {
            true => 1 + self.samples * self.rounds,
            false => 1,
        };
        let mut rng = Rng::new(0);
        let rounds = Vec::from_iter((0..different).map(|_| self.pipelines(&mut rng)));
        let (mut rounds, mut replies) = (rounds.iter().cycle(), Vec::with_capacity(64 << 10));
        let expected = self.replies.replace("VALUE", &value());
        let commands = self.commands.split(" ; ").count();
        let mut round = || {
            let pipelines = rounds.next().expect("a cycle has no end");
            at_once(leader, || {
                for (client, pipeline) in clients.iter_mut().zip(pipelines) {
                    send(client, pipeline);
                }
            });
            for client in clients.iter_mut() {
                for _ in 0..self.depth {
                    replies.clear();
                    (0..commands).for_each(|_| receive(client, &mut replies));
                    let is_expected = replies.starts_with(expected.as_bytes());
                    assert!(is_expected, "{}: {}", self.commands, replies.escape_ascii());
                }
            }
        };
        // The first round is for sessions, buffers and new keys.
        round();
        let sample = |_| {
            let before = ALLOCATOR.stats();
            (0..self.rounds).for_each(|_| round());
            let made = ALLOCATOR.stats() - before;
            [made.allocations + made.reallocations, made.bytes_allocated]
        };
        let mut samples = Vec::from_iter((0..self.samples).map(sample));
        [0, 1].map(|kind| {
            samples.sort_by_key(|sample| sample[kind]);
            samples[self.samples / 2][kind] as f64 / (self.rounds * CONNECTIONS * self.depth) as f64
        })
    }
}

pub fn a_command_among_many_allocates_a_few_times() {
    let up = Up::start(1, 1, 1);
    let mut members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    let (peers, port) = (
        (1..).zip(members.addresses.clone()).collect(),
        proxy(&up, 4, 1),
    );
    let options = ServerOptions {
        replica: raft::replica::Options::new(2, 1, peers),
        listen: members.addresses[0].clone(),
        ctrlers: vec![up.ctrlers.clone()],
        redis: RedisOptions {
            proxy: Some(format!("127.0.0.1:{port}")),
            ..RedisOptions::default()
        },
    };
    let disk = Disk::real(up.dir.path().join("leader")).expect("a directory");
    let (running, stops) = tokio::sync::oneshot::channel::<()>();
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let handle = runtime.handle().clone();
    let leader = std::thread::spawn(move || {
        let server =
            async { kv_node::server::run(options, disk, async { drop(stops.await) }).await };
        runtime.block_on(server).expect("it ends in order");
    });
    members.servers[1..].iter_mut().for_each(|one| one.start());
    up.kvctl(&["join", &members.spec()]).ok();
    up.kvctl(&["leave", "1"]).ok();
    until("it has all keys", PATIENCE, || {
        let shards = members.page(0)?.shards;
        let is_served = |shard: &&kv_client::api::ShardStatus| {
            shard.state == kv_client::api::ShardState::Serving
        };
        (shards.iter().filter(is_served).count() == 10).then_some(())
    });
    up.kvctl(&["transfer", "2", "--to", "1"]).ok();

    let mut clients = Vec::from_iter((0..CONNECTIONS).map(|_| Redis::connect(port)));
    let mut table = "allocations (limit)    bytes (limit)  in flight  operation\n".to_owned();
    let mut are_within = true;
    for case in CASES {
        let [allocations, bytes] = case.measure(&handle, &mut clients);
        let is_within = allocations <= case.most_allocations && bytes <= case.most_bytes;
        are_within &= is_within;
        table += &format!(
            "{allocations:11.2} ({:5}) {bytes:8.0} ({:5}) {:10}  {}{}\n",
            case.most_allocations,
            case.most_bytes,
            case.depth,
            case.commands,
            if is_within { "" } else { "  <- too much" },
        );
    }
    drop((clients, running));
    leader.join().expect("no panic");
    assert!(are_within, "an operation allocates too much:\n{table}");
    println!("{table}");
}
