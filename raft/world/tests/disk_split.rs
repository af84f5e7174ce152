//! Other tasks run in the middle of a disk job.

use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use world::clock::sleep;
use world::disk::{Disk, Open, SimDisk, SimDiskOptions};
use world::sync::{lock, spawn};

const FILES: usize = 40;

/// Begins a job that makes files while it holds a lock, and returns when it has made some.
async fn half_done(locked: Arc<Mutex<usize>>) -> (Disk, JoinHandle<()>) {
    let latency = (Duration::from_secs(1), Duration::from_secs(1));
    let options = SimDiskOptions {
        split: 1.0,
        latency,
        ..SimDiskOptions::default()
    };
    let disk = SimDisk::new("d", 1, options).disk();
    let (own, inner) = (disk.clone(), disk.clone());
    let work = move || {
        let mut made = lock(&locked);
        for name in 0..FILES {
            inner.open(&name.to_string(), Open::CreateNew).unwrap();
            *made += 1;
        }
    };
    let job = spawn(async move { own.job(work).await });
    while files(&disk) == 0 {
        sleep(Duration::from_millis(1)).await;
    }
    assert!(files(&disk) < FILES, "the job has run in one piece");
    (disk, job)
}

fn files(disk: &Disk) -> usize {
    disk.list("").unwrap().len()
}

#[madsim::test]
async fn whoever_needs_its_lock_finds_it_done() {
    let made = Arc::<Mutex<usize>>::default();
    let (_, job) = half_done(made.clone()).await;
    assert_eq!(*lock(&made), FILES);
    job.await.unwrap();
}

#[madsim::test]
async fn it_runs_to_its_end_when_nobody_waits_for_it() {
    let (disk, job) = half_done(Arc::default()).await;
    job.abort();
    assert!(job.await.is_err());
    assert_eq!(files(&disk), FILES);
}
