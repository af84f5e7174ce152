//! Measures how a member catches up through a snapshot of a large state, while clients write.

use super::failover::{links, pages, whole};
use super::server::Cluster;
use bytes::Bytes;
use kv_client::Client;
use kv_client::api::Op;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use world::clock::{Instant, now, sleep};
use world::net::Link;

/// Bytes of a value; bytes of a batch while loading; batches in flight.
const VALUE: usize = 16 << 10;
const BATCH: usize = 1 << 20;
const LOADING: usize = 8;
/// Clients' writes in flight.
const WRITERS: usize = 64;
/// How long the member is down. It exceeds `raft::replica::Options::patience`, so the log that it
/// needs is compacted.
const AWAY: Duration = Duration::from_secs(75);
/// Time in which the member has to catch up.
const LIMIT: Duration = Duration::from_secs(3600);

fn key(number: u64) -> Bytes {
    Bytes::from(format!("key-{number}"))
}

/// A pseudo-random value: all values differ, and none can be compressed.
fn value(mut seed: u64) -> Bytes {
    let word = |_| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed ^ (seed >> 31)).to_le_bytes()
    };
    (0..VALUE / 8).flat_map(word).collect()
}

/// Loads `gib` GiB into a group of three, kills a follower for longer than the log is kept for it,
/// and starts it again. Prints how it catches up while 64 clients write, and how many snapshots
/// that takes.
pub async fn run(gib: f64) -> Result<(), String> {
    let mut cluster = Cluster::start_with_logs(3).await?;
    let keys = ((gib * f64::from(1 << 30)) as u64 / VALUE as u64).max(100);
    load(&cluster.client(), keys).await?;
    let links = links(&cluster.servers);
    let leader = whole(&links).await?;
    let victim = (leader + 1) % 3;
    let written = start_writers(&cluster, keys);

    let usual = rate(&written, Duration::from_secs(10)).await;
    println!("all three up: {usual:.0} writes/s of 16 KiB");
    cluster.kill(victim);
    println!("one away: {:.0} writes/s", rate(&written, AWAY).await);
    cluster.restart(victim)?;
    watch(&cluster, &links, leader, victim, &written).await?;

    for line in cluster.lines_in_logs("snapshot")? {
        println!("{line}");
    }
    let usual = rate(&written, Duration::from_secs(10)).await;
    println!("all three up: {usual:.0} writes/s");
    Ok(())
}

/// Starts clients that write until the program ends. Returns the number of their writes so far.
fn start_writers(cluster: &Cluster, keys: u64) -> Arc<AtomicU64> {
    let written = Arc::new(AtomicU64::new(0));
    for writer in 0..WRITERS as u64 {
        let (client, written) = (cluster.client(), written.clone());
        tokio::spawn(async move {
            for number in 0..u64::MAX {
                let seed = number * WRITERS as u64 + writer;
                let key = key(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) % keys);
                if client.put(&key, &value(seed)).await.is_ok() {
                    written.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    }
    written
}

/// Writes per second, measured over `time`.
async fn rate(written: &AtomicU64, time: Duration) -> f64 {
    let before = written.load(Ordering::Relaxed);
    sleep(time).await;
    (written.load(Ordering::Relaxed) - before) as f64 / time.as_secs_f64()
}

/// Prints the progress of the restarted member every five seconds, until it has caught up. Errors:
/// that takes too long.
async fn watch(
    cluster: &Cluster,
    links: &[Link],
    leader: usize,
    victim: usize,
    written: &AtomicU64,
) -> Result<(), String> {
    let begun: Instant = now();
    loop {
        let writes = rate(written, Duration::from_secs(5)).await;
        let all = pages(links).await;
        let of = |member: usize| all.iter().find(|page| page.node as usize == member + 1);
        let Some(leads) = of(leader) else {
            return Err("the leader does not answer".into());
        };
        let applied = of(victim).map_or(0, |page| page.applied);
        let behind = leads.commit.saturating_sub(applied);
        let sent = cluster.lines_in_logs("sending a snapshot")?.len();
        let seconds = begun.elapsed().as_secs_f64();
        println!(
            "{seconds:4.0} s: {writes:5.0} writes/s; it is {behind} entries behind; the leader keeps {} of \
             them, {} MiB on disk, {} MiB resident; {sent} snapshots",
            leads.last.saturating_sub(leads.base),
            leads.disk_bytes >> 20,
            cluster.resident_of(leader)?,
        );
        if applied > 0 && behind < 2000 && sent > 0 {
            println!("caught up after {seconds:.0} s, with {sent} snapshots");
            return Ok(());
        }
        if begun.elapsed() > LIMIT {
            return Err(format!("not caught up after {LIMIT:?}"));
        }
    }
}

async fn load(client: &Client, keys: u64) -> Result<(), String> {
    let (begun, room) = (now(), Arc::new(Semaphore::new(LOADING)));
    let shards = client
        .config()
        .await
        .map_err(|e| e.to_string())?
        .shards
        .len() as u32;
    let mut batches: Vec<Vec<Op>> = vec![Vec::new(); shards as usize];
    let mut said = now();
    for number in 0..keys {
        let (key, value) = (key(number), value(u64::MAX - number));
        let shard = kv_client::slot::shard(&key, shards) as usize;
        batches[shard].push(Op::Put { key, value });
        if batches[shard].len() * VALUE < BATCH {
            continue;
        }
        let ops = std::mem::take(&mut batches[shard]);
        let permit = room.clone().acquire_owned().await;
        let permit = permit.map_err(|e| e.to_string())?;
        let client = client.clone();
        tokio::spawn(async move {
            if let Err(error) = client.batch(ops).await {
                println!("loading: {error}");
            }
            drop(permit);
        });
        if said.elapsed() > Duration::from_secs(20) {
            said = now();
            let mib = (number as usize * VALUE) >> 20;
            println!("{:4.0} s: {mib} MiB loaded", begun.elapsed().as_secs_f64());
        }
    }
    let _all = room.acquire_many(LOADING as u32).await;
    println!(
        "{} MiB loaded in {:.0} s",
        (keys as usize * VALUE) >> 20,
        begun.elapsed().as_secs_f64()
    );
    Ok(())
}
