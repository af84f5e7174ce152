//! Forwards contended jobs to their batch leader, where `batch_leader.rs` receives them. The jobs
//! of all connections for one leader share a request.
//!
//! A request has a sequence number in a session that has no other request in flight. It is retried
//! under that number until its *receipt* comes: the reply that is committed together with the jobs'
//! changes. The receipt has a *report*, with the outcome of each job. A batch may leave a job out,
//! for example if it is full, or its leader lacks the job's script. Such a job gets another number
//! only after the report, so no job takes effect twice.

use super::plan::{BatchLoad, Plan};
use crate::batcher::{BatchSender, Batcher};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::priority::Priority;
use crate::shared::TimeClass;
use crate::timeouts::LEAST_TIME;
use crate::write_session::JobsPayload;
use ctrler_client::config::ShardId;
use kv_wire::step::SessionKey;
use kv_wire::txn_batch::{BatchLeader, EncodedJob, JobsReport};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

/// The most sessions that a server has with one batch leader.
const SESSIONS: u8 = 32;

/// Consecutive jobs of one connection that wait for a request.
struct Item {
    /// The jobs, each with the keys that it is expected to need.
    plans: Vec<Arc<Plan>>,
    /// When the jobs' command began. Older commands go first in the lock queues.
    priority: Priority,
    /// The first job is sent with the source of its script, and not only its digest. This is set
    /// once the leader has reported that it lacks that script.
    with_source: bool,
    deadline: Instant,
    /// The caller waits for the jobs as long as this token lives. After that, further attempts of
    /// the request leave them out.
    wanted: Weak<()>,
    done: oneshot::Sender<Result<JobsReport, Failure>>,
}

/// The pool of sessions with one batch leader.
struct Sessions {
    permits: Arc<Semaphore>,
    /// The numbers of the sessions without a request, each with whether the outcome of its last
    /// request is unknown.
    free: Mutex<BTreeSet<(u8, bool)>>,
}

/// A session that is taken from its pool. Dropping it puts it back.
struct Session {
    of: Arc<Sessions>,
    number: u8,
    is_in_doubt: bool,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Session {
    fn drop(&mut self) {
        lock(&self.of.free).insert((self.number, self.is_in_doubt));
    }
}

/// What the jobs of one request have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    /// The shard to whose leader the jobs go, and whether they join a batch that takes locks.
    batch_leader: BatchLeader,
    /// Keeps jobs with long deadlines apart, since a request has the earliest one of its jobs.
    time: TimeClass,
}

struct Sender {
    cluster: Cluster,
    /// The pools of sessions, by the shard that addresses their batch leader and stores them.
    sessions: Mutex<BTreeMap<ShardId, Arc<Sessions>>>,
}

/// Sends the jobs of a server to their batch leaders.
pub(super) struct JobForwarder {
    batcher: Arc<Batcher<Sender>>,
    /// The timeout of an ordinary command, which bounds [`TimeClass::Usual`].
    timeout: Duration,
}

impl JobForwarder {
    pub(super) fn new(cluster: Cluster) -> JobForwarder {
        let (sessions, timeout) = (Mutex::default(), cluster.timeout());
        let batcher = Batcher::new(Sender { cluster, sessions });
        JobForwarder { batcher, timeout }
    }

    /// Forwards consecutive jobs, and returns their report. A report without outcomes means that no
    /// job was executed.
    pub(super) async fn send(
        &self,
        batch_leader: BatchLeader,
        plans: Vec<Arc<Plan>>,
        priority: Priority,
        with_source: bool,
        deadline: Instant,
    ) -> Result<JobsReport, Failure> {
        let ((done, report), alive) = (oneshot::channel(), Arc::new(()));
        let wanted = Arc::downgrade(&alive);
        let item = Item {
            plans,
            priority,
            with_source,
            deadline,
            wanted,
            done,
        };
        let time = TimeClass::of(deadline, self.timeout);
        self.batcher.add(Destination { batch_leader, time }, item);
        let stops = |_| Err(Failure::unknown("the server stops"));
        report.await.unwrap_or_else(stops)
    }
}

impl Sender {
    /// Waits for a free session with the batch leader of a shard.
    async fn session(&self, leader_shard: ShardId) -> Option<Session> {
        let new = || {
            Arc::new(Sessions {
                permits: Semaphore::new(SESSIONS.into()).into(),
                free: BTreeSet::from_iter((0..SESSIONS).map(|number| (number, false))).into(),
            })
        };
        let of = lock(&self.sessions)
            .entry(leader_shard)
            .or_insert_with(new)
            .clone();
        let _permit = of.permits.clone().acquire_owned().await.ok()?;
        let (number, is_in_doubt) = lock(&of.free).pop_first()?;
        Some(Session {
            of,
            number,
            is_in_doubt,
            _permit,
        })
    }

    /// Sends one request in a free session, and waits for its report.
    async fn request(
        &self,
        leader_shard: ShardId,
        payload: JobsPayload,
        deadline: Instant,
    ) -> Result<JobsReport, Failure> {
        let late =
            || Failure::unavailable("earlier requests to the leader of its keys took all the time");
        let session = timeout(
            self.cluster.until(deadline).timeout(),
            self.session(leader_shard),
        )
        .await;
        let mut session = session.ok().flatten().ok_or_else(late)?;
        let session_key = SessionKey::Jobs(leader_shard, session.number);
        // A batch commits only if each of its requests has the next number of its session. A
        // request after one whose outcome is unknown could so make the whole batch fail, and
        // `settle` first waits for that outcome. The flag is set first, so that it stays set if
        // this future is dropped.
        if std::mem::replace(&mut session.is_in_doubt, true) {
            self.cluster
                .until(deadline)
                .settle(session_key)
                .await
                .map_err(|_| late())?;
        }
        let report = self
            .cluster
            .until(deadline)
            .send_jobs(session_key, payload)
            .await;
        session.is_in_doubt = matches!(report, Err(Failure::Unknown(..)));
        report
    }
}

impl BatchSender for Sender {
    type Destination = Destination;
    type Item = Item;

    fn overlaps(&self) -> bool {
        self.cluster.has_zone()
    }

    fn fit(&self, _: Destination, items: &VecDeque<Item>) -> usize {
        let mut load = BatchLoad::default();
        items
            .iter()
            .take_while(|item| load.add(&item.plans))
            .count()
    }

    async fn send(&self, destination: Destination, mut items: Vec<Item>) {
        let batch_leader = destination.batch_leader;
        let Some(deadline) = items.iter().map(|item| item.deadline).min() else {
            return;
        };
        let count: usize = items.iter().map(|item| item.plans.len()).sum();
        let (mut encoded, mut ages) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for item in &items {
            // Servers share no clock, so a priority is sent as an age. Each attempt adds the time
            // since this moment.
            let age = (now(), self.cluster.age_of(item.priority));
            ages.extend(item.plans.iter().map(|_| age));
            encoded.extend(item.plans.iter().enumerate().map(|(position, plan)| {
                // A job that `follows` is executed only if the one before it is, which keeps a
                // pipeline in order.
                let (program, follows) = (
                    plan.job.encode(item.with_source && position == 0),
                    position > 0,
                );
                (EncodedJob { program, follows }, item.wanted.clone())
            }));
        }
        // In this marker, "home" means the batch leader.
        world::mark!("jobs: they are sent to their home");
        let plans = items.iter().flat_map(|item| &item.plans);
        let payload = JobsPayload {
            // The report tells each pop what it took, which goes back if its reply is never sent.
            pops: plans.map(|plan| plan.job.pop().cloned()).collect(),
            jobs: encoded,
            ages,
            deadline: Some(deadline),
            locks: batch_leader.locks,
        };
        // One caller is watched at a time: while that one waits, the others make no difference.
        let departures = async {
            for item in &mut items {
                item.done.closed().await;
            }
        };
        let answer = tokio::select! {
            biased;
            // All callers are gone. If the request has a number already, the session uses that up
            // with an empty request.
            () = departures => return,
            answer = self.request(batch_leader.shard, payload, deadline) => answer,
        };
        let (mut report, failure) = match answer {
            Ok(report) => (report, None),
            Err(failure) => (JobsReport::default(), Some(failure)),
        };
        // The report is cut into one for each item. Its *leader hints* say where to send further
        // jobs: `leader_hints` for the keys of each job, and `hot_key_hashes` for other keys of the
        // batch too. All items update one table of hints, so only the first gets the hashes.
        let (mut outcomes, mut leaders) =
            (report.outcomes.into_iter(), report.leader_hints.into_iter());
        for Item {
            plans,
            deadline,
            done,
            ..
        } in items
        {
            let _ = done.send(match &failure {
                // The request had no effect, and had the earliest deadline. So an item that still
                // has enough time for another request tries again.
                Some(Failure::Unavailable(_)) if deadline > now() + LEAST_TIME => {
                    Ok(JobsReport::default())
                }
                Some(failure) => Err(failure.clone()),
                None => Ok(JobsReport {
                    outcomes: outcomes.by_ref().take(plans.len()).collect(),
                    leader_hints: leaders.by_ref().take(plans.len()).collect(),
                    // The pub/sub channels whose messages each caller waits for, so that its next
                    // command does not overtake them.
                    channels: report.channels.clone(),
                    hot_key_hashes: std::mem::take(&mut report.hot_key_hashes),
                }),
            });
        }
    }
}
