//! The batch leader's side of forwarding: it executes the jobs that servers send to one of its
//! shards.
//!
//! The server that leads a group passes each such request to [`BatchLeaderQueue::execute`]. That
//! decodes the jobs, queues them as a bundle for the next transaction batch, and returns its
//! *report*, which has the outcome of each job. If a job is done, the batch's commit also stores
//! that report in the sender's session, as a *receipt*.

use super::bundle::{Bundle, Slot};
use super::plan::Plan;
use super::queue::{BatchQueues, QueueKind};
use super::transact::Transactor;
use crate::cluster::Cluster;
use crate::job::{Job, PlainJob};
use crate::shared::{Entries, Queries};
use crate::timeouts::TIMEOUT;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::{FutureExt, Shared};
use kv_wire::txn::TxnId;
use kv_wire::txn_batch::{BatchLeader, EncodedJob, JobOutcome, JobsReport, JobsRequest};
use lru::LruCache;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::clock::{Duration, now, timeout};
use world::sync::{lock, spawn};

/// The microseconds that are added to the age of a job for its way to the batch leader: enough for
/// another zone. Without them the job would seem newer than the commands that began with it. Its
/// batch would queue after these, and they may be waiting for the admission permit that the job
/// holds at its sender.
const TRANSIT_US: u64 = 5000;

/// The number of sessions whose last request is remembered.
const SESSIONS: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");

/// Decodes the program of an [`EncodedJob`]. `None`: this server lacks the source of a script.
type Decode = dyn Fn(&Bytes) -> Option<Arc<dyn Job>> + Send + Sync;

/// The sequence number of a session's last request, and the future of its report. That is `None`
/// once the request has been answered.
type LastRequest = (u64, Option<Shared<oneshot::Receiver<JobsReport>>>);

/// What the sender of a request has reported about time.
#[derive(Default)]
pub struct SenderTimes {
    /// The ages of the first jobs' commands, in microseconds. Any further jobs count as new.
    pub ages: Vec<u64>,
    /// How long the sender still waits. `None`: it has not said.
    pub left: Option<Duration>,
}

/// Executes the jobs that are forwarded to a leader, in transaction batches.
pub struct BatchLeaderQueue(Arc<Inner>);

struct Inner {
    queues: Arc<BatchQueues>,
    decode: Box<Decode>,
    /// The last request of each session, by shard and session id. Only receipts make a request take
    /// effect once. This cache keeps a duplicate out of a batch, which it would make fail.
    last: Mutex<LruCache<(ShardId, u64), LastRequest>>,
}

impl BatchLeaderQueue {
    /// Creates the queues, which reach all groups through `cluster`, the leader's own too.
    pub fn new(
        cluster: &Cluster,
        decode: impl Fn(&Bytes) -> Option<Arc<dyn Job>> + Send + Sync + 'static,
    ) -> BatchLeaderQueue {
        let cluster = cluster.for_commands(TIMEOUT);
        BatchLeaderQueue(Arc::new(Inner {
            queues: BatchQueues::new(Transactor {
                // `None`: these serve no cluster port, and so need no replica of their own.
                entries: Entries::new(None, cluster.clone()),
                queries: Queries::new(None, &cluster),
                learned: Default::default(),
                cluster,
            }),
            decode: Box::new(decode),
            last: LruCache::sparse(SESSIONS).into(),
        }))
    }

    /// Whether a transaction seems to be the batch of some batch leader. About one in 4096 other
    /// transactions matches too.
    pub fn is_txn_batch(id: TxnId) -> bool {
        id.secret & super::txn_batch::BATCH_LEADER_MASK == 0
    }

    /// Queues a request for a batch, and waits for its report. The batch goes on if this future is
    /// dropped. `None`: an earlier copy of the request has already had its batch.
    ///
    /// A report in which a job is done has its receipt. Any other report has none yet, and says
    /// nothing of what has happened.
    pub async fn execute(
        &self,
        leader_shard: ShardId,
        jobs: Arc<JobsRequest>,
        times: SenderTimes,
    ) -> Option<JobsReport> {
        let (session, number) = ((leader_shard, jobs.seq.session), jobs.seq.seq);
        let report = {
            let mut last = lock(&self.0.last);
            match last.get(&session) {
                // A duplicate waits for the report of the first copy.
                Some((known, report)) if *known >= number => {
                    world::mark!("jobs: their request comes again");
                    report.clone().filter(|_| *known == number)?
                }
                _ => {
                    let (inner, (done, report)) = (self.0.clone(), oneshot::channel());
                    spawn(async move {
                        let report = inner.in_txn_batch(leader_shard, &jobs, times).await;
                        let _ = done.send(report.unwrap_or_default());
                        let mut last = lock(&inner.last);
                        if let Some(request) = last
                            .peek_mut(&session)
                            .filter(|request| request.0 == number)
                        {
                            request.1 = None;
                        }
                    });
                    let report = report.shared();
                    last.put(session, (number, Some(report.clone())));
                    report
                }
            }
        };
        Some(report.await.unwrap_or_default())
    }
}

impl Inner {
    /// Decodes the jobs of a request, and lets them wait for a batch. `None`: there is no report,
    /// because of a failure or because the sender's time is over.
    async fn in_txn_batch(
        &self,
        shard: ShardId,
        jobs: &JobsRequest,
        times: SenderTimes,
    ) -> Option<JobsReport> {
        let Transactor {
            cluster, learned, ..
        } = &self.queues.transactor;
        let (shards, alive) = (cluster.shards().await.ok()?, Arc::new(()));
        let mut ages = times.ages.into_iter();
        let slot = |EncodedJob { program, follows }: &EncodedJob| {
            let job = (self.decode)(program).ok_or(JobOutcome::NoSource);
            let job = job.and_then(|job| {
                if job.is_large() {
                    Err(JobOutcome::Heavy)
                } else {
                    Ok(job)
                }
            });
            // A job that is refused here keeps its position, with an empty plan.
            let none = || Arc::new(Plan::bare(PlainJob::new(Vec::new())));
            Slot {
                outcome: job.as_ref().err().cloned(),
                plan: job.map_or_else(|_| none(), |job| learned.plan(job, shards)),
                priority: cluster
                    .priority_by_age(ages.next().map_or(0, |age| age.saturating_add(TRANSIT_US))),
                follows: *follows,
            }
        };
        let mut bundle = Bundle {
            seq: Some(jobs.seq),
            slots: jobs.jobs.iter().map(slot).collect(),
            wanted: Arc::downgrade(&alive),
        };
        // Leaves out the jobs that follow a refused one.
        bundle.leave_out(|_| None);
        // In a batch without locks, a job that needs them would take the other requests along.
        let keys = || bundle.open().flat_map(|plan| &plan.keys);
        let locks = jobs.locks
            // The keys are in several groups.
            || cluster.first_of(keys(), shards).1
            || self.queues.hot.of(keys()).is_some();
        let (queue_kind, deadline) = (
            QueueKind::BatchLeader(BatchLeader { shard, locks }),
            now() + cluster.timeout(),
        );
        let mut report = pin!(self.queues.submit(queue_kind, bundle, deadline));
        // Jobs that began later might commit after their sender has answered UNKNOWN.
        let left = times.left.unwrap_or(2 * TIMEOUT);
        let reserve = (left / 2).min(cluster.time_for_a_write().max(TIMEOUT / 4));
        if let Ok(report) = timeout(left - reserve, &mut report).await {
            return report.ok();
        }
        world::mark!("jobs: their home leaves out those whose time is nearly over");
        // From now on the bundle counts as unwanted, so a batch leaves it out.
        drop(alive);
        // A batch that has executed them commits soon. One that waits for locks would answer too
        // late.
        timeout(reserve / 2, report).await.ok()?.ok()
    }
}
