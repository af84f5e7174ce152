//! A client that watches the [lists](super::transactions). Each event must add one element to its
//! list, and in the end the watcher has what the store has (I35).

use super::KvCluster;
use super::faults::between;
use super::trace::{self, now_us};
use super::transactions::{KEYS, Lists, PREFIX, key, list};
use bytes::Bytes;
use kv_client::{Client, Event, Watch, WatchError, Watched};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::random::random_u64;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the last events may take once faults have ended.
const PATIENCE: Duration = Duration::from_secs(60);

/// What is known of a list.
struct Seen {
    /// Its length behind the last event. Before the first one, reads around the start bound it.
    length: RangeInclusive<usize>,
    elements: Vec<usize>,
    version: u64,
}

/// One watch, and what it has yielded.
struct Replay {
    watch: Watch,
    lists: BTreeMap<Bytes, Seen>,
}

fn watched() -> Watched {
    Watched::prefix(PREFIX.as_bytes())
}

impl Replay {
    async fn begin(client: &Client) -> Result<Replay, WatchError> {
        let mut before = Vec::new();
        for key in (0..KEYS).map(key) {
            before.push((list(client.get(&key).await?.as_ref()), key));
        }
        let (watch, mut lists) = (client.watch(watched()).await?, BTreeMap::new());
        for (elements, key) in before {
            let length = elements.len()..=list(client.get(&key).await?.as_ref()).len();
            lists.insert(
                key,
                Seen {
                    length,
                    elements,
                    version: 0,
                },
            );
        }
        Ok(Replay { watch, lists })
    }

    async fn take_next(&mut self) -> Result<(), WatchError> {
        let event = self.watch.next().await?;
        let Event::Put {
            key,
            value,
            version,
            ..
        } = &event
        else {
            panic!("I35: nobody has done this: {event:?}");
        };
        let seen = self.lists.get_mut(key).expect("I35: the key is a list");
        // Writes that share a commit share a version. An event that comes twice shows in the
        // length.
        assert!(
            *version >= seen.version,
            "I35: {key:?} has version {version} after {}",
            seen.version
        );
        (seen.version, seen.length) = (*version, seen.length.start() + 1..=seen.length.end() + 1);
        if value.is_some() {
            let elements = list(value.as_ref());
            assert!(
                seen.length.contains(&elements.len()) && elements.starts_with(&seen.elements),
                "I35: {key:?} is {elements:?} after {:?}",
                seen.elements
            );
            (seen.length, seen.elements) = (elements.len()..=elements.len(), elements);
        }
        Ok(())
    }

    /// Takes an event, pauses, or continues at its cursor as a new client.
    async fn step(&mut self, cluster: &KvCluster) -> Result<(), WatchError> {
        match random_u64() % 30 {
            0 => sleep(between(0, 3000)).await,
            1 => {
                let resumed = watched().after(self.watch.cursor().to_string().parse()?);
                self.watch = cluster.client_within(TIMEOUT).watch(resumed).await?;
                world::mark!("campaign: a watch continues at its cursor");
            }
            _ => timeout(between(1, 1000), self.take_next())
                .await
                .unwrap_or(Ok(()))?,
        }
        Ok(())
    }

    async fn catch_up(&mut self, client: &Client) -> Result<(), WatchError> {
        for key in (0..KEYS).map(key) {
            let found = client.get_with_version(&key).await?;
            let (length, version) = found.map_or((0, 0), |(value, version)| {
                (list(Some(&value)).len(), version)
            });
            let is_behind = |seen: &Seen| seen.version < version || *seen.length.end() < length;
            while is_behind(&self.lists[&key]) {
                self.take_next().await?;
            }
        }
        Ok(())
    }
}

/// The client. It must stay on one machine.
pub struct Watcher {
    cluster: KvCluster,
    lists: Lists,
    replay: Option<Replay>,
    /// When that was begun (µs).
    begun: u64,
    /// The log time of a group has come near the lifetime of a subscription.
    may_lapse: Arc<AtomicBool>,
}

impl Watcher {
    /// Watches until `stop`.
    pub async fn run(cluster: KvCluster, lists: Lists, stop: Arc<AtomicBool>) -> Watcher {
        let may_lapse = Arc::<AtomicBool>::default();
        let late = may_lapse.clone();
        trace::check(move |_, event| {
            if matches!(
                event,
                world::Event::Apply {
                    time: 3_600_000..,
                    ..
                }
            ) {
                late.store(true, Relaxed);
            }
        });
        let client = cluster.client_within(TIMEOUT);
        let mut watcher = Watcher {
            cluster,
            lists,
            replay: None,
            begun: 0,
            may_lapse,
        };
        while !stop.load(Relaxed) {
            let stepped = match &mut watcher.replay {
                Some(replay) => replay.step(&watcher.cluster).await,
                None => {
                    sleep(between(0, 500)).await;
                    watcher.begun = now_us();
                    Replay::begin(&client)
                        .await
                        .map(|new| watcher.replay = Some(new))
                }
            };
            stepped.unwrap_or_else(|error| watcher.judge(&error));
        }
        watcher
    }

    fn judge(&mut self, error: &WatchError) {
        match error {
            WatchError::Unavailable(_) => {}
            WatchError::Compacted
                if self.may_lapse.load(Relaxed) || super::conditions::has_overflowed() =>
            {
                self.replay = None
            }
            _ if !self.lists.is_level_3_since(self.begun) => self.replay = None,
            _ => panic!("I35: a watch has ended without a reason: {error}"),
        }
    }

    /// After [`Lists::last`], which changes every list.
    ///
    /// # Panics
    /// When the watch does not come to the state of the store.
    pub async fn finish(mut self) {
        let client = self.cluster.client_within(TIMEOUT);
        let all = async {
            while self.lists.is_level_3_since(self.begun)
                && let Some(replay) = &mut self.replay
                && let Err(error) = replay.catch_up(&client).await
            {
                self.judge(&error);
            }
        };
        assert!(
            timeout(PATIENCE, all).await.is_ok(),
            "I35: the last changes do not come"
        );
    }
}
