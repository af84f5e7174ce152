//! What the state machine, the server's ports and its background tasks share in one member's
//! memory. None of it is part of the replicated state.
//!
//! [`MemberShared`] delivers notifications of new work to the background tasks. A lost one delays
//! the work until the next poll. It also owns the lock queue, the backup pause, the move throttle
//! and the pinned states of backups.

use super::awaited::Awaited;
use super::backup_pause::BackupPause;
use super::heat::Heat;
use super::limits::Limits;
use super::lock_queue::LockQueue;
use super::move_streams::MoveStreams;
use super::move_throttle::MoveThrottle;
use super::pinned_states::PinnedStates;
use super::searches::Searches;
use super::topic_notifier::TopicNotifier;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The notifications, counters and wait queues that the state machine shares with the tasks of its
/// server.
#[derive(Debug, Default)]
pub struct MemberShared {
    work: Notify,
    configuration: Notify,
    arrived: Notify,
    deadline: Notify,
    level: AtomicU32,
    level_rose: Notify,
    clocks_term: AtomicU64,
    shards: AtomicU32,
    /// Keys that were deleted because they had expired, for INFO.
    pub expired: raft::measure::Counter,
    /// Fields of hashes that were deleted because they had expired, for INFO.
    pub expired_fields: raft::measure::Counter,
    /// Keys that were evicted.
    pub evicted: raft::measure::Counter,
    /// How often shards and keys are used.
    pub heat: Heat,
    pinned_states: PinnedStates,
    backup_pause: BackupPause,
    move_streams: MoveStreams,
    move_throttle: MoveThrottle,
    limits: Limits,
    lock_queue: LockQueue,
    topic_notifier: TopicNotifier,
    awaited: Awaited,
    chores: Notify,
    searches: Searches,
}

impl MemberShared {
    /// The states that this member has pinned for backups and for the archive.
    pub fn pinned_states(&self) -> &PinnedStates {
        &self.pinned_states
    }

    /// Where changes wait during a hold.
    pub fn backup_pause(&self) -> &BackupPause {
        &self.backup_pause
    }

    /// How far the rows of moving shards have been sent.
    pub fn move_streams(&self) -> &MoveStreams {
        &self.move_streams
    }

    /// Where the writers of a shard wait for its move.
    pub fn move_throttle(&self) -> &MoveThrottle {
        &self.move_throttle
    }

    /// Where requests wait for locked keys.
    pub fn lock_queue(&self) -> &LockQueue {
        &self.lock_queue
    }

    /// Where searches hear of changes, and the indexer of its work.
    pub fn searches(&self) -> &Searches {
        &self.searches
    }

    /// The limits of databases.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Where pulls wait for entries.
    pub fn topic_notifier(&self) -> &TopicNotifier {
        &self.topic_notifier
    }

    /// Where servers wait for changes of the collections that their clients are blocked on.
    pub fn awaited(&self) -> &Awaited {
        &self.awaited
    }

    /// Notifies that a committed transaction may have to be finished.
    pub(crate) fn has_chores(&self) {
        self.chores.notify_one();
    }

    /// Waits for `has_chores`. Returns at once if it was called since the last wait.
    pub async fn until_chores(&self) {
        self.chores.notified().await;
    }

    /// Notifies of the group's feature level.
    pub fn set_level(&self, level: u32) {
        if self.level.swap(level, Ordering::Relaxed) < level {
            self.level_rose.notify_one();
        }
    }

    /// Waits for a higher level. Returns at once if there was one since the last wait.
    pub async fn until_level_rises(&self) {
        self.level_rose.notified().await;
    }

    pub(crate) fn set_clocks_term(&self, term: u64) {
        self.clocks_term.store(term, Ordering::Release);
    }

    /// The term of the last [readings of the clocks](crate::clocks) that this member has applied.
    pub fn clocks_term(&self) -> u64 {
        self.clocks_term.load(Ordering::Acquire)
    }

    /// The feature level of the group, as far as this member has applied the log. It only rises.
    pub fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Notifies of the cluster's number of shards.
    pub(crate) fn set_shards(&self, shards: u32) {
        self.shards.store(shards, Ordering::Relaxed);
    }

    /// The cluster's number of shards; 0 before the group's first configuration.
    pub fn shards(&self) -> u32 {
        self.shards.load(Ordering::Relaxed)
    }

    /// Notifies that shards, the configuration or the copies to delete have changed.
    pub fn changed(&self) {
        self.work.notify_one();
    }

    /// Waits for [`MemberShared::changed`]. Returns at once if it was called since the last wait.
    pub async fn until_changed(&self) {
        self.work.notified().await;
    }

    /// Notifies that another group reports the arrival of a shard that was handed off.
    pub fn arrived(&self) {
        self.arrived.notify_waiters();
    }

    /// Resolves at the next [`MemberShared::arrived`] after this call, even if it is
    /// polled only later.
    pub fn next_arrival(&self) -> Notified<'_> {
        self.arrived.notified()
    }

    /// Notifies that a key expires earlier than before.
    pub fn expires(&self) {
        self.deadline.notify_one();
    }

    /// Waits for [`MemberShared::expires`]. Returns at once if it was called since the last wait.
    pub async fn until_deadline(&self) {
        self.deadline.notified().await;
    }

    /// Notifies that another group is in a newer configuration.
    pub fn newer(&self) {
        self.configuration.notify_one();
    }

    /// Waits for [`MemberShared::newer`]. Returns at once if it was called since the last wait.
    pub async fn until_newer(&self) {
        self.configuration.notified().await;
    }
}
