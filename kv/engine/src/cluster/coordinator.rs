//! The coordinator of one transaction, which runs two-phase locking across groups.
//!
//! [`Cluster::transact`] and [`Cluster::lock`] create a [`Coordinator`], and use it in three
//! phases:
//!
//! - [`Coordinator::acquire`] locks all keys, as [`LockingState`] directs, and loads them into a
//!   workspace. The first step opens the transaction's record in its primary shard.
//! - The caller executes its commands on the workspace, while the coordinator renews the record.
//!   [`Coordinator::widen`] locks further keys that the commands turn out to need.
//! - [`Coordinator::commit`] decides the transaction with one log entry in the primary shard, or
//!   [`Coordinator::abandon`] releases the locks.
//!
//! An *attempt* lasts from the first lock to the commit or the release. A transaction may need
//! several attempts, each with a new [`TxnId`]. `kv/docs/internals.md` has the protocol.
//!
//! A *claim* is the keys to lock in one shard, and a *step* is a request that becomes one log
//! entry. A large transaction locks in *slices*, each of as many keys as one step may have, and
//! *stages* its changes: the shards store them before the commit. A *heartbeat* here renews the
//! record, and is not Raft's.

mod ending;
mod lock_layout;
mod locks;
mod many_keys;
mod staging;
mod waiting;

pub(crate) use ending::channels;

use super::Cluster;
use super::admission::AdmissionPermit;
use super::held::HeldLocks;
use super::lock_queue::WaitPolicy;
use super::lock_times::LockTimes;
use super::memory::TxnMemory;
use super::places::QueuePlaces;
use super::shard_reads::{LoadedKeys, Prefetch, ShardReads, unexpected};
use super::step_packer::StepPacker;
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use crate::locking::{LockingAction, LockingState};
use crate::route::RetryReason;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::{Either, join_all, select};
use kv_thresholds::Threshold;
use kv_wire::activity::Activity;
use kv_wire::step::{LockOwner, StepReply};
use kv_wire::txn::{Call, Claim, ClaimedKeys, Claims, Notice, ShardRead, TxnId};
use lock_layout::{LockLayout, MAX_LOOSE_SLICES_WHILE_WIDENING};
use many_keys::FurtherKeys;
use staging::Heartbeat;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use world::Boxed;
use world::clock::{Instant, now, sleep};
use world::observe::Span;
use world::sync::lock;

/// The interval between heartbeats. The primary shard aborts a transaction after four times this
/// long without one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// An attempt gives up its locks when a shard does not answer for this long.
const SILENCE: Duration = Duration::from_secs(2);
/// The pause before the next attempt, when a group has too many transactions or does not answer.
const PAUSE: Duration = Duration::from_millis(20);
/// A large transaction gives up after this many attempts have found a group unavailable, if they
/// have also taken its timeout.
const MAX_FAILURES: u32 = 3;

/// How a transaction divides its locks into log entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LockingMode {
    /// One step locks all keys of a shard. The changes are still staged if they are many.
    Usual,
    /// A step weighs at most one slice, so a shard with many keys takes several steps.
    Sliced,
}

/// The coordinator of one transaction. Dropping it releases its locks and its lock queue places.
pub(super) struct Coordinator<'a> {
    cluster: &'a Cluster,
    /// The keys to lock in each shard. They grow when a computation finds further keys.
    claims: Claims,
    began: Instant,
    txn_deadline: Arc<TxnDeadline>,
    locking_mode: LockingMode,
    wait_policy: WaitPolicy,
    /// A shard has refused a step as too large, so even shards with few keys are locked in slices.
    is_bulky: bool,
    lock_layout: LockLayout,
    /// The caller needs whole values, so long strings are fetched at once and not block by block.
    pub(super) is_eager: bool,
    /// The admission of a transaction with many keys. It is kept through all attempts.
    admission_permit: Option<AdmissionPermit>,
    /// The present attempt's share of the keys that sliced transactions may have together.
    key_permits: Option<OwnedSemaphorePermit>,
    /// The task that renews the record in the background, once the attempt has one.
    heartbeat: OnceLock<Heartbeat>,
    /// The transaction's entries in the leaders' lock queues. Their name is also the *secret* in
    /// each attempt's id: a random number, without which nobody else can end the transaction.
    places: Arc<QueuePlaces>,
    held: HeldLocks,
    locking: LockingState,
    step_packer: StepPacker,
    /// The states of the locked keys, as their shards have reported them.
    shard_reads: ShardReads,
    lock_times: LockTimes,
    /// When [`Coordinator::while_renewing`] last sent a heartbeat.
    renewed: Mutex<Instant>,
    /// Shows the coordinator's life in the trace of a simulation.
    _span: Span,
}

impl<'a> Coordinator<'a> {
    /// Creates a coordinator that holds no locks yet. `secret` becomes part of the transaction's
    /// id. A transaction batch ignores it, and uses the name of its waiter's places.
    pub(super) fn new(
        cluster: &'a Cluster,
        claims: Claims,
        txn_deadline: Arc<TxnDeadline>,
        wait_policy: WaitPolicy,
        secret: u64,
    ) -> Self {
        let mut locking = LockingState::new(claims.keys().copied());
        let places = match (&wait_policy, claims.keys().next()) {
            (WaitPolicy::AsBatch(waiter), Some(first)) => {
                // A batch exists because its keys are contended, so it queues before it locks.
                locking.refused(*first);
                waiter.places.clone()
            }
            _ => QueuePlaces::new(cluster, cluster.priority(), secret).into(),
        };
        world::check!(
            cluster.priority.is_some() || cluster.inner.router.server().is_none(),
            "a server's transaction has the priority with which its command has begun"
        );
        let keys = || claims.values().flat_map(|claim| claim.keys.keys());
        Coordinator {
            _span: world::span!(&Activity::Coordinator(
                places.ticket(),
                keys().cloned().collect()
            )),
            cluster,
            began: now(),
            txn_deadline,
            locking_mode: LockingMode::Usual,
            wait_policy,
            is_bulky: false,
            lock_layout: LockLayout::default(),
            is_eager: false,
            admission_permit: None,
            key_permits: None,
            heartbeat: OnceLock::new(),
            held: HeldLocks::new(cluster, places.name()),
            places,
            locking,
            step_packer: StepPacker::default(),
            claims,
            shard_reads: ShardReads::new(),
            lock_times: LockTimes::default(),
            renewed: Mutex::new(now()),
        }
    }

    /// Locks all keys, and returns them in a workspace. After an error nothing is locked, and
    /// nothing has changed.
    pub(super) fn acquire(&mut self) -> Boxed<'_, Result<LoadedKeys, Failure>> {
        Box::pin(async move {
            let loaded = self.attempt_until_locked().await?;
            self.places.note_all_locked();
            Ok(loaded)
        })
    }

    /// Makes attempts until one has all locks, or the transaction has to give up.
    async fn attempt_until_locked(&mut self) -> Result<LoadedKeys, Failure> {
        let Some(first) = self.claims.keys().next() else {
            let memory = TxnMemory::new(self.cluster.account());
            return Ok((self.cluster.empty_workspace(), memory));
        };
        // The lowest shard gets the record, and a batch needs that in the shard of its receipts.
        if matches!(&self.wait_policy, WaitPolicy::AsBatch(waiter) if waiter.leader_shard > Some(*first))
        {
            return Err(RetryReason::Split.into());
        }
        let (mut failures, mut first_failure) = (0, None);
        loop {
            self.choose_locking_mode().await?;
            // `reserve(true)` may wait for memory, since no lock is held here.
            if self.key_permits.is_none() {
                if !self.await_admission().await || !self.reserve(true).await {
                    let why = "other large transactions took all the time";
                    return Err(Failure::Unavailable(why.into()));
                }
                self.txn_deadline.progress();
            }
            let error = match self.attempt().await {
                Ok(Some(loaded)) => {
                    let (took, shards) = (self.began.elapsed(), self.claims.len());
                    tracing::trace!(shards, ?took, "a transaction has its locks");
                    return Ok(loaded);
                }
                Ok(None) => None,
                Err(error) => Some(before_the_commit(error)),
            };
            self.abandon().await;
            match error {
                None => {}
                Some(Failure::Unavailable(reason)) => {
                    sleep(PAUSE).await;
                    // Locks that healthy groups grant extend a large transaction's deadline. So the
                    // deadline alone would not end it while one group is down.
                    let failing = first_failure.get_or_insert_with(now).elapsed();
                    failures += 1;
                    let is_down = failures >= MAX_FAILURES && failing >= self.txn_deadline.step();
                    if now() >= self.txn_deadline.deadline() || is_down {
                        return Err(Failure::Unavailable(reason));
                    }
                }
                // The values in one shard are more than one entry may replace. Retry in slices.
                Some(limit)
                    if limit.retry_reason() == Some(RetryReason::Limit) && !self.is_bulky =>
                {
                    (self.locking_mode, self.is_bulky) = (LockingMode::Sliced, true);
                }
                Some(error) => return Err(error),
            }
        }
    }

    /// Takes the actions that [`LockingState`] asks for, until all keys are locked and loaded.
    /// `None` means that the caller must release the locks, and make another attempt.
    async fn attempt(&mut self) -> Result<Option<LoadedKeys>, Failure> {
        loop {
            let cluster = self.cluster.until(self.txn_deadline.deadline());
            if cluster.timeout.is_zero() {
                return Err(out_of_time());
            }
            match self.locking.next() {
                LockingAction::Begin(primary) => {
                    if !self
                        .lock_shards(&[primary], LockOwner::Begin(self.places.name()))
                        .await?
                    {
                        return Ok(None);
                    }
                }
                LockingAction::Lock(id, shards) => {
                    if !self.lock_shards(&shards, LockOwner::Lock(id)).await? {
                        return Ok(None);
                    }
                }
                LockingAction::Wait(shards) => self.wait(shards).await?,
                LockingAction::Abort => return Ok(None),
                LockingAction::Compute(id) => {
                    // Unless it locks in order, a sliced transaction so far has only the first key
                    // of each large claim. It now locks the slices of all groups in parallel.
                    if self.locking_mode == LockingMode::Sliced
                        && !self.locking.is_in_order()
                        && !Box::pin(self.lock_more(FurtherKeys::All)).await?
                    {
                        world::mark!("staged: it starts over, and locks its keys in order");
                        self.keep_order();
                        return Ok(None);
                    }
                    return self.load(id).await;
                }
            }
        }
    }

    /// Reads the shards whose key states are missing, such as those locked in slices, and fetches
    /// the values. `None` means that another attempt must follow.
    async fn load(&mut self, id: TxnId) -> Result<Option<LoadedKeys>, Failure> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (shard, claim) in &self.claims {
            if (self.shard_reads.get(shard))
                .is_none_or(|shard_read| shard_read.key_states.is_empty())
            {
                groups
                    .entry(self.cluster.group_of(*shard))
                    .or_default()
                    .push((*shard, claim));
            }
        }
        let each = Vec::from_iter(
            groups
                .into_values()
                .map(|group_claims| self.read_shards_sequentially(id, group_claims)),
        );
        for shard_reads in join_all(each).await {
            let Some(shard_reads) = shard_reads? else {
                return Ok(None);
            };
            self.shard_reads.extend(shard_reads);
        }
        // A key may have expired between the locks of two shards.
        if self.lock_times.begins_anew(&self.shard_reads) {
            return Ok(None);
        }
        world::mark!("txn: all its keys are locked");
        let prefetch = match self.is_eager {
            true => Prefetch::Values,
            false => Prefetch::Blocks,
        };
        // The states of many keys are moved and not cloned. They are needed again only if the
        // transaction widens, and a second copy costs more than reading them again then.
        let hand_over = |(shard, shard_read): (&ShardId, &mut ShardRead)| {
            // A shard is *listed* once it has taken a slice, and keeps its locks in a list.
            let key_states = match self.lock_layout.is_listed(*shard) {
                true => std::mem::take(&mut shard_read.key_states),
                false => shard_read.key_states.clone(),
            };
            (
                *shard,
                ShardRead {
                    key_states,
                    ..*shard_read
                },
            )
        };
        let (claims, shard_reads) = (
            &self.claims,
            self.shard_reads.iter_mut().map(hand_over).collect(),
        );
        let loaded = self
            .cluster
            .load(Some(id), claims, shard_reads, prefetch, &self.txn_deadline);
        self.while_renewing(loaded).await
    }

    /// Reads locked shards one after the other. `None` means that the locks were lost.
    async fn read_shards_sequentially(
        &self,
        id: TxnId,
        claims: Vec<(ShardId, &Claim)>,
    ) -> Result<Option<ShardReads>, Failure> {
        let (mut shard_reads, value_bytes) =
            (ShardReads::new(), Threshold::ShortValues.get() as u64);
        for (shard, claim) in claims {
            let cluster = self.cluster.until(self.txn_deadline.deadline());
            let Some(shard_read) = cluster
                .read_keys(shard, Some(id), claim, value_bytes)
                .await?
            else {
                return Ok(None);
            };
            shard_reads.insert(shard, shard_read);
            self.txn_deadline.progress();
        }
        Ok(Some(shard_reads))
    }

    /// Locks further keys if they are free, and returns all keys in a new workspace. `others` is
    /// the template for the claim of a shard that has none yet.
    ///
    /// With `None`, all locks are released. The keys stay in the claims, so the next attempt asks
    /// for them from the start.
    pub(super) fn widen<'b>(
        &'b mut self,
        mut keys: Vec<(ShardId, Bytes)>,
        others: &'b Claim,
    ) -> Boxed<'b, Option<LoadedKeys>> {
        Box::pin(async move {
            let mut more = Claims::new();
            keys.sort_by_key(|(shard, _)| *shard);
            for shard_keys in keys.chunk_by(|a, b| a.0 == b.0) {
                let shard = shard_keys[0].0;
                // `true` below: the value of each new key is fetched.
                let claim = self.claims.entry(shard).or_insert_with(|| others.clone());
                let keys =
                    ClaimedKeys::from_iter(shard_keys.iter().map(|(_, key)| (key.clone(), true)));
                claim.keys.extend(keys.clone());
                more.insert(shard, Claim { keys, ..*claim });
                self.locking.include(shard);
            }
            drop(keys);
            if self.choose_locking_mode().await.is_ok()
                && let Some(id) = self.locking.id()
                && self.lock_further(id, more).await == Ok(true)
                && let LockingAction::Compute(id) = self.locking.next()
                && let Ok(Some(loaded)) = self.load(id).await
            {
                world::mark!("txn: it locks keys that it has not named");
                return Some(loaded);
            }
            self.abandon().await;
            None
        })
    }

    /// Locks the keys that [`Coordinator::widen`] has added, and returns whether all are locked. It
    /// never waits for them, so it cannot deadlock, and they need no order.
    async fn lock_further(&mut self, id: TxnId, mut more: Claims) -> Result<bool, Failure> {
        // `false`: it holds locks, so it must not wait for memory.
        if !self.reserve(false).await {
            return Ok(false);
        }
        // A shard that is not listed, and that one step can lock whole, is locked anew with its old
        // and new keys. The other shards stay in `more`, and get their new keys in slices.
        let mut wanted = Vec::from_iter(more.keys().copied());
        wanted.retain(|shard| self.takes_one_step(*shard) && !self.lock_layout.is_listed(*shard));
        more.retain(|shard, _| wanted.binary_search(shard).is_err());
        wanted
            .iter()
            .for_each(|shard| self.lock_layout.forget(*shard));
        while !wanted.is_empty() {
            let steps = self.steps(&wanted, wanted.iter().copied());
            let sent = BTreeSet::from_iter(steps.iter().flatten().copied());
            wanted.retain(|shard| !sent.contains(shard));
            self.list_locks(MAX_LOOSE_SLICES_WHILE_WIDENING).await?;
            if !self.lock_all(steps, LockOwner::Widen(id)).await? {
                return Ok(false);
            }
        }
        Ok(more.is_empty() || Box::pin(self.lock_more(FurtherKeys::Unnamed(&more))).await?)
    }

    /// Awaits `work`, and meanwhile sends heartbeats that keep the transaction's record open.
    pub(super) async fn while_renewing<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(id) = self.locking.id().filter(|_| self.heartbeat.get().is_none()) else {
            return work.await;
        };
        let renew = async {
            loop {
                let due = *lock(&self.renewed) + HEARTBEAT_INTERVAL;
                sleep(due.saturating_duration_since(now())).await;
                // A large transaction may compute for long without polling this future, so a task
                // takes over the heartbeats.
                if self.txn_deadline.is_long() {
                    self.start_heartbeat();
                    return std::future::pending().await;
                }
                *lock(&self.renewed) = now();
                world::sync::spawn(send_heartbeat(self.cluster.clone(), id, Notice::Renew));
            }
        };
        let (Either::Left((done, _)) | Either::Right((done, _))) =
            select(pin!(work), pin!(renew)).await;
        done
    }
}

/// Sends a heartbeat to the primary shard. Errors are ignored, since the next heartbeat follows.
async fn send_heartbeat(cluster: Cluster, id: TxnId, notice: Notice) {
    let cluster = cluster.with_timeout(SILENCE);
    let _ = cluster.call(id.primary, Call::Tell(id, notice)).await;
}

/// Turns an unknown outcome of a preparing step into a plain failure. Without a commit no step
/// changes any key, whatever has become of it.
fn before_the_commit(error: Failure) -> Failure {
    match error {
        Failure::Unknown(reason, _) => {
            Failure::Unavailable(format!("a step that only prepares it has failed: {reason}"))
        }
        error => error,
    }
}

fn out_of_time() -> Failure {
    Failure::Unavailable("other transactions took all the time".into())
}

/// Converts the reply to a step that had no effect into an error.
fn refusal(reply: StepReply) -> Failure {
    match reply {
        StepReply::Full(reason) => Failure::Full(reason),
        StepReply::Invalid(reason) => Failure::of_invalid(reason),
        StepReply::Nothing => {
            Failure::Invalid("a group has too little --memory to lock so many keys".into())
        }
        StepReply::Over => Failure::Unavailable("the transaction has lost its locks".into()),
        StepReply::Misnumbered => Failure::Retry(RetryReason::Unreached),
        StepReply::Stopped(_) => Failure::Unavailable("a group has too many transactions".into()),
        other => unexpected(&other),
    }
}
