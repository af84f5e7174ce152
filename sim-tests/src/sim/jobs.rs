//! A producer, and workers that block, in database 1. A job goes to one worker or stays in its
//! queue: only a pop whose outcome is unknown may lose one (I38).

use super::collections::{line, padded, send};
use super::faults::between;
use super::redis::RedisClient;
use super::trace::now_us;
use super::{KvCluster, RedisPort};
use crate::serial::End;
use kv_redis::Reply;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use world::random::random_u64;
use world::sync::lock;

const PUSHES: [&str; 3] = ["lpush urgent", "rpush later", "zadd timed 0"];
/// The last two take from all queues.
const WORKERS: [(RedisPort, &str); 4] = [
    (RedisPort::Cluster, "blpop urgent 2"),
    (RedisPort::Proxy, "blmove later urgent left left 2"),
    (RedisPort::Proxy, "brpop urgent later 2"),
    (RedisPort::Proxy, "bzpopmin timed 2"),
];
/// What becomes of a key beside the queues, which has pages.
const CHURN: [&str; 6] = [
    "del spare",
    "pexpire spare 50",
    "rename spare {spare}2",
    "rename spare far",
    "copy spare far replace",
    "move spare 2",
];

#[derive(Default)]
struct Seen {
    pushes: Vec<End>,
    popped: BTreeSet<usize>,
    unknown_pops: usize,
    is_drained: bool,
}

/// What was pushed and popped. Cheap to clone.
#[derive(Clone, Default)]
pub struct Jobs(Arc<Mutex<Seen>>);

async fn ask(redis: &mut RedisClient, words: &str) -> Result<Reply, End> {
    let key = words.split(' ').nth(1).unwrap_or_default();
    send(redis, key, &[line("select 1"), line(words)]).await
}

/// The names of the keys in the databases of these clients, if all shards answer.
pub(super) async fn living(mut redis: RedisClient) -> Option<Vec<bytes::Bytes>> {
    let mut names = Vec::new();
    for select in ["select 1", "select 2"] {
        let Reply::Array(all) = send(&mut redis, "", &[line(select), line("keys *")])
            .await
            .ok()?
        else {
            return None;
        };
        names.extend(all.into_iter().map(|name| match name {
            Reply::Bulk(name) => name,
            other => panic!("I30: KEYS has listed {other:?}"),
        }));
    }
    Some(names)
}

impl Jobs {
    pub(super) fn start(
        &self,
        cluster: &KvCluster,
        pause_ms: u64,
        stop: &Arc<AtomicBool>,
    ) -> Vec<JoinHandle<()>> {
        let client = |worker: Option<(RedisPort, &'static str)>| {
            let (own, at, stop) = (self.clone(), cluster.clone(), stop.clone());
            cluster.nodes.client_node().spawn(async move {
                let mut redis = at.redis(worker.map_or(RedisPort::Proxy, |(port, _)| port));
                while !stop.load(Relaxed) {
                    match worker {
                        Some((_, pop)) => _ = own.pop(&mut redis, pop).await,
                        None => own.produce(&mut redis).await,
                    }
                    sleep(between(1, pause_ms)).await;
                }
            })
        };
        WORKERS
            .map(Some)
            .into_iter()
            .chain([None])
            .map(client)
            .collect()
    }

    async fn produce(&self, redis: &mut RedisClient) {
        self.push(redis, PUSHES[random_u64() as usize % PUSHES.len()])
            .await;
        if let Some(end) = CHURN.get(random_u64() as usize % (4 * CHURN.len())) {
            _ = ask(redis, &format!("sadd spare {}", padded(0))).await;
            _ = ask(redis, end).await;
        }
    }

    async fn push(&self, redis: &mut RedisClient, push: &str) -> bool {
        let number = lock(&self.0).pushes.len();
        lock(&self.0).pushes.push(End::Unknown);
        let end = match ask(redis, &format!("{push} {}", padded(number))).await {
            Ok(Reply::Integer(1..)) => End::Done(now_us()),
            Ok(other) => panic!("I38: {push} was answered {other:?}"),
            Err(end) => end,
        };
        lock(&self.0).pushes[number] = end;
        matches!(end, End::Done(_))
    }

    /// Whether it has found a job, if it was answered.
    async fn pop(&self, redis: &mut RedisClient, pop: &str) -> Option<bool> {
        let (reply, mut seen) = (ask(redis, pop).await, lock(&self.0));
        match &reply {
            Ok(Reply::Array(words)) => {
                let [_, Reply::Bulk(job), ..] = &words[..] else {
                    panic!("I38: {pop} was answered {words:?}");
                };
                let job = String::from_utf8_lossy(job).parse().expect("I38: a number");
                assert!(
                    seen.popped.insert(job),
                    "I38: job {job} has gone to two workers"
                );
            }
            Ok(Reply::Null | Reply::NullArray | Reply::Bulk(_)) => {}
            Ok(other) => panic!("I38: {pop} was answered {other:?}"),
            Err(end) => {
                seen.unknown_pops += usize::from(*end == End::Unknown && !pop.contains("move"))
            }
        }
        reply.ok().map(|reply| matches!(reply, Reply::Array(_)))
    }

    /// Takes all that is left, and then serves one worker that has had to wait.
    pub(super) async fn drain(&self, cluster: &KvCluster) {
        let [mut worker, mut producer] = [(); 2].map(|()| cluster.redis(RedisPort::Proxy));
        let mut failures = 0;
        for (_, pop) in &WORKERS[2..] {
            while let found @ (None | Some(true)) = self.pop(&mut worker, pop).await {
                failures += usize::from(found.is_none());
                assert!(failures < 100, "I38: {pop} is not answered after healing");
            }
        }
        lock(&self.0).is_drained = true;
        self.judge();
        let own = self.clone();
        let waiting = tokio::spawn(async move { own.pop(&mut worker, "blpop last 4").await });
        sleep(between(0, 500)).await;
        let since = world::clock::now();
        let is_pushed =
            self.push(&mut producer, "lpush last").await && since.elapsed().as_secs() < 1;
        let found = waiting.await.expect("the worker panicked");
        assert!(
            !is_pushed || found != Some(false),
            "I38: a worker waits beside a job"
        );
        lock(&self.0).is_drained = found == Some(true);
    }

    pub(super) fn judge(&self) {
        let Seen {
            pushes,
            popped,
            unknown_pops,
            is_drained,
        } = &*lock(&self.0);
        let refused = popped.iter().find(|job| pushes[**job] == End::Refused);
        assert_eq!(refused, None, "I38: a worker has a job that was refused");
        let is_lost = |job: &usize| matches!(pushes[*job], End::Done(_)) && !popped.contains(job);
        let lost: Vec<usize> = (0..pushes.len()).filter(is_lost).collect();
        assert!(
            !is_drained || lost.len() <= *unknown_pops,
            "I38: jobs {lost:?} are lost, with {unknown_pops} unknown pops"
        );
    }
}
