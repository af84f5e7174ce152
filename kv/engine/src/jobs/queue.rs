//! The queues in which jobs wait for a transaction batch. A server has one set for its own jobs,
//! and a batch leader has one for forwarded jobs.
//!
//! Each queue has a task that executes one batch at a time, with everything that waits. So more
//! clients make the batches larger, and not the lock queues longer. A batch begins beside the
//! current one only if it is full, or if the current one stages large changes. It then waits for
//! that one in the lock queues, by its priority.
//!
//! Jobs wait in *bundles*: those of one forwarded request, or consecutive ones of a connection. A
//! *place* is a waiter's entry in the lock queue of a group's leader.

use super::bundle::Bundle;
use super::leader_hints::LeaderHints;
use super::plan::BatchLoad;
use super::splitting::BatchTime;
use super::transact::Transactor;
use crate::failure::Failure;
use crate::priority::Priority;
use crate::shared::PATIENT;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_wire::txn_batch::{BatchLeader, JobsReport};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, oneshot};
use world::Boxed;
use world::clock::{Instant, now, timeout};
use world::sync::{lock, spawn};

/// Says which jobs wait in one queue, and so share batches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueueKind {
    /// The jobs of one batch leader.
    BatchLeader(BatchLeader),
    /// The jobs that the group of this shard has blocked.
    Blocked(ShardId),
    /// The jobs with this first key that need more time or memory than a *light* execution has,
    /// which is all that a job gets while unrelated ones wait for it.
    Heavy(Option<Bytes>),
}

/// Identifies a queue: its kind, and whether its jobs are blocking pops. A batch has the earliest
/// deadline of its jobs, which would be too early for blocking pops.
pub(super) type QueueKey = (QueueKind, bool);

/// A bundle that waits for a batch, with the channel for its report.
pub(super) struct QueuedBundle {
    pub(super) bundle: Bundle,
    pub(super) priority: Priority,
    /// In a [`QueueKind::Blocked`], the bundle's keys for which the queue's place in the lock queue
    /// waits. `None`: the next poll has yet to include the bundle.
    pub(super) awaited: Option<Vec<Bytes>>,
    pub(super) deadline: Instant,
    pub(super) done: oneshot::Sender<Result<JobsReport, Failure>>,
}

/// The queues of a server or a batch leader. Each connection, and each forwarded request, has at
/// most one bundle here.
pub(super) struct BatchQueues {
    pub(super) transactor: Transactor,
    /// The bundles of each queue, the oldest first. A queue is in the map while its task runs.
    waiting_by_key: Mutex<BTreeMap<QueueKey, Vec<QueuedBundle>>>,
    /// Notified when a bundle joins any [`QueueKind::Blocked`].
    pub(super) blocked_added: Notify,
    pub(super) batch_time: BatchTime,
    /// The keys that were changed lately by jobs which need locks. Batches on them take locks at
    /// once.
    pub(super) hot: LeaderHints,
    /// The groups that have not answered a batch, and have been silent since.
    pub(super) silent: Mutex<BTreeSet<Option<GroupId>>>,
}

/// The failure of a job whose time has run out while it waited for others.
pub(super) fn timed_out() -> Failure {
    Failure::unavailable("other transactions on its keys took all the time")
}

/// How many of the first bundles fit into one batch.
fn fit(bundles: &[QueuedBundle]) -> usize {
    let mut load = BatchLoad::default();
    bundles
        .iter()
        .take_while(|queued| load.add(queued.bundle.open()))
        .count()
}

impl BatchQueues {
    pub(super) fn new(transactor: Transactor) -> Arc<BatchQueues> {
        Arc::new(BatchQueues {
            transactor,
            waiting_by_key: Mutex::default(),
            blocked_added: Notify::new(),
            batch_time: BatchTime::default(),
            hot: LeaderHints::default(),
            silent: Mutex::default(),
        })
    }

    /// Queues a bundle, and waits for its report. After a failure other than an unknown outcome,
    /// none of its jobs is done.
    pub(super) async fn submit(
        self: &Arc<Self>,
        queue_kind: QueueKind,
        bundle: Bundle,
        deadline: Instant,
    ) -> Result<JobsReport, Failure> {
        let ((done, mut report), left) = (
            oneshot::channel(),
            deadline.saturating_duration_since(now()),
        );
        let priority = bundle.priority();
        let waiting = QueuedBundle {
            priority: priority.unwrap_or_else(|| self.transactor.cluster.priority()),
            bundle,
            awaited: None,
            deadline,
            done,
        };
        // Only blocking pops have more time than `PATIENT`.
        self.add((queue_kind, left > PATIENT), vec![waiting]);
        let stops = |_| Err(Failure::unknown("the server stops"));
        if let Ok(report) = timeout(left, &mut report).await {
            return report.unwrap_or_else(stops);
        }
        // The time is over. A bundle that is still queued fails now, without effect. One that a
        // batch has taken may yet commit, so its report has to be awaited.
        for bundles in lock(&self.waiting_by_key).values_mut() {
            for queued in bundles.extract_if(.., |queued| queued.deadline <= now()) {
                let _ = queued.done.send(Err(timed_out()));
            }
        }
        report.await.unwrap_or_else(stops)
    }

    /// Adds bundles to a queue in the order of their priorities, and starts the queue's task if it
    /// has none.
    pub(super) fn add(self: &Arc<Self>, queue_key: QueueKey, more: Vec<QueuedBundle>) {
        let mut waiting_by_key = lock(&self.waiting_by_key);
        let begin = |queue_key: &QueueKey| {
            spawn(self.clone().drain_queue(queue_key.clone()));
            Vec::new()
        };
        let bundles = waiting_by_key
            .entry(queue_key.clone())
            .or_insert_with_key(begin);
        for queued in more {
            bundles.insert(
                bundles.partition_point(|other| other.priority <= queued.priority),
                queued,
            );
        }
        if let QueueKind::Blocked(_) = queue_key.0 {
            self.blocked_added.notify_waiters();
        }
        // Full batches without locks do not overlap: they would only invalidate each other's reads.
        let goes_beside = matches!(
            queue_key.0,
            QueueKind::BatchLeader(BatchLeader { locks: true, .. }) | QueueKind::Heavy(_)
        );
        while let Some(count) = goes_beside
            .then(|| fit(bundles))
            .filter(|count| *count < bundles.len())
        {
            world::mark!("jobs: a full round begins beside the last");
            let batch = bundles.drain(..count).collect();
            spawn((self.clone()).run(queue_key.clone(), batch, None, None));
        }
    }

    /// The task of one queue: executes batch after batch until the queue is empty.
    fn drain_queue(self: Arc<Self>, queue_key: QueueKey) -> Boxed<'static, ()> {
        Box::pin(async move {
            if let (QueueKind::Blocked(shard), _) = queue_key {
                return self.drain_blocked(queue_key, shard).await;
            }
            let mut stages = Arc::new(Notify::new());
            while let Some(batch) = self.with_waiting(&queue_key, |bundles| {
                bundles.drain(..fit(bundles)).collect()
            }) {
                let signal = Some(stages.clone());
                let mut running = self.clone().run(queue_key.clone(), batch, None, signal);
                tokio::select! {
                    biased;
                    () = &mut running => continue,
                    () = stages.notified() => {}
                }
                // Staging takes many round trips, for which jobs on other keys must not wait.
                spawn(running);
                stages = Arc::default();
            }
        })
    }

    /// Calls `inspect` with the bundles of a queue, or with an empty list if there is no such
    /// queue.
    pub(super) fn peek<T>(
        &self,
        queue_key: &QueueKey,
        inspect: impl FnOnce(&mut Vec<QueuedBundle>) -> T,
    ) -> T {
        match lock(&self.waiting_by_key).get_mut(queue_key) {
            Some(bundles) => inspect(bundles),
            None => inspect(&mut Vec::new()),
        }
    }

    /// Drops the bundles of a queue for which nobody waits, and calls `take` with the rest. `None`:
    /// none is left and the queue is removed, so its task must end.
    pub(super) fn with_waiting<T>(
        &self,
        queue_key: &QueueKey,
        take: impl FnOnce(&mut Vec<QueuedBundle>) -> T,
    ) -> Option<T> {
        let mut waiting_by_key = lock(&self.waiting_by_key);
        let bundles = waiting_by_key.get_mut(queue_key)?;
        bundles.retain(|queued| !queued.done.is_closed());
        if bundles.is_empty() {
            waiting_by_key.remove(queue_key);
            return None;
        }
        Some(take(bundles))
    }
}
