//! Workers that give up on a pop after some seconds, and send it again on a new connection. No job
//! may reach two of them, and none may be lost while its worker's server lives (I67).
//!
//! A worker that gives up closes only its own direction, and reads on. So it gets a reply that was
//! already sent, which a real client would lose, and the check needs no excuse for that.

use super::chance::{one_in, pick};
use super::jobs::jobs_in;
use super::line::{Line, encoded};
use super::scene::{ASIDE, Scene, User};
use super::words::words;
use crate::history::End;
use crate::sim::conditions::Wait;
use crate::sim::faults::between;
use crate::sim::redis::Connection;
use crate::sim::{Key, RedisPort};
use futures_util::future::{join, join_all};
use kv_redis::Reply;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::sync::lock;

/// That of the queues, and of [`super::tokens`].
pub(super) const DATABASE: u8 = ASIDE[9];
const WORKERS: usize = 3;
/// Adds the job `#`.
const PUSHES: [&str; 4] = ["RPUSH a #", "RPUSH b #", "ZADD z 1 #", "SADD s #"];
/// Takes at most one job.
const POPS: [&str; 7] = [
    "BLPOP a 1",
    "BRPOP b a 1",
    "LPOP a",
    "LMPOP 2 a b LEFT",
    "ZPOPMIN z",
    "BZPOPMAX z 1",
    "SPOP s",
];
/// The last is of the queue of the [flood](super::flood).
const READS: [&str; 5] = [
    "LRANGE a 0 -1",
    "LRANGE b 0 -1",
    "ZRANGE z 0 -1",
    "SMEMBERS s",
    "LRANGE flood 0 -1",
];

pub(super) async fn run(scene: Arc<Scene>) {
    if keeps_jobs(&scene) {
        join(push(&scene), join_all([(); WORKERS].map(|()| work(&scene)))).await;
    }
}

/// Whether the plan promises that no job is lost. The outcome of a pop is lost with its session.
pub(super) fn keeps_jobs(scene: &Scene) -> bool {
    !scene.doubts.older_level && !scene.doubts.sessions_expire
}

async fn push(scene: &Scene) {
    for number in (0..).take_while(|_| scene.is_busy()) {
        let job = format!("job{number}");
        let line = pick(&PUSHES).replace('#', &job);
        if let Ok(Reply::Integer(_)) = scene.ask(DATABASE, &words(&line)).await {
            lock(&scene.jobs).pushed.insert(job);
        }
        sleep(between(0, 100)).await;
    }
}

async fn work(scene: &Arc<Scene>) {
    while scene.is_busy() {
        match Line::open(
            scene,
            RedisPort::Proxy,
            User::Admin,
            DATABASE,
            scene.any_server(),
        )
        .await
        {
            Some(line) => pop_until_silence(scene, line.connection, line.machine).await,
            None => sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn pop_until_silence(scene: &Arc<Scene>, mut connection: Connection, server: Key) {
    let (life, patience) = (scene.cluster.nodes.life(server), between(1200, 5000));
    while scene.is_busy() && !one_in(50) {
        sleep(between(0, 100)).await;
        let number = lock(&scene.jobs).begin_pop(server, life);
        if (connection.send(&[encoded(&words(pick(&POPS)))]).await).is_err() {
            return;
        }
        match timeout(patience, connection.reply()).await {
            Ok(Ok(reply)) => lock(&scene.jobs).answer(number, reply),
            Ok(Err(_)) => return,
            Err(_) => return give_up(scene.clone(), connection, number),
        }
    }
}

/// Hangs up on the pop with a number, and takes in a reply that was already sent.
pub(super) fn give_up(scene: Arc<Scene>, mut connection: Connection, number: u64) {
    world::mark!("campaign: a worker gives up on a pop");
    world::sync::spawn(async move {
        connection.shut_down().await;
        if let Ok(reply) = connection.reply().await {
            lock(&scene.jobs).answer(number, reply);
        }
    });
}

/// Waits until every job is received or in its queue, but for one for each pop whose server has
/// ended since.
///
/// # Panics
/// When a job is doubled or stays away (I67).
pub(super) async fn judge_jobs(scene: &Scene) {
    let wait = Wait::new(None);
    while !lock(&scene.jobs).pushed.is_empty() {
        let Ok(left) = jobs_left(scene).await else {
            wait.check(|| "the queues of the workers are not served".into());
            continue;
        };
        let (missing, excused) = {
            let jobs = lock(&scene.jobs);
            let has_ended = |(server, life): &&(Key, Option<u64>)| {
                life.is_none() || scene.cluster.nodes.life(*server) != *life
            };
            let excused = jobs.unanswered.values().filter(has_ended).count();
            (jobs.missing(&left), excused)
        };
        if missing.len() <= excused {
            return world::mark!("campaign: no job of the workers is lost");
        }
        wait.check(|| {
            format!("{missing:?} are lost (I67); {excused} pops have lost their servers")
        });
        sleep(Duration::from_millis(200)).await;
    }
}

async fn jobs_left(scene: &Scene) -> Result<Vec<String>, End> {
    let mut left = Vec::new();
    for read in READS {
        left.extend(jobs_in(&scene.ask(DATABASE, &words(read)).await?));
    }
    Ok(left)
}
