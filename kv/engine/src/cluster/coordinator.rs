//! Drives one transaction: sends what [`Locking`] says, and keeps the record alive.

mod ending;
mod lock_layout;
mod locks;
mod many_keys;
mod staging;
mod waiting;

pub(crate) use ending::channels;

use super::Cluster;
use super::admission::Turn;
use super::held::HeldLocks;
use super::lock_queue::WaitPolicy;
use super::lock_times::LockTimes;
use super::memory::TxnMemory;
use super::places::QueuePlaces;
use super::shard_reads::{LoadedKeys, Prefetch, ShardReads, unexpected};
use super::step_packer::StepPacker;
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use crate::locking::{Locking, Next};
use crate::route::RetryReason;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::{Either, join_all, select};
use kv_thresholds::Threshold;
use kv_wire::activity::Activity;
use kv_wire::step::{LockOwner, StepReply};
use kv_wire::txn::{Call, Claim, ClaimedKeys, Claims, Notice, ShardRead, TxnId};
use lock_layout::{LOOSE_IN_A_SEARCH, LockLayout};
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

/// Time between two signs of life. The home ends a transaction after four times that.
const RENEW: Duration = Duration::from_millis(500);
/// An attempt gives up its locks when a shard does not answer for this long.
const SILENCE: Duration = Duration::from_secs(2);
/// Pause before the next attempt, when a group is crowded or silent.
const PAUSE: Duration = Duration::from_millis(20);
/// Attempts that fail so, after which a large transaction gives up if they have taken its timeout.
const FAILURES: u32 = 3;

/// How a transaction reaches the logs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LockingMode {
    /// One step locks the keys of a shard. Its changes are staged if they are many.
    Usual,
    /// Its steps have the weight of a slice, so a shard with many keys takes several.
    Sliced,
}

/// The coordinator of one transaction. If it is dropped, its locks and its places are given up.
pub(super) struct Coordinator<'a> {
    cluster: &'a Cluster,
    claims: Claims,
    began: Instant,
    patience: Arc<TxnDeadline>,
    way: LockingMode,
    waits: WaitPolicy,
    /// It replaces so many bytes in some shard that only slices can lock them.
    is_bulky: bool,
    light: LockLayout,
    /// It needs whole values from the start.
    pub(super) is_eager: bool,
    /// It keeps that through all attempts.
    turn: Option<Turn>,
    /// The memory for many keys.
    memory: Option<OwnedSemaphorePermit>,
    pulse: OnceLock<Heartbeat>,
    /// Their name is the secret of its attempts.
    places: Arc<QueuePlaces>,
    held: HeldLocks,
    locking: Locking,
    strides: StepPacker,
    looks: ShardReads,
    moments: LockTimes,
    renewed: Mutex<Instant>,
    /// Its life, for the trace of a simulation.
    _span: Span,
}

impl<'a> Coordinator<'a> {
    /// `secret` is that of its transaction, unless it has the seat of a round.
    pub(super) fn new(
        cluster: &'a Cluster,
        claims: Claims,
        patience: Arc<TxnDeadline>,
        waits: WaitPolicy,
        secret: u64,
    ) -> Self {
        let mut locking = Locking::new(claims.keys().copied());
        let places = match (&waits, claims.keys().next()) {
            (WaitPolicy::AsRound(seat), Some(first)) => {
                locking.refused(*first);
                seat.places.clone()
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
            patience,
            way: LockingMode::Usual,
            waits,
            is_bulky: false,
            light: LockLayout::default(),
            is_eager: false,
            turn: None,
            memory: None,
            pulse: OnceLock::new(),
            held: HeldLocks::new(cluster, places.name()),
            places,
            locking,
            strides: StepPacker::default(),
            claims,
            looks: ShardReads::new(),
            moments: LockTimes::default(),
            renewed: Mutex::new(now()),
        }
    }

    /// Locks all keys, and returns them. After an error nothing is locked, and nothing has changed.
    pub(super) fn acquire(&mut self) -> Boxed<'_, Result<LoadedKeys, Failure>> {
        Box::pin(async move {
            let loaded = self.attempts().await?;
            self.places.served();
            Ok(loaded)
        })
    }

    async fn attempts(&mut self) -> Result<LoadedKeys, Failure> {
        let Some(first) = self.claims.keys().next() else {
            let memory = TxnMemory::new(self.cluster.account());
            return Ok((self.cluster.scratch(), memory));
        };
        if matches!(&self.waits, WaitPolicy::AsRound(seat) if seat.home > Some(*first)) {
            return Err(RetryReason::Split.into());
        }
        let (mut failures, mut first_failure) = (0, None);
        loop {
            self.choose_way().await?;
            if self.memory.is_none() {
                if !self.be_admitted().await || !self.reserve(true).await {
                    let why = "other large transactions took all the time";
                    return Err(Failure::Unavailable(why.into()));
                }
                self.patience.progress();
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
                    // What the other groups grant is no progress while one is down.
                    let failing = first_failure.get_or_insert_with(now).elapsed();
                    failures += 1;
                    let is_down = failures >= FAILURES && failing >= self.patience.step();
                    if now() >= self.patience.deadline() || is_down {
                        return Err(Failure::Unavailable(reason));
                    }
                }
                // The values in one shard are more than one entry may replace.
                Some(limit) if limit.stop() == Some(RetryReason::Limit) && !self.is_bulky => {
                    (self.way, self.is_bulky) = (LockingMode::Sliced, true);
                }
                Some(error) => return Err(error),
            }
        }
    }

    /// `None`: another attempt must follow.
    async fn attempt(&mut self) -> Result<Option<LoadedKeys>, Failure> {
        loop {
            let cluster = self.cluster.until(self.patience.deadline());
            if cluster.timeout.is_zero() {
                return Err(out_of_time());
            }
            match self.locking.next() {
                Next::Begin(home) => {
                    if !self
                        .lock_shards(&[home], LockOwner::Begin(self.places.name()))
                        .await?
                    {
                        return Ok(None);
                    }
                }
                Next::Lock(id, shards) => {
                    if !self.lock_shards(&shards, LockOwner::Lock(id)).await? {
                        return Ok(None);
                    }
                }
                Next::Wait(shards) => self.wait(shards).await?,
                Next::Abort => return Ok(None),
                Next::Compute(id) => {
                    // It has only the first locks of each shard, and takes the slices of all groups
                    // side by side.
                    if self.way == LockingMode::Sliced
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

    /// Looks at the shards that were locked in slices, and fetches the values. `None`: another
    /// attempt must follow.
    async fn load(&mut self, id: TxnId) -> Result<Option<LoadedKeys>, Failure> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (shard, claim) in &self.claims {
            if (self.looks.get(shard)).is_none_or(|look| look.found.is_empty()) {
                groups
                    .entry(self.cluster.group_of(*shard))
                    .or_default()
                    .push((*shard, claim));
            }
        }
        let each = Vec::from_iter(groups.into_values().map(|own| self.look_in_turn(id, own)));
        for looks in join_all(each).await {
            let Some(looks) = looks? else {
                return Ok(None);
            };
            self.looks.extend(looks);
        }
        if self.moments.begins_anew(&self.looks) {
            return Ok(None);
        }
        world::mark!("txn: all its keys are locked");
        let fetching = match self.is_eager {
            true => Prefetch::Values,
            false => Prefetch::Blocks,
        };
        // A second copy of many keys costs more than another look at them, which few need.
        let hand_over = |(shard, look): (&ShardId, &mut ShardRead)| {
            let found = match self.light.is_listed(*shard) {
                true => std::mem::take(&mut look.found),
                false => look.found.clone(),
            };
            (*shard, ShardRead { found, ..*look })
        };
        let (claims, looks) = (&self.claims, self.looks.iter_mut().map(hand_over).collect());
        let loaded = self
            .cluster
            .load(Some(id), claims, looks, fetching, &self.patience);
        self.alive(loaded).await
    }

    /// Looks at shards one after the other. `None`: it has lost its locks.
    async fn look_in_turn(
        &self,
        id: TxnId,
        claims: Vec<(ShardId, &Claim)>,
    ) -> Result<Option<ShardReads>, Failure> {
        let (mut looks, room) = (ShardReads::new(), Threshold::ShortValues.get() as u64);
        for (shard, claim) in claims {
            let cluster = self.cluster.until(self.patience.deadline());
            let Some(look) = cluster.look(shard, Some(id), claim, room).await? else {
                return Ok(None);
            };
            looks.insert(shard, look);
            self.patience.progress();
        }
        Ok(Some(looks))
    }

    /// Locks further keys, if they are free. A further shard is claimed like `others`. `None`:
    /// nothing is locked, and the next attempt asks for all keys from the start.
    pub(super) fn widen<'b>(
        &'b mut self,
        mut keys: Vec<(ShardId, Bytes)>,
        others: &'b Claim,
    ) -> Boxed<'b, Option<LoadedKeys>> {
        Box::pin(async move {
            let mut more = Claims::new();
            keys.sort_by_key(|(shard, _)| *shard);
            for own in keys.chunk_by(|a, b| a.0 == b.0) {
                let shard = own[0].0;
                let claim = self.claims.entry(shard).or_insert_with(|| others.clone());
                let keys = ClaimedKeys::from_iter(own.iter().map(|(_, key)| (key.clone(), true)));
                claim.keys.extend(keys.clone());
                more.insert(shard, Claim { keys, ..*claim });
                self.locking.include(shard);
            }
            drop(keys);
            if self.choose_way().await.is_ok()
                && let Some(id) = self.locking.id()
                && self.lock_further(id, more).await == Ok(true)
                && let Next::Compute(id) = self.locking.next()
                && let Ok(Some(loaded)) = self.load(id).await
            {
                world::mark!("txn: it locks keys that it has not named");
                return Some(loaded);
            }
            self.abandon().await;
            None
        })
    }

    /// Returns whether all are locked. It does not wait, so they need no order.
    async fn lock_further(&mut self, id: TxnId, mut more: Claims) -> Result<bool, Failure> {
        if !self.reserve(false).await {
            return Ok(false);
        }
        let mut wanted = Vec::from_iter(more.keys().copied());
        wanted.retain(|shard| self.takes_one_step(*shard) && !self.light.is_listed(*shard));
        more.retain(|shard, _| wanted.binary_search(shard).is_err());
        wanted.iter().for_each(|shard| self.light.forget(*shard));
        while !wanted.is_empty() {
            let steps = self.steps(&wanted, wanted.iter().copied());
            let sent = BTreeSet::from_iter(steps.iter().flatten().copied());
            wanted.retain(|shard| !sent.contains(shard));
            self.list_locks(LOOSE_IN_A_SEARCH).await?;
            if !self.lock_all(steps, LockOwner::Widen(id)).await? {
                return Ok(false);
            }
        }
        Ok(more.is_empty() || Box::pin(self.lock_more(FurtherKeys::Unnamed(&more))).await?)
    }

    /// Awaits something, and keeps the record alive meanwhile.
    pub(super) async fn alive<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(id) = self.locking.id().filter(|_| self.pulse.get().is_none()) else {
            return work.await;
        };
        let renew = async {
            loop {
                let due = *lock(&self.renewed) + RENEW;
                sleep(due.saturating_duration_since(now())).await;
                if self.patience.is_long() {
                    self.keep_alive();
                    return std::future::pending().await;
                }
                *lock(&self.renewed) = now();
                world::sync::spawn(tell(self.cluster.clone(), id, Notice::Renew));
            }
        };
        let (Either::Left((done, _)) | Either::Right((done, _))) =
            select(pin!(work), pin!(renew)).await;
        done
    }
}

/// Sends a sign of life to the shard with the record. It may be lost, since the next one follows.
async fn tell(cluster: Cluster, id: TxnId, notice: Notice) {
    let cluster = cluster.with_timeout(SILENCE);
    let _ = cluster.call(id.primary, Call::Tell(id, notice)).await;
}

/// Without a commit no step has an effect, whatever has become of it.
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

/// The error of a step that did nothing.
fn refusal(answer: StepReply) -> Failure {
    match answer {
        StepReply::Full(reason) => Failure::Full(reason),
        StepReply::Invalid(reason) => Failure::of_invalid(reason),
        StepReply::Nothing => {
            Failure::Invalid("a group has too little --memory to lock so many keys".into())
        }
        StepReply::Over => Failure::Unavailable("the transaction has lost its locks".into()),
        StepReply::Misnumbered => Failure::Stopped(RetryReason::Unreached),
        StepReply::Stopped(_) => Failure::Unavailable("a group has too many transactions".into()),
        other => unexpected(&other),
    }
}
