//! Cluster-side caching, for both ports of a server.
//!
//! ```text
//!   a write, through any server ─▶ the names in its shard's feed ─▶ table ─▶ inbox ─▶ socket
//! ```
//!
//! All servers share one subscription in each shard, which survives failovers and moves. Reads only
//! change the table. Whenever this server cannot show that it has heard of all changes, it
//! invalidates everything.

mod footprint;
mod inbox;
mod recent;
mod table;

pub(super) use footprint::{Footprint, Proof, names};
pub(super) use inbox::{Inbox, Names, Origin};

use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_engine::{Cluster, Failure, Reader};
use kv_redis::{Read, database};
use kv_wire::feed::{Call, Entry, FeedReply, FeedRequest, HOLD, Position, Topic};
use kv_wire::slot;
use recent::Moment;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use table::Table;
use tokio::sync::Notify;
use world::clock::{Duration, now, sleep, timeout};
use world::sync::lock;

/// Time between two checks that this server hears of all changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for one check that this server hears of all changes.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for which the reply to a write waits for its own invalidations.
const ECHO: Duration = Duration::from_millis(250);

pub(super) struct Tracking {
    client: Cluster,
    table: Mutex<Table>,
    /// Most bytes of the table.
    max_bytes: usize,
    /// Number of the [`Tracker`]s.
    trackers: AtomicUsize,
    joined: Notify,
    /// How far each shard's names are in the table's past.
    heard: Mutex<BTreeMap<ShardId, Position>>,
    advanced: Notify,
}

/// A connection's place in the table.
pub(super) struct Tracker(Arc<Tracking>, u64);

impl Drop for Tracker {
    fn drop(&mut self) {
        lock(&self.0.table).remove(self.1);
        self.0.trackers.fetch_sub(1, SeqCst);
    }
}

impl Tracker {
    /// Must come before the keys are read. The table keeps at most `most` names.
    ///
    /// If the change of a write that has ended is still on its way, it would invalidate the key
    /// without need. Then this returns a future that waits for it, and tracks the keys when it
    /// ends.
    pub(super) fn track(
        &self,
        keys: Vec<Bytes>,
        most: usize,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let (mut table, mut awaited) = (lock(&self.0.table), keys.clone());
        awaited.retain(|key| table.recent.take_awaited(database::name(key)));
        drop(table);
        if awaited.is_empty() {
            self.0.track(self.1, &keys, most);
            return None;
        }
        let (tracking, id) = (self.0.clone(), self.1);
        Some(async move {
            let _ = timeout(ECHO, tracking.hear_of(&awaited, false)).await;
            tracking.track(id, &keys, most);
        })
    }

    /// Tracks what scripts or a transaction have read. Must come before their reply is sent.
    pub(super) fn track_scripts(&self, footprint: &Footprint, most: usize) {
        let mut table = lock(&self.0.table);
        for name in footprint.read() {
            table.track_late(self.1, name, footprint.since);
        }
        table.shrink(most, self.0.max_bytes);
    }

    pub(super) fn follow(&self, prefix: &Bytes) {
        lock(&self.0.table).follow(self.1, prefix);
    }
}

impl Tracking {
    /// For a server that may use `memory` bytes.
    pub(super) fn new(client: Cluster, memory: u64) -> Arc<Tracking> {
        Arc::new(Tracking {
            client,
            table: Mutex::default(),
            max_bytes: (memory / 32).min(256 << 20) as usize,
            trackers: AtomicUsize::new(0),
            joined: Notify::new(),
            heard: Mutex::default(),
            advanced: Notify::new(),
        })
    }

    pub(super) fn add(self: &Arc<Tracking>, inbox: Arc<Inbox>) -> Tracker {
        self.trackers.fetch_add(1, SeqCst);
        self.joined.notify_one();
        Tracker(self.clone(), lock(&self.table).add(inbox))
    }

    pub(super) fn is_used(&self) -> bool {
        self.trackers.load(SeqCst) > 0
    }

    fn track(&self, id: u64, keys: &[Bytes], most: usize) {
        let mut table = lock(&self.table);
        keys.iter()
            .for_each(|key| table.track(id, database::name(key)));
        table.shrink(most, self.max_bytes);
    }

    pub(super) fn now(&self) -> Moment {
        lock(&self.table).recent.now()
    }

    /// For scripts, or a transaction, that are about to run.
    pub(super) fn footprint(&self) -> Footprint {
        Footprint::new(self.now())
    }

    /// Tells all connections to forget everything.
    pub(super) fn flush(&self) {
        world::mark!("tracking: a flush invalidates everything at its own server");
        lock(&self.table).invalidate_all();
    }

    /// Invalidates names until the table has at most so many.
    pub(super) fn shrink(&self, most: usize) {
        lock(&self.table).shrink(most, self.max_bytes);
    }

    /// Its lines of INFO.
    pub(super) fn lines(&self) -> Vec<String> {
        let sizes = ["keys", "items", "prefixes"]
            .into_iter()
            .zip(lock(&self.table).sizes());
        sizes
            .map(|(name, size)| format!("tracking_total_{name}:{size}"))
            .collect()
    }

    async fn until(&self, is_reached: impl Fn(&BTreeMap<ShardId, Position>) -> bool) {
        loop {
            let advanced = self.advanced.notified();
            if is_reached(&lock(&self.heard)) {
                return;
            }
            advanced.await;
        }
    }

    async fn shards(&self) -> Option<u32> {
        Some(self.client.config().await.ok()?.shards.len() as u32)
    }

    /// Waits for a while until all shards tell of their changes. One that begins later invalidates
    /// all.
    pub(super) async fn ready(&self) {
        let all = async {
            let total = self.shards().await?;
            self.until(|heard| heard.len() == total as usize).await;
            self.catch_up(None).await
        };
        let _ = timeout(CHECK_TIMEOUT, all).await;
    }

    /// Waits until all changes so far have reached the table: of these shards, or of all.
    async fn catch_up(&self, shards: Option<BTreeSet<ShardId>>) -> Option<()> {
        let total = self.shards().await?;
        let request = FeedRequest::new(
            Call::End(Topic::Names),
            shards.unwrap_or_else(|| (0..total).collect()),
        );
        for reply in self.client.ask_feeds(request).await.ok()? {
            let FeedReply::End(shard, end) = reply else {
                return None;
            };
            let has = |at: &Position| at.since == end.since && at.ordinal >= end.ordinal;
            self.until(|heard| heard.get(&shard).is_some_and(has)).await;
        }
        Some(())
    }

    /// Waits until all changes of these keys so far have reached the table, and those of all other
    /// keys if `is_open`. `None` if a request for that fails.
    async fn hear_of(&self, keys: &[Bytes], is_open: bool) -> Option<()> {
        let (total, mut parts) = (self.shards().await?, BTreeMap::<_, Vec<_>>::new());
        for key in keys {
            parts
                .entry(slot::shard(key, total))
                .or_default()
                .push(key.clone());
        }
        let shards = (!is_open).then(|| parts.keys().copied().collect());
        // A transaction may reply before all its shards have its changes. A read waits for them.
        let read = |keys| self.client.read(vec![Read::Exists(keys)], u64::MAX);
        try_join_all(parts.into_values().map(read)).await.ok()?;
        self.catch_up(shards).await
    }

    /// Follows a write of these keys, and of any others if `is_open`, that began at `since`.
    /// Returns when the connections of this server have its invalidations, so that they do not read
    /// what they have cached before it.
    pub(super) async fn echo(&self, mut keys: Vec<Bytes>, is_open: bool, since: Moment) {
        {
            let mut table = lock(&self.table);
            keys.iter()
                .for_each(|key| table.recent.expect(database::name(key), since));
            keys.retain(|key| table.is_tracked(database::name(key)));
        }
        if keys.is_empty() && !is_open {
            return;
        }
        if timeout(ECHO, self.hear_of(&keys, is_open)).await != Ok(Some(())) {
            world::mark!("tracking: an echo is late, so all keys of the write are invalidated");
            let names = keys.iter().map(|key| key.slice_ref(database::name(key)));
            lock(&self.table).invalidate(&Vec::from_iter(names));
        }
    }

    /// Hears of changes while connections track.
    pub(super) async fn run(&self) -> Infallible {
        loop {
            while !self.is_used() {
                self.joined.notified().await;
            }
            tokio::select! {
            biased;
            () = self.check() => {}
            never = self.follow() => match never {},
            }
            lock(&self.heard).clear();
        }
    }

    /// Ends when nobody has tracked for a while.
    async fn check(&self) {
        let mut used = now();
        while self.is_used() || used.elapsed() < HOLD {
            sleep(CHECK_INTERVAL).await;
            if lock(&self.table).is_empty() {
                continue;
            }
            if timeout(CHECK_TIMEOUT, self.catch_up(None)).await != Ok(Some(())) {
                world::mark!("tracking: a server is in doubt, and invalidates everything");
                lock(&self.table).invalidate_all();
            }
            used = now();
        }
    }

    async fn follow(&self) -> Infallible {
        loop {
            if let Some(total) = self.shards().await {
                let _ = self.read(total).await;
            }
            lock(&self.heard).clear();
            lock(&self.table).invalidate_all();
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Reads the names of all shards, until some are lost.
    async fn read(&self, total: u32) -> Result<Infallible, Failure> {
        let (mut reader, mut silent) = (
            Reader::new(&self.client, Topic::Names),
            BTreeSet::from_iter(0..total),
        );
        reader.add((0..total).map(|shard| (shard, None)));
        loop {
            let entries = match reader.step().await {
                Err(Failure::Unavailable(_)) => Vec::new(),
                entries => entries?,
            };
            let mut shards =
                Vec::from_iter(silent.extract_if(.., |shard| reader.position(*shard).is_some()));
            // What was read before a shard began to tell may have changed unheard.
            let (mut names, mut are_all) = (Vec::new(), !shards.is_empty());
            if are_all && !lock(&self.table).is_empty() {
                world::mark!("tracking: a shard is heard late, and everything is invalidated");
            }
            for (shard, _, entry) in entries {
                shards.push(shard);
                match entry {
                    Entry::Touched(Some(name)) => names.push(name),
                    _ => are_all = true,
                }
            }
            match are_all {
                true => lock(&self.table).invalidate_all(),
                false => lock(&self.table).invalidate(&names),
            }
            shards.dedup();
            lock(&self.heard).extend(
                shards
                    .into_iter()
                    .filter_map(|shard| Some((shard, reader.position(shard)?))),
            );
            self.advanced.notify_waiters();
        }
    }
}
