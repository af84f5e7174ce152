//! Sends jobs to their home. Those of all connections share a request.
//!
//! A request has a number in a session that has no other under way. It is repeated under that
//! number until its receipt comes, and only then may a job that was not carried out get another.

use super::plan::{BatchLoad, Plan};
use crate::batcher::{BatchSender, Batcher};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::priority::Priority;
use crate::shared::TimeClass;
use crate::timeouts::LEAST_TIME;
use crate::write_session::JobsPayload;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_wire::step::SessionKey;
use kv_wire::txn_batch::{BatchLeader, EncodedJob, JobsReport};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

/// The most sessions that a server has in one home.
const SESSIONS: u8 = 32;

struct Item {
    plans: Vec<Arc<Plan>>,
    priority: Priority,
    with_source: bool,
    deadline: Instant,
    wanted: Weak<()>,
    done: oneshot::Sender<Result<JobsReport, Failure>>,
}

/// The sessions of one home.
struct Sessions {
    permits: Arc<Semaphore>,
    /// Those without a request, each with whether the outcome of its last one is unknown.
    free: Mutex<BTreeSet<(u8, bool)>>,
}

/// One of them, until this is dropped.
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

struct Sender {
    cluster: Cluster,
    homes: Mutex<BTreeMap<ShardId, Arc<Sessions>>>,
}

pub(super) struct JobForwarder {
    gatherer: Arc<Batcher<Sender>>,
    /// The timeout of an ordinary command, which bounds [`TimeClass::Usual`].
    timeout: Duration,
}

impl JobForwarder {
    pub(super) fn new(cluster: Cluster) -> JobForwarder {
        let (homes, timeout) = (Mutex::default(), cluster.timeout());
        let gatherer = Batcher::new(Sender { cluster, homes });
        JobForwarder { gatherer, timeout }
    }

    /// The report on consecutive jobs. It may have no fates: then none was carried out.
    pub(super) async fn send(
        &self,
        home: BatchLeader,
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
        let class = TimeClass::of(deadline, self.timeout);
        self.gatherer.add((home, class), item);
        let stops = |_| Err(Failure::unknown("the server stops"));
        report.await.unwrap_or_else(stops)
    }
}

impl Sender {
    async fn session(&self, home: ShardId) -> Option<Session> {
        let new = || {
            Arc::new(Sessions {
                permits: Semaphore::new(SESSIONS.into()).into(),
                free: BTreeSet::from_iter((0..SESSIONS).map(|number| (number, false))).into(),
            })
        };
        let of = lock(&self.homes).entry(home).or_insert_with(new).clone();
        let _permit = of.permits.clone().acquire_owned().await.ok()?;
        let (number, is_in_doubt) = lock(&of.free).pop_first()?;
        Some(Session {
            of,
            number,
            is_in_doubt,
            _permit,
        })
    }

    async fn request(
        &self,
        home: ShardId,
        parcels: JobsPayload,
        deadline: Instant,
    ) -> Result<JobsReport, Failure> {
        let late =
            || Failure::unavailable("earlier requests to the leader of its keys took all the time");
        let session = timeout(self.cluster.until(deadline).timeout(), self.session(home)).await;
        let mut session = session.ok().flatten().ok_or_else(late)?;
        let lane = SessionKey::Jobs(home, session.number);
        // A number behind one that is open would make the home's whole round fail.
        if std::mem::replace(&mut session.is_in_doubt, true) {
            self.cluster
                .until(deadline)
                .settle(lane)
                .await
                .map_err(|_| late())?;
        }
        let report = self.cluster.until(deadline).send_jobs(lane, parcels).await;
        session.is_in_doubt = matches!(report, Err(Failure::Unknown(..)));
        report
    }
}

impl BatchSender for Sender {
    type Destination = (BatchLeader, TimeClass);
    type Item = Item;

    fn fit(&self, _: (BatchLeader, TimeClass), items: &VecDeque<Item>) -> usize {
        let mut load = BatchLoad::default();
        items
            .iter()
            .take_while(|item| load.add(&item.plans))
            .count()
    }

    async fn send(&self, (home, _): (BatchLeader, TimeClass), mut items: Vec<Item>) {
        let Some(deadline) = items.iter().map(|item| item.deadline).min() else {
            return;
        };
        let (mut all, mut ages) = (Vec::new(), Vec::new());
        for item in &items {
            let age = (now(), self.cluster.age_of(item.priority));
            ages.extend(item.plans.iter().map(|_| age));
            all.extend(item.plans.iter().enumerate().map(|(place, plan)| {
                let (program, follows) = (plan.job.ship(item.with_source && place == 0), place > 0);
                (EncodedJob { program, follows }, item.wanted.clone())
            }));
        }
        world::mark!("jobs: they are sent to their home");
        let plans = items.iter().flat_map(|item| &item.plans);
        let parcels = JobsPayload {
            pops: plans.map(|plan| plan.job.pop().cloned()).collect(),
            all,
            ages,
            deadline: Some(deadline),
            locks: home.locks,
        };
        let answer = tokio::select! {
            biased;
            // An empty request takes its number.
            _ = join_all(items.iter_mut().map(|item| item.done.closed())) => return,
            answer = self.request(home.shard, parcels, deadline) => answer,
        };
        let (mut report, failure) = match answer {
            Ok(report) => (report, None),
            Err(failure) => (JobsReport::default(), Some(failure)),
        };
        let (mut fates, mut homes) = (report.fates.into_iter(), report.homes.into_iter());
        for Item {
            plans,
            deadline,
            done,
            ..
        } in items
        {
            let _ = done.send(match &failure {
                Some(Failure::Unavailable(_)) if deadline > now() + LEAST_TIME => {
                    Ok(JobsReport::default())
                }
                Some(failure) => Err(failure.clone()),
                None => Ok(JobsReport {
                    fates: fates.by_ref().take(plans.len()).collect(),
                    homes: homes.by_ref().take(plans.len()).collect(),
                    channels: report.channels.clone(),
                    hot: std::mem::take(&mut report.hot),
                }),
            });
        }
    }
}
