//! A leader's part: it runs the jobs that servers send to one of its shards.

use super::bundle::{Bundle, Slot};
use super::plan::Plan;
use super::queue::{BatchQueues, QueueKind};
use super::transact::Transactor;
use crate::cluster::Cluster;
use crate::job::{Job, Plain};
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

/// The microseconds that are added to the age of a job for its way to the home: enough for another
/// zone. Without them it would seem newer than the commands that began with it, and its round would
/// wait for each of those that still waits for the job's own place in the sender's admission limit.
const TRANSIT_US: u64 = 5000;

/// The sessions whose last request is remembered.
const SESSIONS: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");

/// Makes a job of a [`EncodedJob`]. `None`: it lacks the source of a script.
type Decode = dyn Fn(&Bytes) -> Option<Arc<dyn Job>> + Send + Sync;

/// The number of a session's last request, and its report while that is under way.
type Last = (u64, Option<Shared<oneshot::Receiver<JobsReport>>>);

/// What the sender of a request has told about time.
#[derive(Default)]
pub struct SenderTimes {
    /// The microseconds since the commands of the first jobs have begun. The others count as new.
    pub ages: Vec<u64>,
    /// How long it still waits.
    pub left: Option<Duration>,
}

/// The rounds of a leader.
pub struct BatchLeaderQueue(Arc<Inner>);

struct Inner {
    rounds: Arc<BatchQueues>,
    decode: Box<Decode>,
    /// Only receipts make a request run once. This spares a round the failure for a second copy.
    last: Mutex<LruCache<(ShardId, u64), Last>>,
}

impl BatchLeaderQueue {
    /// It reaches all groups, its own too, through `cluster`.
    pub fn new(
        cluster: &Cluster,
        decode: impl Fn(&Bytes) -> Option<Arc<dyn Job>> + Send + Sync + 'static,
    ) -> BatchLeaderQueue {
        let cluster = cluster.for_commands(TIMEOUT);
        BatchLeaderQueue(Arc::new(Inner {
            rounds: BatchQueues::new(Transactor {
                entries: Entries::new(None, cluster.clone()),
                queries: Queries::new(None, &cluster),
                learned: Default::default(),
                cluster,
            }),
            decode: Box::new(decode),
            last: LruCache::sparse(SESSIONS).into(),
        }))
    }

    /// Whether a transaction seems to be the round of some leader. A few others do too.
    pub fn is_round(id: TxnId) -> bool {
        id.secret & super::txn_batch::OF_A_HOME == 0
    }

    /// Lets a request wait for a round, which goes on if this is dropped. A report in which a job
    /// is done has its receipt. Any other has none yet, and says nothing of what has happened.
    /// `None`: an earlier copy has had its round.
    pub async fn carry_out(
        &self,
        home: ShardId,
        jobs: Arc<JobsRequest>,
        times: SenderTimes,
    ) -> Option<JobsReport> {
        let (session, number) = ((home, jobs.seq.session), jobs.seq.seq);
        let report = {
            let mut last = lock(&self.0.last);
            match last.get(&session) {
                Some((known, report)) if *known >= number => {
                    world::mark!("jobs: their request comes again");
                    report.clone().filter(|_| *known == number)?
                }
                _ => {
                    let (inner, (done, report)) = (self.0.clone(), oneshot::channel());
                    spawn(async move {
                        let report = inner.in_a_round(home, &jobs, times).await;
                        let _ = done.send(report.unwrap_or_default());
                        let mut last = lock(&inner.last);
                        if let Some(own) = last.peek_mut(&session).filter(|own| own.0 == number) {
                            own.1 = None;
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
    async fn in_a_round(
        &self,
        shard: ShardId,
        jobs: &JobsRequest,
        times: SenderTimes,
    ) -> Option<JobsReport> {
        let Transactor {
            cluster, learned, ..
        } = &self.rounds.transactor;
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
            let none = || Arc::new(Plan::bare(Plain::new(Vec::new())));
            Slot {
                fate: job.as_ref().err().cloned(),
                plan: job.map_or_else(|_| none(), |job| learned.plan(job, shards)),
                priority: cluster
                    .priority_by_age(ages.next().map_or(0, |age| age.saturating_add(TRANSIT_US))),
                follows: *follows,
            }
        };
        let mut bundle = Bundle {
            seq: Some(jobs.seq),
            slots: jobs.all.iter().map(slot).collect(),
            wanted: Arc::downgrade(&alive),
        };
        bundle.leave_out(|_| None);
        // A job that needs locks would take those of other requests along.
        let keys = || bundle.open().flat_map(|plan| &plan.keys);
        let locks = jobs.locks
            || cluster.first_of(keys(), shards).1
            || self.rounds.hot.of(keys()).is_some();
        let (lane, deadline) = (
            QueueKind::BatchLeader(BatchLeader { shard, locks }),
            now() + cluster.timeout(),
        );
        let mut report = pin!(self.rounds.submit(lane, bundle, deadline));
        // Jobs that began later might commit after their sender has answered UNKNOWN.
        let left = times.left.unwrap_or(2 * TIMEOUT);
        let reserve = (left / 2).min(cluster.time_for_a_write().max(TIMEOUT / 4));
        if let Ok(report) = timeout(left - reserve, &mut report).await {
            return report.ok();
        }
        world::mark!("jobs: their home leaves out those whose time is nearly over");
        drop(alive);
        // A round that has run them commits soon. One that waits for locks would answer too late.
        timeout(reserve / 2, report).await.ok()?.ok()
    }
}
