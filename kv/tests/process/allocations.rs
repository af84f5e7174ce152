//! How often a leader allocates for a command. It runs in this process, whose allocator counts, and
//! its followers are the program.

use crate::cluster::{Members, Up};
use crate::connections::PATIENCE;
use crate::machine::until;
use crate::redis::{Redis, proxy};
use kv_node::redis::RedisOptions;
use kv_node::server::ServerOptions;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Barrier};
use tokio::runtime::{Builder, Handle};
use world::disk::Disk;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const CONNECTIONS: usize = 64;
const ROUNDS: usize = 200;

/// The bytes that this process has allocated and not freed.
pub fn live_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats
        .bytes_allocated
        .saturating_sub(stats.bytes_deallocated)
}

fn allocations() -> usize {
    let stats = ALLOCATOR.stats();
    stats.allocations + stats.reallocations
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

/// The allocations for one command, while each connection has `depth` in flight. The clients make
/// none.
fn of_one(
    leader: &Handle,
    sockets: &mut [TcpStream],
    depth: usize,
    words: &[&str],
    reply: &str,
) -> f64 {
    let request = |key: usize| {
        let word = |word: &&str| {
            let word = word.replace('#', &format!("key-{key:06}"));
            format!("${}\r\n{word}\r\n", word.len())
        };
        format!(
            "*{}\r\n{}",
            words.len(),
            String::from_iter(words.iter().map(word))
        )
    };
    let pipeline = |n| String::from_iter((n * depth..(n + 1) * depth).map(request));
    let pipelines = Vec::from_iter((0..sockets.len()).map(pipeline));
    let (expected, mut before) = (reply.repeat(depth), 0);
    let mut replies = vec![0; expected.len()];
    // The first round is for sessions, buffers and new keys.
    for round in 0..=ROUNDS {
        at_once(leader, || {
            for (socket, pipeline) in sockets.iter_mut().zip(&pipelines) {
                socket
                    .write_all(pipeline.as_bytes())
                    .expect("there is room");
            }
        });
        for socket in &mut *sockets {
            socket.read_exact(&mut replies).expect("it answers");
            assert!(replies == expected.as_bytes(), "{}", replies.escape_ascii());
        }
        before = if round == 0 { allocations() } else { before };
    }
    (allocations() - before) as f64 / (ROUNDS * sockets.len() * depth) as f64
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

    let mut sockets = Vec::from_iter((0..CONNECTIONS).map(|_| Redis::connect(port).0.into_inner()));
    let value = "v".repeat(256);
    let found = format!("$256\r\n{value}\r\n");
    let (set, get) = (
        (&["SET", "#", &value][..], "+OK\r\n"),
        (&["GET", "#"][..], &found[..]),
    );
    let counts = [(1, 8.0), (16, 3.0)].map(|(depth, most)| {
        (
            depth,
            most,
            [set, get].map(|(words, reply)| of_one(&handle, &mut sockets, depth, words, reply)),
        )
    });
    println!("in flight, limit, SET and GET: {counts:.2?}");
    drop((sockets, running));
    leader.join().expect("no panic");
    assert!(
        counts
            .iter()
            .all(|(_, most, both)| both.iter().all(|count| count <= most))
    );
}
