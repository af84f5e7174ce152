//! Runs scripts, and writes that need locks, in the batches that [`forming`] makes.

mod forming;
mod learned;
mod transact;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::job::Job;
use crate::shared::{Entries, PATIENT, Queries};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use forming::{Batch, Class, Forming, Waiting};
use kv_wire::api::Outcome;
use kv_wire::capacity::UNADMITTED_KEYS;
use kv_wire::slot;
use kv_wire::txn::Claim;
use learned::{Habit, Learned};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use transact::{Members, Transactor};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::{apart, lock, spawn};

/// After this long the next batch with a key begins beside the last, which may wait for a group
/// that the next does not need. The groups' locks keep them apart.
const BUSY: Duration = Duration::from_millis(250);
/// One for the same groups waits for up to this long, and a third of the time of the last. Beside
/// it, it would only lengthen the groups' lines, and make the batches behind it late too.
const CROWDED: Duration = Duration::from_millis(1500);
/// For this long after a read or a pop has tried in vain without locks, others of the keys of
/// batches do not try that. Without an end, they alone would keep each other at the locks.
const CONTENDED: Duration = Duration::from_millis(500);
/// A job that names more keys is given no learned ones: it may be at a limit.
const FEW_KEYS: usize = 1024;

struct Submitted {
    job: Arc<dyn Job>,
    /// Those of its keys that it does not name.
    learned: Vec<Bytes>,
    /// It tends to need other keys in each run.
    roams: bool,
    /// One of its shards, if it has any.
    shard: Option<ShardId>,
    shards: u32,
    deadline: Instant,
    done: oneshot::Sender<Result<Vec<Outcome>, Failure>>,
}

/// Each connection has at most one job here.
pub(crate) struct Batches {
    transactor: Transactor,
    tickets: AtomicU64,
    forming: Mutex<Forming<Submitted>>,
    learned: Mutex<Learned>,
    /// When that has last happened; see [`CONTENDED`].
    contended: Mutex<Option<Instant>>,
}

impl Batches {
    pub(crate) fn new(cluster: Cluster, entries: Entries, queries: Queries) -> Arc<Batches> {
        Arc::new(Batches {
            transactor: Transactor {
                cluster,
                entries,
                queries,
            },
            tickets: AtomicU64::default(),
            forming: Mutex::default(),
            learned: Mutex::default(),
            contended: Mutex::default(),
        })
    }

    /// Notes that a read has found its keys changing too often, or a pop its first key empty.
    pub(crate) fn note_contention(&self) {
        *lock(&self.contended) = Some(now());
    }

    /// Whether a read or a pop of these keys had better join a batch at once.
    pub(crate) fn is_contended(&self, keys: &[&Bytes]) -> bool {
        let is_recent = lock(&self.contended).is_some_and(|at| at.elapsed() < CONTENDED);
        is_recent && lock(&self.forming).has_any(keys.iter().copied())
    }

    /// Runs a job within `time`, in a cluster that has `shards`.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        job: Arc<dyn Job>,
        shards: u32,
        time: Duration,
    ) -> Result<Vec<Outcome>, Failure> {
        if job.is_large() {
            return self.run_apart(job, shards, time).await;
        }
        let (ticket, (done, mut ran)) = (self.tickets.fetch_add(1, Relaxed), oneshot::channel());
        let waiting = self.prepare(job, shards, time, done);
        let stops = |_| Err(Failure::unknown("the server stops"));
        // It waits for its turn in the client. Forming batches would go through all its keys anew.
        if waiting.keys.len() > UNADMITTED_KEYS {
            let batches = self.clone();
            spawn(Box::pin(async move {
                drop(batches.run(vec![(ticket, waiting)]).await)
            }));
            return ran.await.unwrap_or_else(stops);
        }
        let begun = lock(&self.forming).arrive(ticket, waiting);
        match begun {
            Some(batch) => drop(spawn(self.clone().work_off(batch))),
            None => match timeout(time, &mut ran).await {
                Ok(ran) => return ran.unwrap_or_else(stops),
                Err(_) if lock(&self.forming).leave(ticket).is_none() => {}
                Err(_) => {
                    self.begin(Vec::new(), &[], true);
                    return Err(late());
                }
            },
        }
        ran.await.unwrap_or_else(stops)
    }

    /// Runs a large job. It shares nothing, and what is done for each of its keys delays nobody.
    async fn run_apart(
        self: &Arc<Self>,
        job: Arc<dyn Job>,
        shards: u32,
        time: Duration,
    ) -> Result<Vec<Outcome>, Failure> {
        world::mark!("staged: a large job goes alone");
        let members = Members {
            jobs: vec![job],
            learned: Vec::new(),
            scouts: false,
            only_group_of: None,
            shards,
            deadline: now() + time,
        };
        let batches = self.clone();
        let run = async move {
            let mut done = batches.transactor.carry_out(members).await?;
            Ok(done.pop().unwrap_or_default().0)
        };
        apart(Box::pin(run), || true).await
    }

    fn prepare(
        &self,
        job: Arc<dyn Job>,
        shards: u32,
        time: Duration,
        done: oneshot::Sender<Result<Vec<Outcome>, Failure>>,
    ) -> Waiting<Submitted> {
        let claims = job.claims(shards, &Claim::default());
        let mut places: Vec<ShardId> = claims.keys().copied().collect();
        let mut keys: Vec<Bytes> = claims
            .into_values()
            .flat_map(|claim| claim.keys.into_keys())
            .collect();
        let (mut learned, mut roams) = (Vec::new(), false);
        if let Some(habit) = job.habit().filter(|_| keys.len() <= FEW_KEYS)
            && let Some(Habit { last, steady }) = lock(&self.learned).of(habit)
        {
            learned.extend(steady.iter().filter(|key| !keys.contains(key)).cloned());
            places.extend(learned.iter().map(|key| slot::shard(key, shards)));
            keys.extend_from_slice(&learned);
            roams = last.len() > steady.len();
        }
        let group = |shard: &ShardId| self.transactor.cluster.group_of(*shard);
        let groups = BTreeSet::from_iter(places.iter().map(group));
        Waiting {
            keys,
            bytes: job.bytes(),
            class: Some(Class {
                groups: groups.into_iter().collect(),
                is_patient: time > PATIENT,
            }),
            job: Submitted {
                job,
                learned,
                roams,
                shard: places.first().copied(),
                shards,
                deadline: now() + time,
                done,
            },
        }
    }

    /// Lets jobs wait again, frees keys, and begins the batches that this allows.
    fn begin(self: &Arc<Self>, again: Batch<Submitted>, freed: &[Bytes], mut is_due: bool) {
        let mut forming = lock(&self.forming);
        is_due |= !again.is_empty();
        again
            .into_iter()
            .for_each(|(ticket, job)| forming.wait(ticket, job));
        if forming.free(freed) || is_due {
            for batch in forming.form() {
                spawn(self.clone().work_off(batch));
            }
        }
    }

    fn work_off(self: Arc<Self>, batch: Batch<Submitted>) -> world::Boxed<'static, ()> {
        Box::pin(async move {
            let keys = batch.iter().flat_map(|(_, one)| one.keys.iter().cloned());
            let keys: Vec<Bytes> = keys.collect();
            let (began, class) = (now(), batch.first().and_then(|(_, one)| one.class.clone()));
            let deadline = batch.iter().map(|(_, one)| one.job.deadline).min();
            let time = deadline.unwrap_or(began).saturating_duration_since(began);
            let mut running = pin!(self.run(batch));
            loop {
                if let Ok(again) = timeout(BUSY, &mut running).await {
                    return self.begin(again, &keys, false);
                } else if began.elapsed() >= CROWDED.min(time / 3)
                    || lock(&self.forming).holds_up_others(&keys, &class)
                {
                    break;
                }
            }
            world::mark!("batch: the next begins beside one that takes long");
            self.begin(Vec::new(), &keys, false);
            self.begin(running.await, &[], false);
        })
    }

    /// Tells the first jobs of a batch what has come of them. Returns the others.
    async fn run(&self, mut batch: Batch<Submitted>) -> Batch<Submitted> {
        let is_over = |(_, one): &mut (u64, Waiting<Submitted>)| {
            one.job.deadline <= now() || one.job.done.is_closed()
        };
        for (_, one) in batch.extract_if(.., is_over) {
            let _ = one.job.done.send(Err(late()));
        }
        let all = || batch.iter().map(|(_, one)| &one.job);
        let (Some((_, first)), Some(deadline)) =
            (batch.first(), all().map(|one| one.deadline).min())
        else {
            return batch;
        };
        if batch.len() > 1 {
            world::mark!("script: several share a transaction");
        }
        let is_in_one_group = first
            .class
            .as_ref()
            .is_some_and(|class| class.groups.len() == 1);
        let members = Members {
            jobs: all().map(|one| one.job.clone()).collect(),
            learned: all().flat_map(|one| one.learned.iter().cloned()).collect(),
            // A crowd shares the entries of further keys, and would change them meanwhile.
            scouts: first.job.roams && batch.len() == 1,
            only_group_of: first.job.shard.filter(|_| is_in_one_group),
            shards: first.job.shards,
            deadline,
        };
        match self.transactor.carry_out(members).await {
            Ok(done) => {
                for ((_, one), (outcomes, used)) in batch.drain(..done.len()).zip(done) {
                    self.learn(&one, used);
                    let _ = one.job.done.send(Ok(outcomes));
                }
            }
            Err(error) => {
                let is_final = batch.len() == 1 || matches!(error, Failure::Unknown(..));
                let is_told =
                    |(_, one): &mut (_, Waiting<Submitted>)| is_final || one.job.deadline <= now();
                for (_, one) in batch.extract_if(.., is_told) {
                    (one.job.job.habit()).inspect(|habit| lock(&self.learned).forget(*habit));
                    let _ = one.job.done.send(Err(error.clone()));
                }
                // A lack of time was nobody's fault.
                if !matches!(error, Failure::Unavailable(_)) {
                    batch.iter_mut().for_each(|(_, one)| one.class = None);
                }
            }
        }
        batch
    }

    /// `used` is empty if the job has run at a leader, where an unnamed key costs nothing.
    fn learn(&self, one: &Waiting<Submitted>, used: Vec<Bytes>) {
        if let Some(habit) = one.job.job.habit().filter(|_| !used.is_empty()) {
            let named = &one.keys[..one.keys.len() - one.job.learned.len()];
            let named = BTreeSet::from_iter(named);
            let unnamed = used.iter().filter(|key| !named.contains(key));
            lock(&self.learned).learn(habit, unnamed);
        }
    }
}

fn late() -> Failure {
    Failure::unavailable("other transactions on its keys took all the time")
}
