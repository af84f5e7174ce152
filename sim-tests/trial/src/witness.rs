//! The witness: a well-behaved client, whose waits measure the effect of an attack.

use bytes::Bytes;
use kv_client::Client;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinHandle;
use world::clock::{Instant, now, sleep};
use world::sync::lock;

const PAUSE: Duration = Duration::from_millis(5);

/// The waits of one kind of operation, including the one in progress.
#[derive(Default)]
pub struct Waits {
    pub longest: Duration,
    pub done: u64,
    pub failed: u64,
    since: Option<Instant>,
}

impl Waits {
    fn worst(&self) -> Duration {
        let present = self.since.map_or(Duration::ZERO, |since| since.elapsed());
        self.longest.max(present)
    }
}

/// The running operations. Dropping the witness stops them.
pub struct Witness {
    waits: [Arc<Mutex<Waits>>; 2],
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Witness {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Runs one operation after another, with a short pause, and records the waits.
async fn again<F: Future<Output = bool>>(waits: Arc<Mutex<Waits>>, mut one: impl FnMut() -> F) {
    let lock = || lock(&waits);
    loop {
        lock().since = Some(now());
        let done = one().await;
        {
            let mut waits = lock();
            waits.longest = waits.worst();
            waits.since = None;
            match done {
                true => waits.done += 1,
                false => waits.failed += 1,
            }
        }
        sleep(PAUSE).await;
    }
}

impl Witness {
    /// Writes values of `value` bytes at a key, and reads another key of the same shard.
    pub fn start(key: Bytes, writer: Client, reader: Client, value: usize) -> Witness {
        let waits: [Arc<Mutex<Waits>>; 2] = Default::default();
        let value = vec![b'w'; value];
        // Only the part in braces is hashed, so the key is in the same shard.
        let other = [b"{", &key[..], b"}other"].concat();
        let puts = tokio::spawn(again(waits[0].clone(), move || {
            let (writer, key, value) = (writer.clone(), key.clone(), value.clone());
            async move { writer.put(&key, &value).await.is_ok() }
        }));
        let gets = tokio::spawn(again(waits[1].clone(), move || {
            let (reader, other) = (reader.clone(), other.clone());
            async move { reader.get(&other).await.is_ok() }
        }));
        Witness {
            waits,
            tasks: vec![puts, gets],
        }
    }

    /// The longest wait of a write and of a read, and how many operations succeeded and failed.
    pub fn report(&self) -> (Duration, Duration, u64, u64) {
        let read = |at: usize| {
            let waits = self.waits[at].lock();
            let waits = waits.unwrap_or_else(PoisonError::into_inner);
            (waits.worst(), waits.done, waits.failed)
        };
        let (puts, gets) = (read(0), read(1));
        (puts.0, gets.0, puts.1 + gets.1, puts.2 + gets.2)
    }
}
