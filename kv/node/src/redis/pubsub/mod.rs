//! The subscribers of both ports of a server, and the one reader of their messages.
//!
//! ```text
//!   SUBSCRIBE ─▶ registry ─ Listen ─▶ the server's subscription in each shard ◀─ PUBLISH
//!   socket ◀─ mailbox ◀─ registry ◀─ Pull ─┘
//! ```

mod announcements;
pub(super) mod census;
mod mailbox;
mod registry;
pub(super) mod setting;

pub(super) use mailbox::Mailbox;
pub(super) use registry::Registry;

use ctrler_client::config::ShardId;
use kv_engine::{Cluster, Failure, Fanout, Reader};
use kv_redis::channels::Filter;
use kv_wire::feed::{FeedRequest, Topic};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;
use tracing::warn;
use world::sync::lock;

/// What the subscribers of a server share.
pub(super) struct Hub {
    registry: Mutex<Registry>,
    changed: Notify,
    /// A change has reached the registry, or a shard.
    advanced: Notify,
}

/// A SUBSCRIBE that was read, until it is in the registry.
pub(super) struct Announced(Arc<Hub>, u64);

impl Announced {
    /// No other command of its connection is before it any more.
    pub(super) fn begin(&self) {
        self.0.registry().announced.begin(self.1);
    }
}

impl Drop for Announced {
    fn drop(&mut self) {
        self.0.registry().announced.remove(self.1);
        self.0.advanced.notify_waiters();
    }
}

impl Hub {
    /// For a server that may use `memory` bytes.
    pub(super) fn new(memory: u64, account: &world::account::Account) -> Arc<Hub> {
        Hub::with(Registry::new(memory, account))
    }

    /// Another for the events of its server alone, of which no shard hears.
    pub(super) fn of_events(&self) -> Arc<Hub> {
        Hub::with(self.registry().of_events())
    }

    fn with(registry: Registry) -> Arc<Hub> {
        Arc::new(Hub {
            registry: Mutex::new(registry),
            changed: Notify::new(),
            advanced: Notify::new(),
        })
    }

    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        lock(&self.registry)
    }

    /// Changes the registry, and lets the shards hear of it.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        let changed = change(&mut self.registry());
        self.changed.notify_one();
        changed
    }

    pub(super) fn announce(self: &Arc<Hub>, filters: impl Iterator<Item = Filter>) -> Announced {
        Announced(self.clone(), self.registry().announced.add(filters))
    }

    /// Resolves when the registry has come to a state.
    pub(super) async fn until(&self, is_reached: impl Fn(&Registry) -> bool) {
        loop {
            let advanced = self.advanced.notified();
            if is_reached(&self.registry()) {
                return;
            }
            advanced.await;
        }
    }

    /// Reads messages while there are subscribers.
    pub(super) async fn run(&self, client: Cluster) -> Infallible {
        loop {
            self.changed.notified().await;
            if let Err(error) = self.follow(&client).await {
                let error = match error {
                    Failure::Compacted => {
                        "a group has dropped messages that this server had not fetched".into()
                    }
                    error => error.to_string(),
                };
                warn!(
                    error,
                    "all subscribers are disconnected: they would miss messages"
                );
                self.registry().fail(&error);
                self.advanced.notify_waiters();
            }
        }
    }

    /// Serves under one number, until nobody listens.
    async fn follow(&self, client: &Cluster) -> Result<(), Failure> {
        let server = world::random::random_u64();
        let mut reader = Reader::new(client, Topic::Messages(server));
        // Each shard has one call under way, which carries all that has gathered.
        let (mut listens, mut busy) = (Fanout::new(client), BTreeSet::new());
        let request = |shards: &BTreeSet<ShardId>| {
            FeedRequest::new(
                self.registry().listen(server, shards),
                shards.iter().copied(),
            )
        };
        while !self.registry().is_deserted() {
            let due: BTreeSet<ShardId> = {
                let unsent = &mut self.registry().unsent;
                reader.add(unsent.iter().map(|shard| (*shard, None)));
                unsent
                    .extract_if(.., |shard| {
                        reader.position(*shard).is_some() && busy.insert(*shard)
                    })
                    .collect()
            };
            if !due.is_empty() {
                world::mark!("pubsub: a change is sent to its shards");
                listens.send(request(&due), 0);
            }
            tokio::select! {
                biased;
                attempt = listens.next() => {
                    if let Some(never) = attempt.error.filter(Failure::is_final) {
                        return Err(never);
                    }
                    // The reader learns what has become of them.
                    for (shard, _) in &attempt.replies {
                        busy.remove(shard);
                    }
                    listens.send(request(&attempt.unanswered), attempt.failures);
                }
                pulled = reader.step() => match pulled {
                    Ok(entries) => {
                        self.registry().take_in(entries);
                        self.advanced.notify_waiters();
                    }
                    Err(Failure::Unavailable(_)) => {}
                    Err(end) => return Err(end),
                },
                () = self.changed.notified() => {}
            }
        }
        Ok(())
    }
}
