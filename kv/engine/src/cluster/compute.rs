//! Runs a computation, such as a script or the commands of a `MULTI`, as a transaction over any
//! keys.
//!
//! [`Cluster::transact`] is the entry. It has a [`Coordinator`] lock the declared keys and load
//! them into a [`Workspace`], executes the computation on that, and commits the changes.
//!
//! A workspace begins with only short strings and the *heads* of collections, the roots of their
//! trees. The other nodes, and the blocks of long strings, are *pages*. An execution that needs a
//! missing page, an undeclared key or more memory is discarded. What was missing is fetched, and
//! the computation is executed again from the start. Reads without locks use the same loop, through
//! [`Cluster::run_job`].
//!
//! A computation begins as a *light* one, with small limits on its work and on the bytes that it
//! fetches. If it outgrows them, it starts over as a *heavy* one, of which only a few run at a
//! time. A `job` in this file is any [`Computation`].

use super::Cluster;
use super::coordinator::Coordinator;
use super::lock_queue::WaitPolicy;
use super::memory::TxnMemory;
use super::shard_reads::unexpected;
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
use kv_wire::txn::{Call, Claim, Claims, Fetch, MAX_FETCH};
use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use world::Boxed;
use world::clock::{Instant, now, timeout};
use world::random::random_u64;
use world::sync::{apart, aside};

/// How many heavy computations a process runs at a time, apart from one that overdraws its memory
/// account. The others wait.
pub(super) const HEAVY_AT_ONCE: usize = 2;
/// The most threads on which a process runs computations.
pub(super) const THREADS: usize = 8;
/// The most requests for pages that one computation has under way.
const FETCH_REQUESTS: usize = 64;
/// The most pages that those requests name together. A group's other keys wait while it reads them.
const FETCH_PAGES: usize = 4 * MAX_FETCH;

/// A function that executes commands on a workspace. It may be executed any number of times, and
/// only the last execution counts.
pub type Computation<T> = Arc<dyn Fn(&mut Workspace<'static>) -> T + Send + Sync>;

/// The result of a [`Computation`] with its type erased, so that the long futures in this file are
/// compiled only once.
pub(super) type ErasedResult = Box<dyn Any + Send>;

/// Wraps a computation so that it returns an [`ErasedResult`].
pub(super) fn erased<T: Send + 'static>(job: &Computation<T>) -> Computation<ErasedResult> {
    let job = job.clone();
    Arc::new(move |keys| Box::new(job(keys)))
}

/// Recovers the typed result of a computation that [`erased`] has wrapped.
pub(super) fn restored<T: 'static>(result: ErasedResult) -> T {
    *result.downcast().expect("the type of its computation")
}

/// How a transaction runs its computation.
#[derive(Clone, Default)]
pub struct Options {
    /// The template for the claim of a shard that the computation turns out to need, but has not
    /// declared.
    pub unnamed: Claim,
    /// Even a light execution may take long, as a script's may, so each runs on another thread.
    pub blocks: bool,
    /// The transaction counts as large from the start, whatever its claims are, so it may compute
    /// for long.
    pub is_large: bool,
    /// The transaction belongs to the [copier](kv_wire::read_only) that follows a Redis.
    pub is_copier: bool,
    /// What the transaction does when others have locked its keys.
    pub wait_policy: WaitPolicy,
    /// The workspace of an execution without locks. Its pages are reused for unchanged keys.
    pub scouted: Option<Box<Workspace<'static>>>,
}

/// The result of executing a computation on one read of its keys.
pub(super) enum ExecutionResult {
    /// The computation has finished. The members are its result, the workspace with its changes,
    /// and its permit if it is heavy.
    Done(
        ErasedResult,
        Box<Workspace<'static>>,
        Option<OwnedSemaphorePermit>,
    ),
    /// The computation also needs these keys, which are not in the workspace.
    MissingKeys(BTreeSet<Bytes>),
    /// A key has changed since it was read, so its pages cannot be fetched.
    Stale,
}

impl Cluster {
    /// Runs a function on another thread, once one is free. At the deadline this fails, but the
    /// function runs on, and keeps its thread's permit until it ends.
    async fn on_a_thread<T: Send + 'static>(
        &self,
        run: impl FnOnce() -> T + Send + 'static,
        deadline: Instant,
    ) -> Result<T, Failure> {
        let ran = async {
            let thread = self.inner.thread_permits.clone().acquire_owned().await;
            aside(move || {
                let _thread = thread;
                run()
            })
            .await
        };
        let ran = timeout(self.until(deadline).timeout, ran).await.ok();
        // An execution that finds its time over gives up, and may return before the timer fires.
        ran.filter(|_| now() < deadline)
            .ok_or_else(|| Failure::Unavailable("its computation did not end in time".into()))
    }

    /// Executes a computation on copies of the `clean` workspace, and adds the pages that it misses
    /// to that workspace, until an execution is complete or needs further keys. With `blocks`, even
    /// a light execution runs on another thread.
    #[inline(never)]
    pub(super) fn run_job<'a>(
        &'a self,
        clean: &'a mut Workspace<'static>,
        memory: &'a mut TxnMemory,
        job: &'a Computation<ErasedResult>,
        blocks: bool,
        txn_deadline: &'a TxnDeadline,
    ) -> Boxed<'a, Result<ExecutionResult, Failure>> {
        Box::pin(self.run_and_fetch(clean, memory, job, blocks, txn_deadline))
    }

    async fn run_and_fetch(
        &self,
        clean: &mut Workspace<'static>,
        memory: &mut TxnMemory,
        job: &Computation<ErasedResult>,
        blocks: bool,
        txn_deadline: &TxnDeadline,
    ) -> Result<ExecutionResult, Failure> {
        let (mut fetched, mut heavy_permit) = (0, None);
        let mut missed_calls = Vec::new();
        // A large write of short strings cannot miss any page, so one execution is enough. It takes
        // the keys out of the clean workspace, which saves a second copy of them.
        let runs_once = !blocks && are_many(clean.key_states().count()) && !clean.has_pages();
        if runs_once {
            (clean.is_heavy, clean.work) = (true, clean.capacity.work());
        }
        loop {
            let is_heavy = clean.is_heavy;
            if is_heavy {
                // From now on the transaction counts as large: progress extends its deadline.
                txn_deadline.lengthen().await;
            }
            // The transaction that has overdrawn the account needs no permit, because the holders
            // of the permits may be waiting for that overdraft.
            if is_heavy && heavy_permit.is_none() && !memory.is_overdrawn() {
                let permit = self.inner.heavy_permits.clone().acquire_owned();
                let permit =
                    timeout(self.until(txn_deadline.long_deadline()).timeout, permit).await;
                heavy_permit = Some(permit.ok().and_then(Result::ok).ok_or_else(|| {
                    Failure::Unavailable("other long commands took all the time".into())
                })?);
            }
            clean.is_long = txn_deadline.is_long();
            clean.heap = (!runs_once).then(|| memory.heap());
            let repeated = clean.repeat_calls(&std::mem::take(&mut missed_calls));
            let (result, mut workspace) = match repeated {
                // This workspace misses pages, so the empty result is never returned.
                Some(workspace) => (Box::new(()) as ErasedResult, workspace),
                None => {
                    let mut workspace = match runs_once {
                        true => clean.clone_moving_keys(),
                        false => clean.clone(),
                    };
                    let job = job.clone();
                    let run = move || (job(&mut workspace), workspace);
                    match blocks || is_heavy {
                        true => self.on_a_thread(run, txn_deadline.long_deadline()).await?,
                        false => run(),
                    }
                }
            };
            txn_deadline.progress();
            // A command needed more memory than it was allowed, so this execution is void.
            if let missing_heap @ 1.. = workspace.missing_heap {
                drop((result, workspace));
                memory.allocate(missing_heap, txn_deadline).await?;
                continue;
            }
            let (keys, pages) = match workspace.missing_data() {
                Some(MissingData::Keys(keys)) => (Some(keys), workspace.missing_page_requests()),
                Some(MissingData::Pages(pages)) => (None, pages),
                Some(MissingData::Work) if !is_heavy => (None, Vec::new()),
                Some(MissingData::Work) => return Err(Failure::Invalid(TOO_MUCH.into())),
                None => {
                    let needed = memory.needed_for(&workspace, fetched);
                    if !memory.try_keep(needed) {
                        // Light executions are cheap to repeat, and too many for all of them to
                        // keep their results while they wait for memory.
                        if !is_heavy {
                            drop((result, workspace));
                            memory.keep(needed, txn_deadline).await?;
                            continue;
                        }
                        memory.keep(needed, txn_deadline).await?;
                    }
                    memory.trim(needed);
                    return Ok(ExecutionResult::Done(
                        result,
                        workspace.into(),
                        heavy_permit,
                    ));
                }
            };
            // The execution has missed something. If it has outgrown the limits of a light one, it
            // first starts over as a heavy one, which needs a permit.
            let expected = fetched + workspace.missing_bytes();
            if !is_heavy && (workspace.work == 0 || expected > Threshold::HeavyBytes.get()) {
                if self.has_light_limits {
                    return Err(Failure::TooHeavy);
                }
                world::mark!("txn: its computation is heavy");
                (clean.is_heavy, clean.work) = (true, clean.capacity.work());
                continue;
            }
            if keys.as_ref().is_some_and(|keys| are_many(keys.len())) {
                txn_deadline.lengthen().await;
            }
            missed_calls = workspace.take_missed_calls();
            drop((result, workspace));
            let max_fetched = clean.capacity.fetched();
            memory
                .fetch(expected.min(max_fetched), txn_deadline)
                .await?;
            let longest = pages.iter().map(|(_, fetch)| fetch.numbers.len()).max();
            for pages in pages.chunks(FETCH_REQUESTS.min(FETCH_PAGES / longest.unwrap_or(1))) {
                world::mark!("txn: a coordinator fetches pages");
                let cluster = self.until(txn_deadline.deadline());
                let call = |(shard, fetch): &(ShardId, Fetch)| match clean.has_blocks(&fetch.key) {
                    true => cluster.call(*shard, Call::Blocks(fetch.clone())),
                    false => cluster.call(*shard, Call::Pages(fetch.clone())),
                };
                let calls = Vec::from_iter(pages.iter().map(call));
                for (answer, (_, fetch)) in join_all(calls).await.into_iter().zip(pages) {
                    match answer {
                        Ok(StepReply::Pages(pages)) => fetched += clean.supply(fetch, pages),
                        Ok(StepReply::Over) => return Ok(ExecutionResult::Stale),
                        other => return Err(unexpected(&other?)),
                    }
                }
                txn_deadline.progress();
                if fetched > max_fetched {
                    return Err(Failure::Invalid(TOO_MUCH.into()));
                }
            }
            if let Some(keys) = keys {
                return Ok(ExecutionResult::MissingKeys(keys));
            }
        }
    }

    /// Executes a computation under the locks of all keys that it uses, and commits its changes. It
    /// begins with the keys in `claims`, and locks further ones as the computation needs them.
    pub async fn transact<T: Send + 'static>(
        &self,
        claims: Claims,
        job: Computation<T>,
        options: Options,
    ) -> Result<T, Failure> {
        let txn_deadline = TxnDeadline::new(self.timeout);
        if options.is_large {
            txn_deadline.lengthen().await;
        }
        let computing = self.coordination(claims, erased(&job), options, txn_deadline.clone());
        // Once it is large, the transaction is polled on other threads, so other tasks go on.
        let result = apart(computing, move || txn_deadline.is_long()).await;
        result.map(restored)
    }

    /// Boxes the future of [`Cluster::coordinate`], outside of the generic [`Cluster::transact`].
    #[inline(never)]
    fn coordination(
        &self,
        claims: Claims,
        job: Computation<ErasedResult>,
        options: Options,
        txn_deadline: Arc<TxnDeadline>,
    ) -> Boxed<'static, Result<ErasedResult, Failure>> {
        let cluster = self.clone();
        Box::pin(async move { cluster.coordinate(claims, job, options, txn_deadline).await })
    }

    /// The main loop of a transaction: locks, executes and commits, until a commit succeeds or the
    /// transaction fails.
    async fn coordinate(
        &self,
        claims: Claims,
        job: Computation<ErasedResult>,
        Options {
            unnamed,
            blocks,
            wait_policy,
            is_copier,
            scouted,
            ..
        }: Options,
        txn_deadline: Arc<TxnDeadline>,
    ) -> Result<ErasedResult, Failure> {
        let secret = match is_copier {
            true => kv_wire::read_only::copier_secret(random_u64()),
            false => random_u64(),
        };
        let mut coordinator =
            Coordinator::new(self, claims, txn_deadline.clone(), wait_policy, secret);
        // Counts the executions that have found further keys.
        let mut searches = 0;
        let attempts = async {
            let shards = self.shards().await?;
            let mut earlier = scouted.map_or_else(|| self.empty_workspace(), |scouted| *scouted);
            let mut widened = None;
            loop {
                let (mut clean, mut memory) = match widened.take() {
                    // A script may derive key names from the wall-clock time. If the time changed
                    // with each execution, it would find new keys for ever.
                    Some((mut clean, memory)) if searches > 1 => {
                        Workspace::keep_time_of(&mut clean, &earlier);
                        (clean, memory)
                    }
                    Some(loaded) => loaded,
                    None => coordinator.acquire().await?,
                };
                // Pages of keys that have not changed need not be fetched again.
                clean.inherit(earlier);
                // A script that fails at each missing key would find only one per execution. So
                // missing keys now get made-up states, with which it goes on to find more.
                if searches >= Threshold::FewSearches.get() {
                    clean.guess_keys();
                }
                match coordinator
                    .while_renewing(self.run_job(
                        &mut clean,
                        &mut memory,
                        &job,
                        blocks,
                        &txn_deadline,
                    ))
                    .await
                {
                    Ok(ExecutionResult::Done(result, workspace, heavy_permit)) => {
                        // Free the clean workspace, whose pages would otherwise stay in memory
                        // while the changes are staged.
                        if txn_deadline.is_long() {
                            coordinator.start_heartbeat();
                            clean.forget_keys();
                        }
                        if coordinator.commit(*workspace, heavy_permit).await? {
                            return Ok(result);
                        }
                    }
                    Ok(ExecutionResult::MissingKeys(keys)) => {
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
