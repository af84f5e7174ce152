//! What a server counts and times. [`Replica::measures`](crate::Replica::measures) has all of it.
//!
//! Nothing here changes what a replica does. An operation costs one allocation, two readings of the
//! clock and a few atomic additions; locks are taken per batch, or when something was slow.

mod histogram;
mod limit;
mod operation;
mod spikes;
mod stopwatch;
mod store;

pub use histogram::{Counter, Distribution, Histogram};
pub use limit::Limit;
pub use operation::{Kind, Operation, Operations, Outcome, Port, SlowLines};
pub use spikes::{Spike, SpikeHistory, Spikes};
pub use stopwatch::{Stage, Stopwatch};
pub use store::{Gauge, StoreMeasures};

use std::sync::{Arc, OnceLock};
use std::time::Duration;
use world::clock::Instant;

/// The measurements of one server, since its replica started.
pub struct Measures {
    /// The requests of clients.
    pub operations: Operations,
    /// The steps that requests on the Redis ports take in this server's own group, entered as
    /// native ones. With the native requests, they are all that the group has carried out here.
    pub steps: Operations,
    /// Each command that was proposed and applied here, from its proposal to its reply.
    pub writes: Histogram,
    /// The same by [`Stage::OF_WRITE`].
    write_stages: [Histogram; Stage::OF_WRITE.len()],
    /// The time in which a majority confirms the leader, for each batch of reads.
    pub read_confirmations: Histogram,
    /// Writing and syncing a batch of the log, on any member.
    pub log_syncs: Histogram,
    /// Bytes of the entries in these batches.
    pub log_bytes: Counter,
    /// Writing the rows in memory to the state files.
    pub flushes: Histogram,
    /// The times during which writes were held back, because flushes or merges were behind.
    pub stalls: Histogram,
    /// The measurements of the store, once the replica runs.
    pub store: OnceLock<Arc<StoreMeasures>>,
    /// Terms in which this member asked for votes.
    pub elections: Counter,
    /// Terms of which this member has seen the leader.
    pub leader_changes: Counter,
    /// Snapshots that a follower has taken from this member.
    pub snapshots_sent: Counter,
    /// Transfers of a snapshot that ended without that.
    pub snapshots_failed: Counter,
    /// Snapshots that have replaced this member's state.
    pub snapshots_installed: Counter,
    /// Shards whose last rows this member has fetched and committed, as the leader of their group.
    pub shards_received: Counter,
    /// Bytes of the commands with the rows of shards that it has fetched.
    pub shard_bytes_received: Counter,
    /// Commands that have begun to wait for an element.
    pub blocks: Counter,
    /// Those of them that wait no more.
    pub unblocks: Counter,
    /// What took longer than a threshold.
    pub spikes: Spikes,
    limits: [Counter; Limit::ALL.len()],
    /// Whether single operations are timed and counted.
    is_on: bool,
    /// An operation that takes this long is logged.
    slow: Option<Duration>,
    slow_lines: SlowLines,
}

impl Measures {
    pub(crate) fn new(is_on: bool, slow: Option<Duration>) -> Measures {
        Measures {
            operations: Operations::default(),
            steps: Operations::default(),
            writes: Histogram::default(),
            blocks: Counter::default(),
            unblocks: Counter::default(),
            write_stages: Default::default(),
            read_confirmations: Histogram::default(),
            log_syncs: Histogram::default(),
            log_bytes: Counter::default(),
            flushes: Histogram::default(),
            stalls: Histogram::default(),
            store: OnceLock::new(),
            elections: Counter::default(),
            leader_changes: Counter::default(),
            snapshots_sent: Counter::default(),
            snapshots_failed: Counter::default(),
            snapshots_installed: Counter::default(),
            shards_received: Counter::default(),
            shard_bytes_received: Counter::default(),
            spikes: Spikes::default(),
            limits: Default::default(),
            is_on,
            slow,
            slow_lines: SlowLines::default(),
        }
    }

    /// See [`Options::measure`](crate::replica::Options::measure).
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether a request that took this long is to be logged.
    pub fn is_slow(&self, took: Duration) -> bool {
        self.slow.is_some_and(|slow| took >= slow)
    }

    /// A stopwatch that runs from now on.
    pub fn stopwatch(&self) -> Stopwatch {
        match self.is_on {
            true => Stopwatch::start(),
            false => Stopwatch::default(),
        }
    }

    /// The stages of [`Measures::writes`], in their order. For each write they add up to its time.
    pub fn write_stages(&self) -> impl Iterator<Item = (Stage, &Histogram)> {
        Stage::OF_WRITE.into_iter().zip(&self.write_stages)
    }

    /// Takes in a command whose reply is sent at `end`.
    pub(crate) fn wrote(&self, watch: &Stopwatch, end: Instant) {
        let Some(total) = watch.elapsed(end) else {
            return;
        };
        self.writes.observe(total);
        let stages = watch.stages(&Stage::OF_WRITE, total);
        for ((_, took), histogram) in stages.zip(&self.write_stages) {
            histogram.observe(took);
        }
    }

    /// Counts that something has waited for a limit, or was refused or dropped by it.
    pub fn hit(&self, limit: Limit) {
        self.limits[limit as usize].add(1);
    }

    /// How often a limit was hit.
    pub fn hits(&self, limit: Limit) -> u64 {
        self.limits[limit as usize].get()
    }
}
