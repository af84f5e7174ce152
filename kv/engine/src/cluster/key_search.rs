//! Executes a computation without locks, and finds the keys that it needs.
//!
//! Each *round* reads all keys that are known so far, and executes the computation on them. If that
//! misses further keys, the next round has them too. There are two uses:
//!
//! - [`Cluster::run_unlocked`] completes a computation that changes nothing. Its result counts if a
//!   second read finds all its keys unchanged, and costs no log entry.
//! - [`Cluster::scout`] only finds the keys and pages for a transaction that will take locks.

use super::Cluster;
use super::compute::{Computation, ErasedResult, ExecutionResult, erased, restored};
use super::shard_reads::{Prefetch, ShardReads};
use super::txn_deadline::TxnDeadline;
use super::unlocked::versions;
use crate::failure::Failure;
use crate::route::RetryReason;
use kv_redis::collection::Lifetimes;
use kv_thresholds::Threshold;
use kv_wire::capacity::are_many;
use kv_wire::slot;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claim, Claims, MAX_SHARDS};
use tokio::sync::OwnedSemaphorePermit;
use world::Boxed;
use world::clock::{Duration, Instant, timeout};
use world::sync::apart;

/// How long [`Cluster::run_unlocked`] waits for one read. Keys that stay locked for longer, and
/// silent groups, are left to the transaction batches, which let other jobs pass.
const READ_WAIT: Duration = Duration::from_millis(500);
/// How long [`Cluster::scout`] waits for one read.
const SCOUT_WAIT: Duration = Duration::from_millis(200);
/// How often [`Cluster::run_unlocked`] may find a key changed. Locks then keep it from starving.
const UNLOCKED_TRIES: usize = 2;
/// The shards of a round share this many times the bytes of values that a single one may return.
const ROOM_OF_ALL: usize = 16;
/// Keys that were found without locks are claimed only while a transaction has at most this many.
/// Such keys were read at different moments, so a script may derive wrong names from them.
pub(crate) const MAX_SCOUTED_KEYS: usize = 256;

/// The state of the rounds of one computation.
struct KeySearch<'a> {
    cluster: &'a Cluster,
    txn_deadline: &'a TxnDeadline,
    job: &'a Computation<ErasedResult>,
    /// See [`Options::blocks`](super::Options::blocks).
    blocks: bool,
    /// The time limit of one read, unless the computation is large.
    wait: Duration,
    claims: Claims,
    /// The template for the claim of a further shard.
    unnamed: &'a Claim,
    /// The keys of the last round, with the pages that were fetched for them.
    clean: Workspace<'static>,
    /// How many keys the computation is expected to need in all, or 0 if that is not known.
    expected_keys: usize,
    /// How many rounds have found further keys.
    searches: usize,
    /// The share of the keys that large transactions may have together.
    key_permits: Option<OwnedSemaphorePermit>,
}

/// How a round has ended.
enum Round {
    /// The computation is complete, but not validated.
    Done(ErasedResult, FirstRead),
    /// The computation has missed keys, which are now among the claims.
    FoundKeys,
    /// A key has changed while its value or its pages were fetched.
    Stale,
}

/// What has to be validated of a complete round.
struct FirstRead {
    /// The versions at which the keys were read.
    versions: Vec<u64>,
    /// One request has read all keys, so they are a consistent snapshot.
    is_one_moment: bool,
    /// The latest wall-clock time among the keys' groups.
    unix_ms: u64,
    /// The earliest deadline among the fields of the hashes.
    field_deadline: Option<u64>,
}

fn count_keys(claims: &Claims) -> usize {
    claims.values().map(|claim| claim.keys.len()).sum()
}

fn latest_time(shard_reads: &ShardReads) -> u64 {
    let times = shard_reads.values().map(|shard_read| shard_read.unix_ms);
    times.max().unwrap_or(0)
}

impl KeySearch<'_> {
    /// A handle with the time limit of one read.
    fn for_a_read(&self) -> Cluster {
        let left = self.cluster.until(self.txn_deadline.deadline());
        match self.txn_deadline.is_long() {
            true => left,
            false => left.with_timeout(left.timeout.min(self.wait)),
        }
    }

    /// Checks the number of the keys, and waits until the process has memory for many.
    async fn admit_keys(&mut self) -> Result<(), Failure> {
        let (cluster, keys) = (self.cluster, count_keys(&self.claims));
        (cluster.capacity().check_claims(&self.claims)).map_err(Failure::Invalid)?;
        if are_many(keys) {
            self.txn_deadline.lengthen().await;
            self.key_permits = None;
            let permits = (cluster.inner.key_permits.clone()).acquire_many_owned(keys as u32);
            let left = cluster.until(self.txn_deadline.long_deadline()).timeout;
            let permits = timeout(left, permits).await.ok().and_then(Result::ok);
            let late = || Failure::unavailable("other large transactions took all the time");
            self.key_permits = Some(permits.ok_or_else(late)?);
            self.txn_deadline.progress();
        }
        Ok(())
    }

    async fn round(&mut self) -> Result<Round, Failure> {
        self.admit_keys().await?;
        let (cluster, txn_deadline) = (self.cluster, self.txn_deadline);
        let room = Threshold::ShortValues.get() * ROOM_OF_ALL.div_ceil(self.claims.len().max(1));
        let reader = self.for_a_read();
        let (shard_reads, is_one_moment) = reader.read_per_group(&self.claims, room as u64).await?;
        txn_deadline.progress();
        let (versions, unix_ms) = (versions(&shard_reads), latest_time(&shard_reads));
        let loaded = cluster.load(
            None,
            &self.claims,
            shard_reads,
            Prefetch::Blocks,
            txn_deadline,
        );
        let Some((clean, mut memory)) = loaded.await? else {
            return Ok(Round::Stale);
        };
        let earlier = std::mem::replace(&mut self.clean, clean);
        self.clean.inherit(earlier);
        self.clean.is_unlocked = true;
        if self.searches >= Threshold::FewSearches.get() {
            self.clean.guess_keys();
        }
        let execution = cluster.run_job(
            &mut self.clean,
            &mut memory,
            self.job,
            self.blocks,
            txn_deadline,
        );
        let mut keys = match execution.await? {
            ExecutionResult::MissingKeys(keys) => keys,
            ExecutionResult::Stale => return Ok(Round::Stale),
            ExecutionResult::Done(result, ..) => {
                let field_deadline = (self.clean.key_states())
                    .filter_map(|(_, state)| Lifetimes::of(state.kind, state.value.as_ref()?))
                    .map(|lifetimes| lifetimes.first)
                    .min();
                // Many pages are freed before the validation, which may wait for locks.
                if self.clean.is_heavy {
                    self.clean.forget_keys();
                }
                let first_read = FirstRead {
                    versions,
                    is_one_moment,
                    unix_ms,
                    field_deadline,
                };
                return Ok(Round::Done(result, first_read));
            }
        };
        // An execution records no key after it has missed a page. That page is fetched by now, so
        // another execution may find the remaining keys, and save the read of a further round.
        if count_keys(&self.claims) + keys.len() < self.expected_keys && self.clean.has_pages() {
            let execution = cluster.run_job(
                &mut self.clean,
                &mut memory,
                self.job,
                self.blocks,
                txn_deadline,
            );
            if let Ok(ExecutionResult::MissingKeys(more)) = execution.await {
                keys.extend(more);
            }
        }
        let (shards, mut has_new) = (cluster.shards().await?, false);
        for key in keys {
            let claim = self.claims.entry(slot::shard(&key, shards));
            let claim = claim.or_insert_with(|| self.unnamed.clone());
            // `true`: the value is fetched.
            has_new |= claim.keys.insert(key, true);
        }
        self.searches += 1;
        match has_new {
            true => Ok(Round::FoundKeys),
            // Only a value is missing, and another round would miss it again.
            false => Err(RetryReason::Limit.into()),
        }
    }

    /// Whether all keys of a completed round had their states at one moment.
    ///
    /// # Errors
    /// [`RetryReason::Changed`] if the deadline of a hash's field has passed. The version of the
    /// hash does not show that until the field is deleted.
    async fn validate(&self, first_read: &FirstRead) -> Result<bool, Failure> {
        let mut unix_ms = first_read.unix_ms;
        if !first_read.is_one_moment {
            let reader = self.for_a_read();
            // The second read needs only versions, so it asks for 0 bytes of values.
            let shard_reads = reader.read_all_shards(&self.claims, 0).await?;
            if versions(&shard_reads) != first_read.versions {
                return Ok(false);
            }
            unix_ms = unix_ms.max(latest_time(&shard_reads));
        }
        match first_read.field_deadline.is_some_and(|at| at <= unix_ms) {
            true => Err(RetryReason::Changed.into()),
            false => Ok(true),
        }
    }

    /// See [`Cluster::run_unlocked`]. A result for which `is_declined` holds is not validated.
    async fn until_valid(
        &mut self,
        is_declined: fn(&ErasedResult) -> bool,
    ) -> Result<ErasedResult, Failure> {
        let (mut failures, txn_deadline, time) = (0, self.txn_deadline, self.cluster.timeout);
        // A further try takes as long as the first, and half of the time is kept for locks.
        let may_retry = || txn_deadline.may_go_on() || txn_deadline.elapsed() <= time / 4;
        while failures == 0 || failures < UNLOCKED_TRIES && may_retry() {
            match self.round().await? {
                Round::Done(result, first_read) => {
                    let needs_validation = !is_declined(&result);
                    if !needs_validation || self.validate(&first_read).await? {
                        return Ok(result);
                    }
                    failures += 1;
                }
                Round::Stale => failures += 1,
                // Half of the time is kept for a route with locks.
                Round::FoundKeys
                    if !txn_deadline.may_go_on() && txn_deadline.elapsed() > time / 2 =>
                {
                    return Err(RetryReason::Limit.into());
                }
                Round::FoundKeys => {}
            }
        }
        world::mark!("script: its keys keep changing, and are locked");
        Err(RetryReason::Changed.into())
    }
}

impl Cluster {
    /// Executes a computation on a consistent snapshot of all keys that it uses, without locks. It
    /// begins with the keys that `claims` lists, which for a large one happens on another thread.
    /// The computation returns `None` to decline, for example if it has changed a key.
    ///
    /// No failure is validated, so the caller has to repeat the computation under locks after any.
    /// The second member is the deadline, which only the progress of a large computation has moved.
    pub(crate) async fn run_unlocked<T: Send + 'static>(
        &self,
        claims: impl FnOnce() -> Claims + Send + 'static,
        job: &Computation<Option<T>>,
        blocks: bool,
        is_large: bool,
    ) -> (Result<Option<T>, Failure>, Instant) {
        let txn_deadline = TxnDeadline::new(self.timeout);
        if is_large {
            txn_deadline.lengthen().await;
        }
        let (cluster, job, moved_deadline) = (self.clone(), erased(job), txn_deadline.clone());
        let is_declined: fn(&ErasedResult) -> bool =
            |result| (result.downcast_ref::<Option<T>>()).is_some_and(Option::is_none);
        let computing = async move {
            let (claims, unnamed) = (claims(), Claim::default());
            moved_deadline.progress();
            let mut search = KeySearch {
                cluster: &cluster,
                txn_deadline: &moved_deadline,
                job: &job,
                blocks,
                wait: READ_WAIT.min(cluster.timeout / 4),
                claims,
                unnamed: &unnamed,
                clean: cluster.empty_workspace(),
                expected_keys: 0,
                searches: 0,
                key_permits: None,
            };
            search.until_valid(is_declined).await
        };
        // Once it is large, the computation is polled on other threads, so other tasks go on.
        let result = apart(Box::pin(computing), || txn_deadline.is_long()).await;
        (result.map(restored), txn_deadline.deadline())
    }

    /// Adds to `claims` the undeclared keys that a computation would use now, by executing it
    /// without locks. `unnamed` is the template for the claim of a further shard. The search ends
    /// once it has found the `expected` number of keys, since the locks bring their values anyway.
    ///
    /// Each key that is found here saves the log entry that would lock it later. The returned
    /// workspace has the pages that were fetched, for [`Options::scouted`](super::Options). This is
    /// only an optimisation, so it takes little time, and ignores errors.
    pub(crate) async fn scout<T: Send + 'static>(
        &self,
        claims: &mut Claims,
        unnamed: &Claim,
        job: &Computation<T>,
        expected: usize,
    ) -> Option<Box<Workspace<'static>>> {
        self.scout_erased(claims, unnamed, &erased(job), expected)
            .await
    }

    fn scout_erased<'a>(
        &'a self,
        claims: &'a mut Claims,
        unnamed: &'a Claim,
        job: &'a Computation<ErasedResult>,
        expected: usize,
    ) -> Boxed<'a, Option<Box<Workspace<'static>>>> {
        Box::pin(async move {
            let cluster = self.with_timeout(self.timeout / 4);
            let (txn_deadline, known) = (TxnDeadline::new(cluster.timeout), count_keys(claims));
            let mut search = KeySearch {
                cluster: &cluster,
                txn_deadline: &txn_deadline,
                job,
                // A script may compute for long.
                blocks: true,
                wait: SCOUT_WAIT,
                claims: claims.clone(),
                unnamed,
                clean: self.empty_workspace(),
                expected_keys: known + expected,
                searches: 0,
                key_permits: None,
            };
            let rounds = async {
                while search.searches < Threshold::FewSearches.get()
                    && count_keys(claims) < known + expected
                    && matches!(search.round().await, Ok(Round::FoundKeys))
                    && count_keys(&search.claims) <= MAX_SCOUTED_KEYS
                    && search.claims.len() <= MAX_SHARDS
                {
                    world::mark!("txn: it finds further keys before it takes locks");
                    claims.clone_from(&search.claims);
                }
            };
            let _ = timeout(cluster.timeout, rounds).await;
            // The pages of a heavy computation are too many to keep while it waits for locks.
            (!search.clean.is_heavy).then(|| Box::new(search.clean))
        })
    }
}
