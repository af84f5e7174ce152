//! Computes on a copy of any keys, and fetches what that turns out to need.

use super::Cluster;
use super::coordinator::Coordinator;
use super::lock_queue::WaitPolicy;
use super::memory::TxnMemory;
use super::shard_reads::{Prefetch, unexpected};
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_thresholds::Threshold;
use kv_wire::capacity::are_many;
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::workspace::{MissingData, TOO_MUCH, Workspace};
use kv_wire::txn::{Call, Claim, Claims, Fetch, MAX_FETCH, MAX_SHARDS};
use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use world::Boxed;
use world::clock::{Duration, Instant, now, timeout};
use world::random::random_u64;
use world::sync::{apart, aside};

/// Heavy computations of one client, beside one that overdraws the account. Others wait.
pub(super) const HEAVY_AT_ONCE: usize = 2;
/// Threads on which one client computes.
pub(super) const THREADS: usize = 8;
/// Requests that one computation has under way, and the pages that they name. Other keys of a group
/// wait while it reads them.
const FETCHES: (usize, usize) = (64, 4 * MAX_FETCH);
/// Most time for finding keys without locks, and the most keys of a transaction that this adds to.
const SCOUTING: Duration = Duration::from_millis(100);
const SCOUTED: usize = 256;

/// A function of keys. It runs any number of times, and only the last counts.
pub type Computation<T> = Arc<dyn Fn(&mut Workspace<'static>) -> T + Send + Sync>;

/// The result of one, without its type. So the long futures here are compiled only once.
pub(super) type Erased = Box<dyn Any + Send>;

pub(super) fn erased<T: Send + 'static>(job: &Computation<T>) -> Computation<Erased> {
    let job = job.clone();
    Arc::new(move |keys| Box::new(job(keys)))
}

pub(super) fn restored<T: 'static>(result: Erased) -> T {
    *result.downcast().expect("the type of its computation")
}

/// How a transaction runs its computation.
#[derive(Clone, Default)]
pub struct Options {
    /// What it asks of a shard that it has not named.
    pub unnamed: Claim,
    /// Even a light run may take long, so it gets a thread.
    pub blocks: bool,
    /// It may compute for long, whatever its claims are.
    pub is_large: bool,
    /// The transaction belongs to the [copier](kv_wire::read_only) of a Redis.
    pub is_copier: bool,
    /// What it does when others have its keys.
    pub waits: WaitPolicy,
}

/// What has come of a job on one look at its keys.
pub(super) enum Computed {
    /// Its result, the copy with its changes, and its turn if it is heavy.
    Done(
        Erased,
        Box<Workspace<'static>>,
        Option<OwnedSemaphorePermit>,
    ),
    /// It needs these keys too.
    Lacks(BTreeSet<Bytes>),
    /// A key has changed since the look.
    Stale,
}

impl Cluster {
    async fn on_a_thread<T: Send + 'static>(
        &self,
        run: impl FnOnce() -> T + Send + 'static,
        deadline: Instant,
    ) -> Result<T, Failure> {
        let ran = async {
            let thread = self.inner.threads.clone().acquire_owned().await;
            aside(move || {
                let _thread = thread;
                run()
            })
            .await
        };
        let ran = timeout(self.until(deadline).timeout, ran).await.ok();
        // A run that finds its time over gives up, and may be quicker than the timer.
        ran.filter(|_| now() < deadline)
            .ok_or_else(|| Failure::Unavailable("its computation did not end in time".into()))
    }

    /// Runs a job until it has had all its pages. `blocks`: even a light run may take long.
    #[inline(never)]
    pub(super) fn run_job<'a>(
        &'a self,
        clean: &'a mut Workspace<'static>,
        memory: &'a mut TxnMemory,
        job: &'a Computation<Erased>,
        blocks: bool,
        patience: &'a TxnDeadline,
    ) -> Boxed<'a, Result<Computed, Failure>> {
        Box::pin(self.run_and_fetch(clean, memory, job, blocks, patience))
    }

    async fn run_and_fetch(
        &self,
        clean: &mut Workspace<'static>,
        memory: &mut TxnMemory,
        job: &Computation<Erased>,
        blocks: bool,
        patience: &TxnDeadline,
    ) -> Result<Computed, Failure> {
        let (mut fetched, mut heavy) = (0, None);
        // A heavy write of short strings lacks nothing, so it needs no second copy of its keys.
        let runs_once = !blocks && are_many(clean.found().count()) && !clean.has_pages();
        if runs_once {
            (clean.is_heavy, clean.work) = (true, clean.capacity.work());
        }
        loop {
            let is_heavy = clean.is_heavy;
            if is_heavy {
                patience.lengthen().await;
            }
            // Those who have the turns may be waiting for the overdraft.
            if is_heavy && heavy.is_none() && !memory.is_overdrawn() {
                let turn = self.inner.heavy.clone().acquire_owned();
                let turn = timeout(self.until(patience.long_deadline()).timeout, turn).await;
                heavy = Some(turn.ok().and_then(Result::ok).ok_or_else(|| {
                    Failure::Unavailable("other long commands took all the time".into())
                })?);
            }
            clean.is_long = patience.is_long();
            clean.heap = (!runs_once).then(|| memory.heap());
            let mut scratch = match runs_once {
                true => clean.hand_over(),
                false => clean.clone(),
            };
            let job = job.clone();
            let run = move || (job(&mut scratch), scratch);
            let (result, scratch) = match blocks || is_heavy {
                true => self.on_a_thread(run, patience.long_deadline()).await?,
                false => run(),
            };
            patience.progress();
            if let lacking @ 1.. = scratch.lacking_heap {
                drop((result, scratch));
                memory.allocate(lacking, patience).await?;
                continue;
            }
            let (keys, pages) = match scratch.lack() {
                Some(MissingData::Keys(keys)) => (Some(keys), scratch.lacking_pages()),
                Some(MissingData::Pages(pages)) => (None, pages),
                Some(MissingData::Work) if !is_heavy => (None, Vec::new()),
                Some(MissingData::Work) => return Err(Failure::Invalid(TOO_MUCH.into())),
                None => {
                    let needed = memory.needed_for(&scratch, fetched);
                    if !memory.try_keep(needed) {
                        // Light runs are cheap, and too many to keep their results meanwhile.
                        if !is_heavy {
                            drop((result, scratch));
                            memory.keep(needed, patience).await?;
                            continue;
                        }
                        memory.keep(needed, patience).await?;
                    }
                    memory.trim(needed);
                    return Ok(Computed::Done(result, scratch.into(), heavy));
                }
            };
            let expected = fetched + scratch.lacking_bytes();
            if !is_heavy && (scratch.work == 0 || expected > Threshold::HeavyBytes.get()) {
                world::mark!("txn: its computation is heavy");
                (clean.is_heavy, clean.work) = (true, clean.capacity.work());
                continue;
            }
            if keys.as_ref().is_some_and(|keys| are_many(keys.len())) {
                patience.lengthen().await;
            }
            drop((result, scratch));
            let most = clean.capacity.fetched();
            memory.fetch(expected.min(most), patience).await?;
            let longest = pages.iter().map(|(_, fetch)| fetch.numbers.len()).max();
            for pages in pages.chunks(FETCHES.0.min(FETCHES.1 / longest.unwrap_or(1))) {
                world::mark!("txn: a coordinator fetches pages");
                let cluster = self.until(patience.deadline());
                let call = |(shard, fetch): &(ShardId, Fetch)| match clean.has_blocks(&fetch.key) {
                    true => cluster.call(*shard, Call::Blocks(fetch.clone())),
                    false => cluster.call(*shard, Call::Pages(fetch.clone())),
                };
                let calls = Vec::from_iter(pages.iter().map(call));
                for (answer, (_, fetch)) in join_all(calls).await.into_iter().zip(pages) {
                    match answer {
                        Ok(StepReply::Pages(pages)) => fetched += clean.supply(fetch, pages),
                        Ok(StepReply::Over) => return Ok(Computed::Stale),
                        other => return Err(unexpected(&other?)),
                    }
                }
                patience.progress();
                if fetched > most {
                    return Err(Failure::Invalid(TOO_MUCH.into()));
                }
            }
            if let Some(keys) = keys {
                return Ok(Computed::Lacks(keys));
            }
        }
    }

    /// Adds the keys to `claims` that a job would use now, like `others`. It only reads, so each
    /// key that it finds saves a log entry. It takes little time.
    pub(crate) async fn scout<T: Send + 'static>(
        &self,
        claims: &mut Claims,
        others: &Claim,
        job: &Computation<T>,
    ) {
        self.scout_erased(claims, others, &erased(job)).await;
    }

    async fn scout_erased(&self, claims: &mut Claims, others: &Claim, job: &Computation<Erased>) {
        let cluster = self.with_timeout(SCOUTING.min(self.timeout / 4));
        let (patience, room) = (
            TxnDeadline::new(cluster.timeout),
            Threshold::ShortValues.get() as u64,
        );
        let (mut new, mut scratch) = (claims.clone(), self.scratch());
        let search = async {
            let shards = cluster.shards().await.ok()?;
            for _ in 0..Threshold::FewSearches.get() {
                let looks = cluster.look_at_all(&new, room).await.ok()?;
                let (more, mut memory) = cluster
                    .load(None, &new, looks, Prefetch::Blocks, &patience)
                    .await
                    .ok()??;
                scratch.extend(more);
                let Computed::Lacks(keys) = cluster
                    .run_job(&mut scratch, &mut memory, job, true, &patience)
                    .await
                    .ok()?
                else {
                    break;
                };
                let (mut all, mut next) = (claims.clone(), Claims::new());
                for key in keys {
                    for claims in [&mut all, &mut next] {
                        let claim = claims.entry(slot::shard(&key, shards));
                        claim
                            .or_insert_with(|| others.clone())
                            .keys
                            .insert(key.clone(), true);
                    }
                }
                // Keys of several moments may make a script ask for nonsense.
                let keys: usize = all.values().map(|claim| claim.keys.len()).sum();
                (keys <= SCOUTED && all.len() <= MAX_SHARDS).then_some(())?;
                world::mark!("txn: it finds further keys before it takes locks");
                (*claims, new) = (all, next);
            }
            Some(())
        };
        let _ = timeout(cluster.timeout, search).await;
    }

    /// Runs a job under the locks of all keys that it uses, and commits its changes. It begins with
    /// `claims`.
    pub async fn transact<T: Send + 'static>(
        &self,
        claims: Claims,
        job: Computation<T>,
        options: Options,
    ) -> Result<T, Failure> {
        let patience = TxnDeadline::new(self.timeout);
        if options.is_large {
            patience.lengthen().await;
        }
        let computing = self.coordination(claims, erased(&job), options, patience.clone());
        let result = apart(computing, move || patience.is_long()).await;
        result.map(restored)
    }

    #[inline(never)]
    fn coordination(
        &self,
        claims: Claims,
        job: Computation<Erased>,
        options: Options,
        patience: Arc<TxnDeadline>,
    ) -> Boxed<'static, Result<Erased, Failure>> {
        let cluster = self.clone();
        Box::pin(async move { cluster.coordinate(claims, job, options, patience).await })
    }

    async fn coordinate(
        &self,
        claims: Claims,
        job: Computation<Erased>,
        Options {
            unnamed,
            blocks,
            waits,
            is_copier,
            ..
        }: Options,
        patience: Arc<TxnDeadline>,
    ) -> Result<Erased, Failure> {
        let secret = match is_copier {
            true => kv_wire::read_only::copier_secret(random_u64()),
            false => random_u64(),
        };
        let mut coordinator = Coordinator::new(self, claims, patience.clone(), waits, secret);
        let mut searches = 0;
        let attempts = async {
            let shards = self.shards().await?;
            let (mut widened, mut earlier) = (None, self.scratch());
            loop {
                let (mut clean, mut memory) = match widened.take() {
                    // A job that finds new keys at each new time of day would never end.
                    Some((mut clean, memory)) if searches > 1 => {
                        Workspace::keep_time_of(&mut clean, &earlier);
                        (clean, memory)
                    }
                    Some(loaded) => loaded,
                    None => coordinator.acquire().await?,
                };
                clean.inherit(earlier);
                if searches >= Threshold::FewSearches.get() {
                    clean.guess_keys();
                }
                match coordinator
                    .alive(self.run_job(&mut clean, &mut memory, &job, blocks, &patience))
                    .await
                {
                    Ok(Computed::Done(result, scratch, heavy)) => {
                        // Its pages would stay in memory while the changes are staged.
                        if patience.is_long() {
                            coordinator.keep_alive();
                            clean.forget_keys();
                        }
                        if coordinator.commit(*scratch, heavy).await? {
                            return Ok(result);
                        }
                    }
                    Ok(Computed::Lacks(keys)) => {
                        drop(memory);
                        searches += 1;
                        let keys = keys.into_iter().map(|key| (slot::shard(&key, shards), key));
                        widened = coordinator.widen(keys.collect(), &unnamed).await;
                    }
                    stale => {
                        let error = stale.err();
                        coordinator.abandon().await;
                        error.map_or(Ok(()), Err)?;
                    }
                }
                earlier = clean;
            }
        };
        attempts.await.map_err(|error| match error {
            Failure::Unavailable(_) if searches > 4 * Threshold::FewSearches.get() => {
                let why = format!("its time was over after {searches} runs, and each found further keys: declare them");
                Failure::Unavailable(why)
            }
            error => error,
        })
    }
}
