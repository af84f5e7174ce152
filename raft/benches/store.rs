//! Size and speed of a store with a million rows on a real disk: `cargo bench -p raft --bench
//! store`.
//!
//! Needs up to 2 GB of disk in the directory for temporary files, and takes about two minutes.
//! Fails when an open takes 5 seconds, or when the process ends up with 500 MiB of memory.

#[path = "../tests/store_common/mod.rs"]
mod store_common;

use raft::store::{Opened, Snapshot, Store, StoreOptions};
use std::path::Path;
use std::time::Duration;
use store_common::{fill, snapshot, step};
use world::clock::now;
use world::disk::Disk;
use world::rng::Rng;
use world::testing::block_on_test;

const KEYS: u64 = 1_000_000;
/// Every key is written once, and half as many writes follow that overwrite random ones.
const WRITES: u64 = KEYS * 3 / 2;
const VALUE_BYTES: usize = 256;

fn main() {
    // `cargo bench` passes this flag. `cargo test --all-targets` runs the program without it.
    if !std::env::args().any(|arg| arg == "--bench") {
        println!("skipped: run it with `cargo bench`");
        return;
    }
    let root = std::env::temp_dir().join(format!("store-bench-{}", std::process::id()));
    let path = root.clone();
    block_on_test(async move {
        let disk = Disk::real(&path).unwrap();
        let durable = write_all(&disk).await;

        // Time for the job in progress to end, because nothing was closed.
        tokio::time::sleep(Duration::from_secs(4)).await;
        let mut store = reopen(&disk, durable).await;

        let begun = now();
        step(&mut store);
        let snapshot = snapshot(&mut store).await.unwrap();
        let mib = snapshot.bytes >> 20;
        println!("snapshot of {mib} MiB in {:?}", begun.elapsed());

        install(&path.join("other"), &snapshot).await;
        assert!(resident_mib() < 500);
    });
    std::fs::remove_dir_all(root).unwrap();
}

/// Writes all rows and returns the durable index. The store is not closed, as after a kill.
async fn write_all(disk: &Disk) -> u64 {
    let mut store = open(disk).await;
    let mut rng = Rng::new(1);
    let mut worst = Duration::ZERO;
    let begun = now();
    for n in 0..WRITES {
        let id = match n < KEYS {
            true => n.wrapping_mul(0x9e37_79b9) % KEYS,
            false => rng.below(KEYS),
        };
        let step_begun = now();
        let value: [u8; VALUE_BYTES] = std::array::from_fn(|_| rng.next_u64() as u8);
        store.rows_mut().put(&key(id), &value).unwrap();
        step(&mut store);
        store.maybe_flush(false);
        worst = worst.max(step_begun.elapsed());

        while store.full() {
            store.maybe_flush(true);
            store.done().await.unwrap();
        }
        if n % 64 == 0 {
            let wait = tokio::time::timeout(Duration::ZERO, store.done());
            if let Ok(done) = wait.await {
                done.unwrap();
            }
        }
        if n % 250_000 == 0 {
            println!(
                "{n} rows in {:?}, slowest {worst:?}, memory {} MiB, file {} MiB, durable through {}",
                begun.elapsed(),
                resident_mib(),
                store.bytes() >> 20,
                store.durable().index,
            );
            worst = Duration::ZERO;
        }
    }
    let durable = store.durable().index;
    std::mem::forget(store);
    durable
}

async fn reopen(disk: &Disk, durable: u64) -> Box<Store> {
    let begun = now();
    let store = open(disk).await;
    let (took, index) = (begun.elapsed(), store.stamp().index);
    println!("opened at index {index} in {took:?}");
    assert!(took < Duration::from_secs(5));
    assert!(index >= durable);
    store
}

async fn install(path: &Path, snapshot: &Snapshot) {
    let begun = now();
    let mut store = open(&Disk::real(path).unwrap()).await;
    let installed = fill(&mut store, snapshot).await.unwrap();
    assert!(store.switch(installed).await.unwrap());
    println!(
        "installed in {:?}, memory {} MiB, file {} MiB",
        begun.elapsed(),
        resident_mib(),
        store.bytes() >> 20,
    );
}

async fn open(disk: &Disk) -> Box<Store> {
    match Store::open(disk, StoreOptions::default()).await {
        Ok(Opened::Ready(store)) => store,
        Ok(Opened::Lost(_, reason)) => panic!("the state is lost: {reason}"),
        Err(error) => panic!("{error}"),
    }
}

fn key(n: u64) -> [u8; 16] {
    let mut key = *b"key/000000000000";
    key[8..].copy_from_slice(&n.to_be_bytes());
    key
}

/// Memory of this process, or 0 where `/proc` does not exist.
fn resident_mib() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm.split(' ').nth(1).and_then(|n| n.parse::<u64>().ok());
    (pages.unwrap_or(0) * 4096) >> 20
}
