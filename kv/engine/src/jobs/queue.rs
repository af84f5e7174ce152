//! The jobs that wait for a round, and which of them go together.
//!
//! Each [`QueueKind`] runs one round at a time, with all that waits. So a crowd makes rounds larger, and
//! no line. Only a round that is full begins beside the last, and waits for it by its priority.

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

/// Jobs that wait for each other's rounds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueueKind {
    /// Those of a home.
    BatchLeader(BatchLeader),
    /// Those that the group of this shard has blocked.
    Blocked(ShardId),
    /// Those with this first key that need more than a light run.
    Heavy(Option<Bytes>),
}

/// A lane, and whether its jobs are blocking pops. A round has the time of its most hurried job,
/// which is too little for those.
pub(super) type QueueKey = (QueueKind, bool);

pub(super) struct QueuedBundle {
    pub(super) bundle: Bundle,
    pub(super) priority: Priority,
    /// In a [`QueueKind::Blocked`]: its keys that the lane's place stands for, once that has any.
    pub(super) awaited: Option<Vec<Bytes>>,
    pub(super) deadline: Instant,
    pub(super) done: oneshot::Sender<Result<JobsReport, Failure>>,
}

/// The lanes of one server. Each connection, and each request to a home, has one bundle here.
pub(super) struct BatchQueues {
    pub(super) transactor: Transactor,
    /// A track is here while its task runs.
    tracks: Mutex<BTreeMap<QueueKey, Vec<QueuedBundle>>>,
    /// Notified when a bundle comes to any [`QueueKind::Blocked`].
    pub(super) set_aside: Notify,
    pub(super) batch_time: BatchTime,
    /// The keys that jobs which need locks have changed lately.
    pub(super) hot: LeaderHints,
    /// The groups that have been silent to a round, and have not answered since.
    pub(super) silent: Mutex<BTreeSet<Option<GroupId>>>,
}

pub(super) fn late() -> Failure {
    Failure::unavailable("other transactions on its keys took all the time")
}

/// How many of the first fit into one round.
fn fit(all: &[QueuedBundle]) -> usize {
    let mut load = BatchLoad::default();
    all.iter()
        .take_while(|one| load.add(one.bundle.open()))
        .count()
}

impl BatchQueues {
    pub(super) fn new(transactor: Transactor) -> Arc<BatchQueues> {
        Arc::new(BatchQueues {
            transactor,
            tracks: Mutex::default(),
            set_aside: Notify::new(),
            batch_time: BatchTime::default(),
            hot: LeaderHints::default(),
            silent: Mutex::default(),
        })
    }

    /// Lets jobs wait for a round. After an error other than an unknown outcome, none is done.
    pub(super) async fn submit(
        self: &Arc<Self>,
        lane: QueueKind,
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
        self.add((lane, left > PATIENT), vec![waiting]);
        let stops = |_| Err(Failure::unknown("the server stops"));
        if let Ok(report) = timeout(left, &mut report).await {
            return report.unwrap_or_else(stops);
        }
        for all in lock(&self.tracks).values_mut() {
            for one in all.extract_if(.., |one| one.deadline <= now()) {
                let _ = one.done.send(Err(late()));
            }
        }
        report.await.unwrap_or_else(stops)
    }

    /// Lets bundles wait, in the order of their priorities.
    pub(super) fn add(self: &Arc<Self>, track: QueueKey, more: Vec<QueuedBundle>) {
        let mut tracks = lock(&self.tracks);
        let begin = |track: &QueueKey| {
            spawn(self.clone().work_off(track.clone()));
            Vec::new()
        };
        let all = tracks.entry(track.clone()).or_insert_with_key(begin);
        for one in more {
            all.insert(
                all.partition_point(|other| other.priority <= one.priority),
                one,
            );
        }
        if let QueueKind::Blocked(_) = track.0 {
            self.set_aside.notify_waiters();
        }
        // Rounds without locks would only find each other's changes.
        let goes_beside = matches!(
            track.0,
            QueueKind::BatchLeader(BatchLeader { locks: true, .. }) | QueueKind::Heavy(_)
        );
        while let Some(count) = goes_beside
            .then(|| fit(all))
            .filter(|count| *count < all.len())
        {
            world::mark!("jobs: a full round begins beside the last");
            spawn(
                self.clone()
                    .run(track.clone(), all.drain(..count).collect(), None),
            );
        }
    }

    fn work_off(self: Arc<Self>, track: QueueKey) -> Boxed<'static, ()> {
        Box::pin(async move {
            if let (QueueKind::Blocked(shard), _) = track {
                return self.wait_aside(track, shard).await;
            }
            while let Some(round) = self.with_waiting(&track, |all| all.drain(..fit(all)).collect())
            {
                self.clone().run(track.clone(), round, None).await;
            }
        })
    }

    /// Looks at the bundles that wait on a track.
    pub(super) fn peek<T>(
        &self,
        track: &QueueKey,
        look: impl FnOnce(&mut Vec<QueuedBundle>) -> T,
    ) -> T {
        match lock(&self.tracks).get_mut(track) {
            Some(all) => look(all),
            None => look(&mut Vec::new()),
        }
    }

    /// `None`: nobody waits on the track, and its task must end.
    pub(super) fn with_waiting<T>(
        &self,
        track: &QueueKey,
        take: impl FnOnce(&mut Vec<QueuedBundle>) -> T,
    ) -> Option<T> {
        let mut tracks = lock(&self.tracks);
        let all = tracks.get_mut(track)?;
        all.retain(|one| !one.done.is_closed());
        if all.is_empty() {
            tracks.remove(track);
            return None;
        }
        Some(take(all))
    }
}
