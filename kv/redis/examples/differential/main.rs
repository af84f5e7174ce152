//! The same commands for a Redis server and for a second one, or for the commands of this package
//! over a map. Replies are compared byte by byte, in both versions of the protocol. Half of the
//! commands on strings are random ones on young keys, the others let keys grow. As many again are
//! on collections. A refusal for size may add the size and the limit to Redis's words.
//!
//! ```sh
//! redis-server --port 16390 --save "" &
//! cargo build --release -p kv-redis --example differential
//! cd target/release/examples
//! ./differential 127.0.0.1:16390 1000000 7    # commands, seed
//! ./differential 127.0.0.1:16390 127.0.0.1:9011 1000000 7
//! ```

#![allow(
    clippy::disallowed_methods,
    reason = "this is no part of the simulation"
)]

mod collections;
mod commands;
mod fixed;
mod growth;
mod watched;
mod wire;

use bytes::{Bytes, BytesMut};
use commands::command;
use kv_redis::memory::Memory;
use kv_redis::{Protocol, table};
use std::thread;
use wire::Wire;
use world::rng::Rng;

/// Commands that are sent at once.
const BATCH: usize = 200;
/// Connections to each server: they share the syncs of a store that has any.
const CONNECTIONS: usize = 16;
/// Differences of a connection that are printed.
const SHOWN: usize = 5;
/// Commands whose replies have no order.
const UNORDERED: [&str; 7] = [
    "hgetall", "hkeys", "hvals", "smembers", "sinter", "sunion", "sdiff",
];
/// The time of day of the map.
const UNIX_MS: u64 = 1_700_000_000_000;

fn main() {
    let (addresses, numbers): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|arg| arg.contains(':'));
    let mut addresses = addresses.into_iter();
    let redis = addresses.next().unwrap_or("127.0.0.1:16390".into());
    let other = addresses.next();
    let mut numbers = numbers.iter().map(|n| n.parse::<u64>().expect("a number"));
    let count = numbers.next().unwrap_or(100_000) as usize;
    let seed = numbers.next().unwrap_or(1);

    let mut different = 0;
    // A Redis that has the newer commands is compared in those: it words some older replies
    // differently.
    let is_new =
        Wire::connect(&redis).ask(&[vec!["INCREX".into()]])[0].starts_with(b"-ERR wrong number");
    for server in [Some(&redis), other.as_ref()].into_iter().flatten() {
        Wire::connect(server).ask(&[vec!["FLUSHALL".into()]]);
    }
    if let (Some(other), false) = (&other, is_new) {
        different += fixed::compare(&redis, other);
    }
    if let (Some(other), true) = (&other, is_new) {
        different += watched::compare(&redis, other, seed);
    }
    // Fewer connections rather than keys that end young.
    let connections = (count / (4 * growth::LIFE)).clamp(2, CONNECTIONS);
    let each = count / connections;
    let connections = (0..connections as u64).map(|connection| {
        let (redis, other) = (redis.clone(), other.clone());
        let protocol = [Protocol::V2, Protocol::V3][connection as usize % 2];
        let seed = seed * 1000 + connection;
        thread::spawn(move || compare(&redis, other.as_deref(), each, is_new, seed, protocol))
    });
    let connections: Vec<_> = connections.collect();
    for connection in connections {
        different += connection.join().expect("it compares to the end");
    }
    println!("twice {count} commands, seed {seed}: {different} differences");
    std::process::exit(i32::from(different > 0));
}

fn compare(
    redis: &str,
    other: Option<&str>,
    count: usize,
    is_new: bool,
    seed: u64,
    protocol: Protocol,
) -> usize {
    let version = if protocol == Protocol::V3 { "3" } else { "2" };
    let connect = |address: &str| {
        let mut wire = Wire::connect(address);
        wire.ask(&[vec!["HELLO".into(), version.into()]]);
        wire
    };
    let mut redis = connect(redis);
    let mut other = other.map(connect);
    let mut rng = Rng::new(seed);
    let mut different = 0;
    let mut memory = Memory::default();
    memory.unix_ms = UNIX_MS;
    for batch in 0..count.div_ceil(BATCH) {
        // The keys of a batch are in one slot, as commands on several keys demand.
        let (tag, commands): (_, Vec<_>) = if batch % 2 == 0 {
            // Other keys each time: values would become ever longer.
            (batch, (0..BATCH).map(|_| command(&mut rng)).collect())
        } else {
            let steps = batch / 2 * (BATCH / 2);
            let step = |n| growth::step(&mut rng, (steps + n) % growth::LIFE);
            let commands = (0..BATCH / 2).flat_map(step).collect();
            (2 * (steps / growth::LIFE) + 1, commands)
        };
        let tag = format!("{{{seed}.{tag}}}");
        let mut commands: Vec<_> = commands.into_iter().map(|c| tagged(c, &tag)).collect();
        // In one slot, or anywhere.
        let tag = if seed % 4 < 2 {
            format!("{{{seed}}}")
        } else {
            seed.to_string()
        };
        if is_new {
            commands.clear();
        }
        commands.extend(
            (0..BATCH << u32::from(is_new)).map(|_| collections::command(&mut rng, &tag, is_new)),
        );
        let theirs = redis.ask(&commands);
        let ours = match &mut other {
            Some(other) => other.ask(&commands),
            None => over_a_map(&mut memory, &commands, protocol),
        };
        for ((command, theirs), ours) in commands.iter().zip(theirs).zip(ours) {
            if !is_same(&command[0], &wire::without_size(&ours), &theirs) {
                different += 1;
                if different <= SHOWN {
                    let shown: Vec<String> = command.iter().map(|arg| wire::shown(arg)).collect();
                    wire::print(&shown.join(" "), &theirs, &ours);
                }
            }
        }
    }
    different
}

fn is_same(name: &Bytes, ours: &[u8], theirs: &[u8]) -> bool {
    fn sorted(reply: &[u8]) -> Vec<&[u8]> {
        let mut lines: Vec<_> = reply.split(|byte| *byte == b'\n').collect();
        lines.sort();
        lines
    }
    ours == theirs
        || name == "ttl" && is_near(ours, theirs)
        || UNORDERED.iter().any(|any| name == any) && sorted(ours) == sorted(theirs)
}

/// A command whose keys begin with a tag.
fn tagged(mut arguments: Vec<Bytes>, tag: &str) -> Vec<Bytes> {
    let (first, last, step) = table::find(&arguments[0]).expect("it is known").keys;
    let last = if last < 0 {
        arguments.len() as i32 + last
    } else {
        last
    };
    for place in (first..=last).step_by(step as usize) {
        if let Some(key) = arguments.get_mut(place as usize) {
            *key = [tag.as_bytes(), key].concat().into();
        }
    }
    arguments
}

/// Whether two numbers of seconds differ by what the servers take for a batch.
fn is_near(one: &[u8], other: &[u8]) -> bool {
    let number = |reply: &[u8]| {
        let text = std::str::from_utf8(reply).ok()?;
        text.trim_end().strip_prefix(':')?.parse::<i64>().ok()
    };
    match (number(one), number(other)) {
        (Some(one), Some(other)) => one > 0 && other > 0 && one.abs_diff(other) <= 5,
        _ => false,
    }
}

fn over_a_map(memory: &mut Memory, commands: &[Vec<Bytes>], protocol: Protocol) -> Vec<Vec<u8>> {
    let replies = commands.iter().map(|command| {
        let mut bytes = BytesMut::new();
        memory.run(command, protocol).write(protocol, &mut bytes);
        bytes.to_vec()
    });
    replies.collect()
}
