//! A flood at one server: thousands of clients block on a queue, and hundreds then send more at
//! once than admission control lets begin.
//!
//! Blocked clients excuse nothing. The burst ends the calm as a fault does, since commands may be
//! refused beside it. Its jobs are in the ledger of the [workers](super::workers), so none may be
//! lost or doubled, and none may appear after its push was refused (I67).

use super::chance::one_in;
use super::line::{Line, encoded};
use super::scene::{Scene, Server, User};
use super::words::words;
use super::workers::{DATABASE, give_up, keeps_jobs};
use crate::sim::RedisPort;
use crate::sim::conditions::{AFTER_SILENCE, Since, Trouble};
use crate::sim::faults::between;
use crate::sim::redis::Failure;
use futures_util::future::join_all;
use kv_redis::Reply;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::observe::sink::hits;
use world::sync::{lock, spawn};

/// The mark of a command that blocks.
const BLOCKS: &str = "blocked: a command begins to wait";
/// The clients of the burst. Each sends one pipeline.
const PUSHERS: u64 = 200;
/// Connections that are opened at once. A simulated server accepts about one in a millisecond.
const AT_ONCE: u64 = 200;
/// How long a client of the burst waits for a reply. It is above the servers' timeout.
const REPLY: Duration = Duration::from_secs(6);

pub(super) async fn run(scene: Arc<Scene>) {
    if scene.crowd.flood == 0 || !keeps_jobs(&scene) {
        return;
    }
    let (server, busy_ms) = (scene.well_server(), scene.crowd.busy_ms);
    let (blocked, pushers) = (
        connect(&scene, server, scene.crowd.flood).await,
        connect(&scene, server, PUSHERS).await,
    );
    let blocked_before = hits(BLOCKS);
    let block = |line| {
        let least_ms = if one_in(2) { 0 } else { busy_ms };
        spawn(block(scene.clone(), line, between(least_ms, busy_ms)))
    };
    let blocked = Vec::from_iter(blocked.into_iter().map(block));
    sleep(between(busy_ms / 10, busy_ms / 2)).await;
    if hits(BLOCKS) >= blocked_before + 2000 {
        world::mark!("campaign: thousands of clients are blocked");
    }

    let (burst, waits) = (
        Trouble::new(&[], AFTER_SILENCE),
        Since::now("admission: work waits"),
    );
    let push = |(number, line)| spawn(push(scene.clone(), line, number));
    join_all(pushers.into_iter().enumerate().map(push)).await;
    if waits.was_hit() {
        world::mark!("campaign: a flood exceeds the limits of admission control");
    }
    drop(burst);
    join_all(blocked).await;
}

/// Opens up to so many connections. It ends early if the server accepts none.
async fn connect(scene: &Arc<Scene>, server: Server, count: u64) -> Vec<Line> {
    let open = |_| {
        let scene = scene.clone();
        spawn(
            async move { Line::open(&scene, RedisPort::Proxy, User::Admin, DATABASE, server).await },
        )
    };
    let mut lines = Vec::new();
    for first in (0..count).step_by(AT_ONCE as usize) {
        let opened = join_all((first..count.min(first + AT_ONCE)).map(open)).await;
        let before = lines.len();
        lines.extend(opened.into_iter().flatten().flatten());
        if lines.len() == before {
            break;
        }
    }
    lines
}

/// Waits for one job, and hangs up as the workers do if it has none in time.
async fn block(scene: Arc<Scene>, mut line: Line, patience: Duration) {
    let life = scene.cluster.nodes.life(line.machine);
    // Thousands of tasks that run at one moment are taken for a busy loop (I66).
    sleep(between(0, 100)).await;
    let number = lock(&scene.jobs).begin_pop(line.machine, life);
    let pop = [encoded(&words("BLPOP flood 0"))];
    if line.connection.send(&pop).await.is_err() {
        return;
    }
    match timeout(patience, line.connection.reply()).await {
        Ok(Ok(reply)) => lock(&scene.jobs).answer(number, reply),
        Ok(Err(_)) => {}
        Err(_) => give_up(scene, line.connection, number),
    }
}

/// Pushes a job behind a copy, in a transaction over shards, or behind a pipeline of reads.
async fn push(scene: Arc<Scene>, mut line: Line, number: usize) {
    let job = format!("job-of-flood{number}");
    let push = format!("RPUSH flood {job}");
    let pipeline = match number % 3 {
        0 => format!("COPY {{c}}from {{c}}{number};{push}"),
        1 => format!("MULTI;EXISTS x{number} y{number};{push};EXEC"),
        _ => "LLEN flood;".repeat(50) + &push,
    };
    let commands = Vec::from_iter(pipeline.split(';').map(|line| encoded(&words(line))));
    let last = line.connection.exchange(&commands, REPLY).await.pop();
    let jobs = &mut *lock(&scene.jobs);
    match last {
        Some(Ok(Reply::Integer(_))) => _ = jobs.pushed.insert(job),
        Some(Ok(Reply::Array(all))) if matches!(all[..], [_, Reply::Integer(_)]) => {
            jobs.pushed.insert(job);
        }
        Some(Err(Failure::Refused(_))) => _ = jobs.refused.insert(job),
        _ => {}
    }
}
