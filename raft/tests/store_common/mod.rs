//! Shared by the tests of the store and of sessions, and by the benchmark of the store.
#![allow(dead_code, missing_docs)]

use bytes::Bytes;
use raft::store::{
    Cursor, Done, FAMILY_LEN, FAMILY_TAG, Installed, Opened, Rows, Snapshot, Stamp, Store,
    StoreError, StoreOptions,
};
use std::collections::BTreeMap;
use std::time::Duration;
use world::disk::{SimDisk, SimDiskOptions};
use world::rng::Rng;

pub type Content = BTreeMap<Bytes, Bytes>;

/// `count` seeds for a test. The variable `MADSIM_TEST_SEED` selects others.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    match std::env::var("MADSIM_TEST_SEED")
        .ok()
        .and_then(|s| s.parse::<u64>().ok())
    {
        Some(seed) => seed * 1000..seed * 1000 + count,
        None => 1..1 + count,
    }
}

/// Small enough that a short test reaches every limit.
pub fn options() -> StoreOptions {
    StoreOptions {
        overlay_bytes: 6_000,
        first_share: 1.0,
        overlay_limit: 24_000,
        cache_bytes: 0,
        part_bytes: 1 << 20,
        compress: false,
        index_bytes: 1 << 20,
        index_page_bytes: 256,
        open_files: 3,
        reserve_bytes: 0,
        merge_min_bytes: 1 << 40,
        chunk_bytes: 700,
        scrub_pause: Duration::from_millis(5),
    }
}

/// A simulated disk with hardly any latency, because these tests also run in real time.
pub fn sim_disk(name: &str, seed: u64) -> SimDisk {
    let latency = (Duration::ZERO, Duration::from_micros(100));
    SimDisk::new(
        name,
        seed,
        SimDiskOptions {
            latency,
            ..SimDiskOptions::default()
        },
    )
}

/// Opens a store. Panics when its state is lost.
pub async fn open_with(sim: &SimDisk, options: StoreOptions) -> Box<Store> {
    match Store::open(&sim.disk(), options).await {
        Ok(Opened::Ready(store)) => store,
        Ok(Opened::Lost(_, reason)) => panic!("the state is lost: {reason}"),
        Err(error) => panic!("{error}"),
    }
}

pub async fn open(sim: &SimDisk) -> Box<Store> {
    open_with(sim, options()).await
}

/// Opens a store whose state must be lost. Also returns the reason.
pub async fn open_lost(sim: &SimDisk) -> (Box<Store>, String) {
    match Store::open(&sim.disk(), options()).await {
        Ok(Opened::Lost(store, reason)) => (store, reason),
        Ok(Opened::Ready(store)) => panic!("found {:?}", store.stamp()),
        Err(error) => panic!("{error}"),
    }
}

/// Reads all rows in small steps.
pub fn content(rows: &Rows) -> Content {
    let mut all = Content::new();
    let mut from = Vec::new();
    loop {
        let found = rows.range(&from, &[], 7, 1000).expect("rows are readable");
        let Some((key, _)) = found.last() else {
            return all;
        };
        from = [key, &[0][..]].concat();
        all.extend(found);
    }
}

/// Applies one entry that sets some rows.
pub fn apply(store: &mut Store, rows: &[(&str, &str)]) {
    for (key, value) in rows {
        store
            .rows_mut()
            .put(key.as_bytes(), value.as_bytes())
            .expect("put");
    }
    step(store);
}

/// Declares that the next entry is applied.
pub fn step(store: &mut Store) {
    let stamp = store.stamp();
    store.applied(stamp.index + 1, 1 + stamp.index / 10, stamp.time_ms + 3);
}

/// Flushes until everything applied is durable.
pub async fn flush(store: &mut Store) -> Result<(), StoreError> {
    while store.durable().index < store.stamp().index {
        store.maybe_flush(true);
        store.done().await?;
    }
    Ok(())
}

/// Takes a snapshot of what is applied.
pub async fn snapshot(store: &mut Store) -> Result<Snapshot, StoreError> {
    store.start_snapshot();
    loop {
        if let Done::SnapshotTaken(snapshot) = store.done().await? {
            return Ok(snapshot);
        }
    }
}

/// Fills new runs of `store` from a snapshot. They are not current yet.
pub async fn fill(store: &mut Store, snapshot: &Snapshot) -> Result<Installed, StoreError> {
    let mut install = store.install(snapshot.stamp.clone(), 0).await?;
    let mut cursor = Cursor::default();
    for number in 0..snapshot.chunks {
        let first = snapshot.chunk(number, &mut cursor)?;
        assert_eq!(snapshot.chunk(number, &mut cursor)?, first, "read again");
        install.add(number, &first)?;
    }
    install.finish()
}

/// One chunk, without those before it.
pub fn chunk(snapshot: &Snapshot, number: u64) -> Result<Bytes, StoreError> {
    snapshot.chunk(number, &mut Cursor::default())
}

/// Key `n` of a hundred. The first sixty are in three families.
pub fn key(n: u64) -> Bytes {
    let family = match n {
        0..60 => [&[FAMILY_TAG; FAMILY_LEN - 1][..], &[253 + n as u8 / 20]].concat(),
        _ => Vec::new(),
    };
    [family, format!("k{n:02}").into()].concat().into()
}

/// A snapshot at `index` of another store, with that store's rows and stamp.
pub async fn donor(seed: u64, index: u64) -> (Snapshot, Content, Stamp) {
    let sim = sim_disk("donor", seed);
    let mut store = open(&sim).await;
    let mut rng = Rng::new(seed);
    for n in 0..60 {
        let value = vec![n; rng.below(900) as usize];
        let key = key(rng.below(99));
        store.rows_mut().put(&key, &value).expect("put");
    }
    store.applied(index, 1 + index / 10, index * 3);
    let snapshot = snapshot(&mut store).await.expect("a snapshot");
    // A snapshot is closed with its store.
    let store = Box::leak(store);
    (snapshot, content(store.rows()), store.stamp())
}

/// A store with some flushed rows, at index 5.
pub async fn receiver(sim: &SimDisk) -> Box<Store> {
    let mut store = open(sim).await;
    for n in 0..5 {
        apply(&mut store, &[("own", "row"), ("k01", ["a", "b"][n % 2])]);
    }
    flush(&mut store).await.unwrap();
    store
}

/// Does the merges that are due. Returns how many jobs that took.
pub async fn merge(store: &mut Store) -> Result<u32, StoreError> {
    for jobs in 0.. {
        store.maybe_flush(false);
        match world::clock::timeout(Duration::from_millis(100), store.done()).await {
            Ok(done) => drop(done?),
            Err(_) => return Ok(jobs),
        }
    }
    unreachable!("merges end");
}

/// Leaves `free` bytes of the disk free.
pub fn leave(sim: &SimDisk, free: u64) {
    sim.set_options(SimDiskOptions {
        capacity: sim.used() + free,
        ..sim.options()
    });
}

/// Names of all files with rows.
pub fn state_files(sim: &SimDisk) -> Vec<String> {
    let files = sim.files().into_iter().map(|(name, _)| name);
    files.filter(|name| name.starts_with("state-")).collect()
}

/// Whether the disk has the files of its state and no others.
pub fn is_tidy(sim: &SimDisk) -> bool {
    let current = sim.read("CURRENT").expect("it exists");
    let mut listed = raft::store::listed_files(&current).expect("it is intact");
    listed.sort();
    listed == state_files(sim)
}
