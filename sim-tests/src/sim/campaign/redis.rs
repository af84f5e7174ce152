//! The clients of the Redis ports in a run. They use the keys of the other clients, and keys of
//! their own that have deadlines.

use super::health::{health, well};
use super::machines::Machines;
use super::work::key;
use crate::campaign::plan::{Options, Plan, Work};
use crate::history::{Answer, Call, short};
use crate::sim::faults::between;
use crate::sim::kv_cluster::KvCluster;
use crate::sim::nodes::Launch;
use crate::sim::recorder::{Recorder, token};
use crate::sim::redis::recording::RecordingRedis;
use crate::sim::redis::{RedisClient, RedisPort};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use world::random::random_u64;

/// Client numbers are above this one.
const NUMBER: u64 = 4_000_000;
/// Keys with deadlines.
const EXPIRING: u64 = 4;
/// After this many writes of unknown outcome a client only reads: each may take effect at any later
/// time, and doubles what the checker has to try.
const MOST_UNKNOWN: u64 = 4;
/// A deadline that a client waits for (ms).
const NEAR_MS: u64 = 1000;
/// Limit for a write to a healed cluster.
const AT_REST: Duration = Duration::from_secs(15);

const PORTS: [RedisPort; 2] = [RedisPort::Cluster, RedisPort::Proxy];

/// Starts the clients: one on the proxy port, the next on the cluster port, and so on.
pub(super) fn start(
    cluster: &KvCluster,
    plan: &Plan,
    recorder: &Recorder,
    stop: &Arc<AtomicBool>,
) -> Vec<JoinHandle<()>> {
    let fast_clocks = plan.has_clock_faults() || plan.options.skew_ms > 0;
    let start = |n| {
        let port = match n % 2 {
            0 => RedisPort::Cluster,
            _ => RedisPort::Proxy,
        };
        let (cluster, recorder) = (cluster.clone(), recorder.clone());
        let (options, stop) = (plan.options.clone(), stop.clone());
        cluster.nodes.client_node().launch(async move {
            let redis = recorder.redis(cluster.redis(port), NUMBER + n, fast_clocks);
            run(redis, options, NUMBER + n, stop).await;
        })
    };
    let mut clients: Vec<_> = (1..=plan.options.redis).map(start).collect();
    if plan.options.long_pipelines {
        clients.extend(PORTS.map(|port| {
            let (cluster, stop) = (cluster.clone(), stop.clone());
            let node = cluster.nodes.client_node();
            node.launch(async move { long_pipelines(cluster.redis(port), stop).await })
        }));
    }
    clients
}

/// Under faults any of these may stay unanswered. [`reads_ahead`] demands an answer.
async fn long_pipelines(mut redis: RedisClient, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) {
        let _ = redis.long_pipeline(b"").await;
        sleep(between(500, 3000)).await;
    }
}

/// Sends a long pipeline to both ports of a server that is well.
///
/// # Panics
/// When it stalls. `id` is the invariant that is violated then.
pub(super) async fn reads_ahead(machines: &Machines, id: &str) {
    for port in PORTS {
        let mut redis = machines.cluster.redis_of(port, &well(machines));
        let since = world::clock::now();
        // A server may be about to start again.
        while let Err(failure) = redis.long_pipeline(b"").await {
            assert!(
                since.elapsed() < AT_REST,
                "{id}: a pipeline that is sent whole stalls on the {port:?} port after healing: \
                 {failure:?}"
            );
            sleep(between(50, 100)).await;
            redis = machines.cluster.redis_of(port, &well(machines));
        }
    }
}

async fn run(mut redis: RecordingRedis, options: Options, number: u64, stop: Arc<AtomicBool>) {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        // A pipeline takes up to ten numbers.
        count += 10;
        let hot = random_u64() % 100 < options.hot_percent;
        let n = if hot { 0 } else { random_u64() % options.keys };
        let at = key(&options, n, false);
        if redis.unknown() >= MOST_UNKNOWN {
            let _ = redis.perform(&at, Call::Get).await;
        } else if count % 250 == 0 {
            redis.come_and_go().await;
        } else if random_u64().is_multiple_of(20) {
            redis
                .across_slots(&at, format!("other-{count}").as_bytes())
                .await;
        } else if random_u64().is_multiple_of(3) {
            let at = expiring_key(random_u64() % EXPIRING);
            expire(&mut redis, at.as_bytes(), expiring(number, count)).await;
        } else {
            match options.work {
                Work::Mixed => drop(redis.perform(&at, mixed(number, count)).await),
                Work::Appends => appends(&mut redis, &at, number, count).await,
                Work::Counters if random_u64().is_multiple_of(3) => {
                    redis.watch(&at, one_more).await;
                }
                Work::Counters => drop(redis.perform(&at, Call::Add(1)).await),
                Work::Batches => {
                    let other = key(&options, n, true);
                    redis.append_both(&at, &other, token(number, count)).await;
                }
            }
        }
        assert!(
            options.answered_ms == 0 || redis.unknown() == 0,
            "I31: Redis client {number} does not learn the outcome of a write"
        );
        sleep(between(0, 2 * options.pause_ms)).await;
    }
}

fn expiring_key(n: u64) -> String {
    format!("until-{n}")
}

fn mixed(client: u64, count: u64) -> Call {
    let value = token(client, count);
    // The values that the other clients compare with.
    let common = || Bytes::from(format!("v{}", random_u64() % 3));
    match random_u64() % 12 {
        0..=2 => Call::Get,
        3 => Call::Put(common()),
        4 | 5 => Call::Append(value),
        6 => Call::Swap(Some(value)),
        7 => Call::Swap(None),
        8 => Call::Cas(None, Some(common())),
        9 => Call::Cas(Some(common()), Some(value)),
        10 => Call::Cas(Some(common()), None),
        _ => Call::Replace(common()),
    }
}

/// Reads, or appends in a pipeline. The history takes its commands for concurrent, so their order
/// is checked here: the value only grows.
async fn appends(redis: &mut RecordingRedis, key: &[u8], client: u64, count: u64) {
    let append = |n| Call::Append(token(client, count + n));
    let mut calls: Vec<Call> = (0..random_u64() % 4).map(append).collect();
    calls.push(Call::Get);
    let answers = redis.pipeline(key, calls).await;
    let lengths = answers.into_iter().flatten().map(|answer| match answer {
        Answer::Length(length) => length,
        Answer::Value(value) => value.map_or(0, |value| value.len() as u64),
        other => panic!("{other:?} answers neither an append nor a read"),
    });
    let lengths: Vec<u64> = lengths.collect();
    assert!(
        lengths.is_sorted(),
        "I8: the commands of a pipeline see these lengths of a value: {lengths:?}"
    );
}

fn one_more(found: Option<&Bytes>) -> Bytes {
    let text = found.map(|value| String::from_utf8_lossy(value));
    let count: u64 = text.map_or(0, |t| t.parse().expect("a counter is a number"));
    (count + 1).to_string().into()
}

/// Performs a call on a key with a deadline. When it sets a near one the client reads the key at
/// about that moment.
async fn expire(redis: &mut RecordingRedis, key: &[u8], call: Call) {
    let near = match call {
        Call::PutFor(_, ms) | Call::CreateFor(_, ms) | Call::Expire(ms) if ms < NEAR_MS => Some(ms),
        _ => None,
    };
    let done = redis.perform(key, call).await;
    if let (Some(ms), Ok(_)) = (near, done) {
        sleep(between(ms - 10, ms + 10)).await;
        let _ = redis.perform(key, Call::Get).await;
    }
}

/// A call on a key with a deadline. All values have the same length.
fn expiring(client: u64, count: u64) -> Call {
    let value = Bytes::from(format!("{:020}", client << 32 | count));
    let ms = [50, 500, 3000][random_u64() as usize % 3] + random_u64() % 500;
    match random_u64() % 12 {
        0..=4 => Call::Get,
        5 => Call::PutFor(value, ms),
        6 | 7 => Call::CreateFor(value, ms),
        8 => Call::Expire(ms),
        9 => Call::Persist,
        10 => Call::Overwrite(value),
        _ => Call::Swap(None),
    }
}

/// Writes through both ports of the servers that are well, to a key of each of these shards. A scan
/// then finds those keys.
///
/// # Panics
/// When a write is not answered in time. `id` is the invariant that is violated then.
pub(super) async fn serves(machines: &Machines, recorder: &Recorder, shards: &[ShardId], id: &str) {
    let servers = well(machines);
    for (port, number) in PORTS.into_iter().zip(NUMBER..) {
        let client = machines.cluster.redis_of(port, &servers);
        // The last deadline may have been set by a clock that was fast.
        let mut redis = recorder.redis(client, number, true);
        for shard in shards {
            let key = machines.cluster.key_of(*shard, 1);
            let since = world::clock::now();
            loop {
                let done = redis.perform(&key, Call::Put(token(number, 1))).await;
                let Err(failure) = done else { break };
                assert!(
                    since.elapsed() < AT_REST,
                    "{id}: a write to shard {shard} through the {port:?} port was not answered within \
                     {AT_REST:?} after healing: {failure:?}\n{}",
                    health(machines).await
                );
            }
        }
    }
    let found = machines
        .cluster
        .redis_of(RedisPort::Proxy, &servers)
        .scan(2)
        .await;
    let found = found.unwrap_or_else(|why| panic!("{id}: a scan fails after healing: {why:?}"));
    for shard in shards {
        let key = machines.cluster.key_of(*shard, 1);
        assert!(
            found.contains(&key[..]),
            "I8: a scan misses {}",
            short(&key)
        );
    }
}

/// Checks deadlines on the healed cluster (I30), in one of its shards.
pub(super) async fn expires(machines: &Machines, options: &Options, recorder: &Recorder) {
    let client = machines.cluster.redis_of(RedisPort::Proxy, &well(machines));
    let mut redis = recorder.redis(client, NUMBER, true);
    let shard = (random_u64() % u64::from(options.shards)) as ShardId;
    super::expiry::deletes(machines, options, &mut redis, shard).await;
    // For the history: a key that is still there has a deadline if it was given one.
    for key in (0..EXPIRING).map(expiring_key) {
        for call in [Call::Persist, Call::Get] {
            let _ = redis.perform(key.as_bytes(), call).await;
        }
    }
}
