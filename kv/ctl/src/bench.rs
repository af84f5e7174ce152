//! `bench`: clients that read and write in a closed loop, beside the disk's own sync time.

mod report;
mod values;

use super::args::Bench;
use super::histogram::Histogram;
use super::table::count;
use super::{Failure, Io};
use bytes::Bytes;
use kv_client::api::{MAX_BATCH, Op};
use kv_client::slot;
use kv_client::{Client, WriteError};
use report::{ms, print, to_json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use values::Values;
use world::clock::{Instant, now};
use world::disk::{Disk, Open};
use world::random::random_u64;
use world::sync::lock;

/// Number of syncs that are measured.
const SYNCS: usize = 200;
/// Bytes that are written before each measured sync.
const SYNC_BYTES: usize = 4096;
/// Bytes of values in one batch while preloading.
const PRELOAD_BYTES: usize = 64 << 10;
/// Number of such batches in flight.
const PRELOAD_BATCHES: usize = 16;
/// Short batches that are in flight in place of a full one. With many shards all are short.
const SHORT_BATCHES: usize = 16;

/// What the clients have measured so far.
#[derive(Default)]
struct Counts {
    reads: Histogram,
    writes: Histogram,
    /// The longest time between two acknowledged writes of any clients.
    stall: Duration,
    /// Time of the last acknowledged write.
    last_ack: Option<Instant>,
    errors: u64,
    last_error: Option<String>,
}

impl Counts {
    fn wrote(&mut self, at: Instant, took: Duration) {
        self.writes.add(took);
        if let Some(last) = self.last_ack {
            self.stall = self.stall.max(at.saturating_duration_since(last));
        }
        self.last_ack = Some(at);
    }
}

pub(super) async fn bench(client: &Client, args: &Bench, io: &mut Io<'_>) -> Result<(), Failure> {
    let sync = disk_sync(&args.data).await;
    match &sync {
        Ok(sync) => io.note(format_args!(
            "disk sync in {} after {} bytes: p50 {}, p99 {}",
            args.data,
            SYNC_BYTES,
            ms(sync.quantile(0.5)),
            ms(sync.quantile(0.99)),
        )),
        Err(error) => io.note(format_args!("disk sync not measured: {error}")),
    }
    let clients = connections(client, args);
    // Made before the clock starts: that takes a measurable time.
    let values = Values::new(args.value);
    if args.preload {
        preload(client, args, &values, io).await?;
    }
    // Connects, and fails here if the cluster does not serve.
    client.get(&key(0)).await?;
    let (counts, written) = measure(&clients, args, &values, io).await;
    let sync = sync.as_ref().ok();
    match args.json.json {
        true => writeln!(io.out, "{:#}", to_json(args, &counts, sync))?,
        false => print(args, &counts, sync, io)?,
    }
    let deleted = match args.keep {
        true => Ok(()),
        false => delete(client, args, &written, io).await,
    };
    if let Some(error) = &counts.last_error {
        return Err(Failure::no(format!(
            "{} operations failed; the last error: {error}",
            counts.errors
        )));
    }
    if counts.reads.count() + counts.writes.count() == 0 {
        return Err(Failure::no(format!(
            "nothing was measured: no operation completed within {} s; expected a longer --secs",
            args.secs
        )));
    }
    deleted
}

/// Runs all clients for `args.secs`. Returns what they measured and which keys they wrote.
async fn measure(
    clients: &[Client],
    args: &Bench,
    values: &Values,
    io: &mut Io<'_>,
) -> (Counts, Arc<Written>) {
    let counts = Arc::new(Mutex::new(Counts::default()));
    let written = Arc::new(Written::new(args));
    let end = now() + Duration::from_secs(args.secs);
    let workers: Vec<_> = (0..args.clients * args.depth)
        .map(|i| {
            let client = clients[i as usize % clients.len()].clone();
            let (counts, written) = (counts.clone(), written.clone());
            world::sync::spawn(work(
                client,
                args.clone(),
                values.clone(),
                counts,
                written,
                end,
            ))
        })
        .collect();
    progress(args, &counts, end, io).await;
    for worker in workers {
        let _ = worker.await;
    }
    let counts = std::mem::take(&mut *lock(&counts));
    (counts, written)
}

/// Which keys were written, one bit per key. Empty if they are not to be deleted, or too many.
struct Written(Vec<AtomicU64>);

/// Most keys for which [`Written`] has bits (16 MiB). With more, none is deleted at the end.
const MAX_ACCOUNT: u64 = 1 << 27;

impl Written {
    fn new(args: &Bench) -> Written {
        let known = !args.keep && args.keys <= MAX_ACCOUNT;
        let words = if known { args.keys.div_ceil(64) } else { 0 };
        let all = if args.preload { u64::MAX } else { 0 };
        Written((0..words).map(|_| AtomicU64::new(all)).collect())
    }

    fn note(&self, n: u64) {
        if let Some(word) = self.0.get((n / 64) as usize) {
            word.fetch_or(1 << (n % 64), Ordering::Relaxed);
        }
    }

    fn has(&self, n: u64) -> bool {
        let word = self.0.get((n / 64) as usize);
        word.is_some_and(|word| word.load(Ordering::Relaxed) & (1 << (n % 64)) != 0)
    }
}

fn connections(client: &Client, args: &Bench) -> Vec<Client> {
    let mut clients = vec![client.clone()];
    clients.extend((1..args.connections).map(|_| client.separate()));
    clients
}

/// One client: an operation after the other until `end`.
async fn work(
    client: Client,
    args: Bench,
    values: Values,
    counts: Arc<Mutex<Counts>>,
    written: Arc<Written>,
    end: Instant,
) {
    // Integers, so that shares of 0 and 1 are exact.
    let reads = (args.reads * f64::from(u32::MAX)) as u64;
    loop {
        let n = random_u64() % args.keys;
        let key = key(n);
        let start = now();
        if start >= end {
            return;
        }
        let read = reads > 0 && (random_u64() >> 32) <= reads;
        if !read {
            // Noted first: a write whose outcome stays unknown counts too.
            written.note(n);
        }
        let result = match read {
            true => client.get(&key).await.map(drop).map_err(WriteError::from),
            false => client.put(&key, &values.any()).await,
        };
        let done = now();
        let mut counts = lock(&counts);
        match result {
            Ok(()) if read => counts.reads.add(done - start),
            Ok(()) => counts.wrote(done, done - start),
            Err(error) => {
                counts.errors += 1;
                counts.last_error = Some(error.to_string());
            }
        }
    }
}

/// Prints a line each second, until `end`.
async fn progress(args: &Bench, counts: &Mutex<Counts>, end: Instant, io: &mut Io<'_>) {
    let mut before = (0, 0);
    for second in 1..=args.secs {
        let next = end - Duration::from_secs(args.secs - second);
        tokio::time::sleep(next.saturating_duration_since(now())).await;
        let counts = lock(counts);
        let (reads, writes) = (counts.reads.count(), counts.writes.count());
        io.note(format_args!(
            "{second:>4} s  {:>7} reads/s  {:>7} writes/s{}",
            reads - before.0,
            writes - before.1,
            if counts.errors > 0 {
                format!("  {} errors", counts.errors)
            } else {
                String::new()
            },
        ));
        before = (reads, writes);
    }
}

/// Writes every key once.
async fn preload(
    client: &Client,
    args: &Bench,
    values: &Values,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let start = now();
    let per_batch = (PRELOAD_BYTES / (args.value + 16)).clamp(1, MAX_BATCH);
    let put = |key| {
        let value = values.any();
        Op::Put { key, value }
    };
    let keys = 0..args.keys;
    in_batches(client, "loading", keys, args.keys, per_batch, put, io).await?;
    io.note(format_args!(
        "loaded {} in {:.1} s",
        count(args.keys as usize, "key"),
        start.elapsed().as_secs_f64()
    ));
    Ok(())
}

/// Deletes the written keys.
async fn delete(
    client: &Client,
    args: &Bench,
    written: &Written,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    if written.0.is_empty() {
        io.note(format_args!(
            "the written keys (bench:N) are kept: only up to {MAX_ACCOUNT} keys are deleted at the end"
        ));
        return Ok(());
    }
    let keys = (0..args.keys).filter(|n| written.has(*n));
    let total = keys.clone().count() as u64;
    let op = |key| Op::Delete { key };
    let batch = MAX_BATCH / 4;
    let deleted = in_batches(client, "deleting", keys, total, batch, op, io).await;
    deleted.map_err(|failure| Failure {
        message: format!(
            "the written keys (bench:N) could not be deleted: {}",
            failure.message
        ),
        ..failure
    })
}

/// Sends one operation for each of `total` keys, in batches per shard. `doing` names it in progress
/// lines.
async fn in_batches(
    client: &Client,
    doing: &str,
    keys: impl Iterator<Item = u64>,
    total: u64,
    per_batch: usize,
    make: impl Fn(Bytes) -> Op,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let start = now();
    let shards = client.config().await?.shards.len() as u32;
    let all = PRELOAD_BATCHES * SHORT_BATCHES;
    let (slots, mut said) = (Arc::new(tokio::sync::Semaphore::new(all)), now());
    let failed: Arc<Mutex<Option<WriteError>>> = Arc::default();
    let mut batches: BTreeMap<u32, Vec<Op>> = BTreeMap::new();
    let send = async |ops: Vec<Op>| {
        let share = (ops.len() * SHORT_BATCHES).div_ceil(per_batch) as u32;
        let Ok(permit) = slots.clone().acquire_many_owned(share).await else {
            return;
        };
        let (client, failed) = (client.clone(), failed.clone());
        world::sync::spawn(async move {
            if let Err(error) = client.batch(ops).await {
                *lock(&failed) = Some(error);
            }
            drop(permit);
        });
    };
    for (n, done) in keys.zip(0u64..) {
        let key = Bytes::from(key(n));
        let batch = batches.entry(slot::shard(&key, shards)).or_default();
        batch.push(make(key));
        if batch.len() >= per_batch {
            let full = std::mem::take(batch);
            send(full).await;
        }
        if said.elapsed() >= Duration::from_secs(1) {
            let left = start.elapsed().as_secs_f64() * (total - done) as f64 / done.max(1) as f64;
            io.note(format_args!(
                "{doing}: {done} of {total} keys, about {left:.0} s left"
            ));
            said = now();
        }
        if let Some(error) = lock(&failed).take() {
            return Err(error.into());
        }
    }
    for batch in batches.into_values().filter(|batch| !batch.is_empty()) {
        send(batch).await;
        if let Some(error) = lock(&failed).take() {
            return Err(error.into());
        }
    }
    // All permits are free when all batches are done.
    let _ = slots.acquire_many(all as u32).await;
    match lock(&failed).take() {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

fn key(n: u64) -> Vec<u8> {
    format!("bench:{n}").into_bytes()
}

/// Measures how long the disk under `dir` takes to write and sync a small block.
async fn disk_sync(dir: &str) -> Result<Histogram, std::io::Error> {
    let disk = Disk::real(dir)?;
    let name = format!(".kvctl-bench-{:016x}", random_u64());
    let on = disk.clone();
    disk.job(move || {
        let file = on.open(&name, Open::CreateNew)?;
        let block = vec![0x5a; SYNC_BYTES];
        let mut histogram = Histogram::default();
        // Written in advance and then overwritten, like the servers' log: a sync allocates no
        // blocks.
        file.write_all_at(&vec![0; SYNC_BYTES * SYNCS], 0)?;
        file.sync_data()?;
        for i in 0..SYNCS {
            let start = now();
            file.write_all_at(&block, (i * SYNC_BYTES) as u64)?;
            file.sync_data()?;
            histogram.add(start.elapsed());
        }
        on.remove(&name)?;
        Ok(histogram)
    })
    .await
}
