//! A client that fills the disks and then deletes most of it, over and over. Writes that make a
//! disk fuller must be refused before it is full, all other requests must be served, and deleting
//! must free space.

use super::health::health;
use super::machines::Machines;
use crate::campaign::plan::Options;
use crate::history::{Answer, Call};
use crate::sim::faults::between;
use crate::sim::kv_cluster::KvCluster;
use crate::sim::recorder::{Recorder, RecordingClient};
use bytes::Bytes;
use kv_client::WriteError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;

/// Its client number.
const NUMBER: u64 = 2_000_000;
/// Timeout of one operation.
const DEADLINE: Duration = Duration::from_secs(20);
/// Timeout of one of the deletions at the end.
const AT_END: Duration = Duration::from_secs(4);
/// How many values it stores at a time.
const LANES: u64 = 4;
/// This many refusals in a row mean that the disks of all groups are full.
const REFUSED: u32 = 8;
/// Limit, after healing, for one key to be deleted, and then for space for the next value.
const LIMIT: Duration = Duration::from_secs(90);

/// The client. Cheap to clone.
#[derive(Clone)]
pub struct DiskFiller {
    cluster: KvCluster,
    recorder: Recorder,
    bytes: usize,
    /// Number of keys used so far.
    keys: Arc<AtomicU64>,
}

fn key(number: u64) -> Vec<u8> {
    format!("hoard-{number}").into_bytes()
}

impl DiskFiller {
    /// A client that stores values of `options.filler_bytes` bytes; with 0 it does nothing.
    pub fn new(cluster: KvCluster, options: &Options, recorder: Recorder) -> DiskFiller {
        DiskFiller {
            cluster,
            recorder,
            bytes: options.filler_bytes,
            keys: Arc::default(),
        }
    }

    fn value(&self, number: u64) -> Call {
        let fill = b'a' + (number % 26) as u8;
        Call::Put(Bytes::from(vec![fill; self.bytes]))
    }

    fn recording(&self) -> RecordingClient {
        self.recorder
            .recording(self.cluster.client_within(DEADLINE), NUMBER)
    }

    /// Fills the disks and deletes, over and over until `stop`.
    ///
    /// # Panics
    /// When a deletion is refused for lack of space (I20).
    pub async fn run(self, stop: Arc<AtomicBool>) {
        let recording = self.recording();
        let mut kept_from = 0;
        let stopped = || stop.load(Ordering::Relaxed);
        while !stopped() && self.bytes > 0 {
            let lanes = (0..LANES)
                .map(|_| world::sync::spawn(self.clone().fill(recording.clone(), stop.clone())));
            for lane in lanes.collect::<Vec<_>>() {
                lane.await.expect("a writer of the disk filler panicked");
            }
            // While the disks are full, reads are served.
            let end = self.keys.load(Ordering::Relaxed);
            for _ in 0..between(0, 40).as_millis() {
                let number = kept_from + between(0, end - kept_from).as_millis() as u64;
                recording.perform(&key(number), Call::Get).await;
                sleep(between(0, 200)).await;
            }
            // One key of ten stays, so that the freed space lies between them.
            for number in (kept_from..end).filter(|number| number % 10 != 0) {
                if stopped() {
                    return;
                }
                self.delete(&recording, number).await;
            }
            kept_from = end;
        }
    }

    /// Stores values until [`REFUSED`] in a row are refused.
    async fn fill(self, recording: RecordingClient, stop: Arc<AtomicBool>) {
        let mut refused = 0;
        while refused < REFUSED && !stop.load(Ordering::Relaxed) {
            let number = self.keys.fetch_add(1, Ordering::Relaxed);
            let put = recording.attempt(&key(number), self.value(number)).await;
            refused = match put {
                Err(WriteError::Full(_)) => {
                    world::mark!("campaign: the disks were filled");
                    refused + 1
                }
                _ => 0,
            };
            sleep(between(0, 20)).await;
        }
    }

    /// False when the deletion was not confirmed.
    async fn delete(&self, recording: &RecordingClient, number: u64) -> bool {
        match recording.attempt(&key(number), Call::Delete).await {
            Ok(_) => true,
            Err(WriteError::Full(why)) => {
                panic!("I20: a deletion was refused for lack of space: {why}")
            }
            Err(_) => false,
        }
    }

    /// After healing: deletes everything, and checks that there is space again.
    ///
    /// # Panics
    /// When that takes too long. `id` is the invariant that is violated then.
    pub async fn end(self, machines: &Machines, id: &str) {
        if self.bytes == 0 {
            return;
        }
        let within = self.cluster.client_within(AT_END);
        let recording = self.recorder.recording(within, NUMBER);
        let end = self.keys.load(Ordering::Relaxed);
        let mut left: Vec<u64> = (0..end).collect();
        let mut since = world::clock::now();
        // Keys of a shard that waits for space in its new group can be deleted only after the keys
        // that take this space.
        while !left.is_empty() {
            let mut next = Vec::new();
            for number in left {
                match self.delete(&recording, number).await {
                    true => since = world::clock::now(),
                    false => next.push(number),
                }
                assert!(
                    since.elapsed() < LIMIT,
                    "{id}: what filled the disks cannot be deleted within {LIMIT:?}: {:?}\n{}",
                    self.recorder.errors().last(),
                    health(machines).await
                );
            }
            left = next;
        }
        let deleted = world::clock::now();
        // Enough keys to reach every group.
        for number in end..end + 20 {
            loop {
                let put = recording.attempt(&key(number), self.value(number)).await;
                match put {
                    Ok(answer) => break assert_eq!(answer, Answer::Written),
                    Err(why) => assert!(
                        deleted.elapsed() < LIMIT,
                        "{id}: no space within {LIMIT:?} after everything was deleted: {why}\n{}",
                        health(machines).await
                    ),
                }
                sleep(Duration::from_millis(500)).await;
            }
        }
        for number in end..end + 20 {
            self.delete(&recording, number).await;
        }
    }
}
