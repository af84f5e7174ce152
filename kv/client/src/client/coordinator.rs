//! Drives one transaction: sends what [`Locking`] says, keeps the record alive, and commits.

use super::Client;
use super::looks::{LEVEL, Loaded, Looks, unexpected};
use super::moments::Moments;
use crate::error::{ReadError, WriteError};
use crate::step::{Obstacle, Step, Stepped};
use crate::txn::locking::{Locking, Next};
use crate::txn::scratch::Scratch;
use crate::txn::{Call, Claim, Claims, Notice, Parts, TxnId, check_claims, check_parts};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::{Either, join_all, select};
use kv_redis::Keyspace;
use kv_thresholds::Threshold;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;
use world::Boxed;
use world::clock::{Instant, now, sleep, timeout};
use world::sync::lock;

/// Time between two signs of life. The home ends a transaction after four times that.
const RENEW: Duration = Duration::from_millis(500);
/// An attempt gives up its locks when a shard does not answer for this long.
const SILENCE: Duration = Duration::from_secs(2);
/// Pause before the next attempt, when a group is crowded or silent.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a caller waits for the release of its locks. That goes on without it.
const RELEASE: Duration = Duration::from_millis(100);

/// The coordinator of one transaction. If it is dropped, the servers release its locks.
pub(super) struct Coordinator<'a> {
    client: &'a Client,
    claims: Claims,
    deadline: Instant,
    secret: u64,
    locking: Locking,
    looks: Looks,
    moments: Moments,
    renewed: Mutex<Instant>,
}

impl<'a> Coordinator<'a> {
    pub(super) fn new(client: &'a Client, claims: Claims, deadline: Instant) -> Self {
        Coordinator {
            client,
            deadline,
            secret: world::random::random_u64(),
            locking: Locking::new(claims.keys().copied()),
            claims,
            looks: Looks::new(),
            moments: Moments::default(),
            renewed: Mutex::new(now()),
        }
    }

    /// Locks all keys, and returns them. After an error nothing is locked, and nothing has changed.
    pub(super) fn acquire(&mut self) -> Boxed<'_, Result<Loaded, WriteError>> {
        Box::pin(async move {
            check_claims(&self.claims).map_err(WriteError::Invalid)?;
            if self.claims.is_empty() {
                return Ok((Scratch::new(LEVEL), None));
            }
            loop {
                let error = match self.attempt().await {
                    Ok(Some(loaded)) => return Ok(loaded),
                    Ok(None) => None,
                    Err(error) => Some(error),
                };
                self.abandon().await;
                match error {
                    None => {}
                    Some(WriteError::Unavailable(reason) | WriteError::Unknown(reason)) => {
                        sleep(PAUSE).await;
                        if now() >= self.deadline {
                            return Err(WriteError::Unavailable(reason));
                        }
                    }
                    Some(error) => return Err(error),
                }
            }
        })
    }

    /// `None`: another attempt must follow.
    async fn attempt(&mut self) -> Result<Option<Loaded>, WriteError> {
        loop {
            let client = self.client.until(self.deadline);
            if client.timeout.is_zero() {
                return Err(WriteError::Unavailable(
                    "other transactions took all the time".into(),
                ));
            }
            match self.locking.next() {
                Next::Begin(home) => self.lock_all(vec![home], Step::Lock).await?,
                Next::Lock(_, shards) => self.lock_all(shards, Step::Lock).await?,
                Next::Wait(shard) => {
                    world::mark!("txn: it waits for a lock");
                    let turn = client.await_turn(shard, &self.claims[&shard], self.secret, true);
                    self.alive(turn).await?;
                    self.locking.waited();
                }
                Next::Abort => return Ok(None),
                Next::Compute(_) if self.moments.begins_anew(&self.looks) => return Ok(None),
                Next::Compute(id) => return Ok(self.load(id).await?),
            }
        }
    }

    async fn load(&self, id: TxnId) -> Result<Option<Loaded>, ReadError> {
        world::mark!("txn: all its keys are locked");
        let client = self.client.until(self.deadline);
        self.alive(client.load(Some(id), &self.claims, self.looks.clone()))
            .await
    }

    /// Locks further keys, if they are free. A further shard is claimed like `others`. `None`:
    /// nothing is locked, and the next attempt asks for all keys in their order.
    pub(super) fn widen<'b>(
        &'b mut self,
        keys: Vec<(ShardId, Bytes)>,
        others: &'b Claim,
    ) -> Boxed<'b, Option<Loaded>> {
        Box::pin(async move {
            let shards = BTreeSet::from_iter(keys.iter().map(|(shard, _)| *shard));
            for (shard, key) in keys {
                self.claims
                    .entry(shard)
                    .or_insert_with(|| others.clone())
                    .keys
                    .insert(key, true);
                self.locking.include(shard);
            }
            if self.locking.id().is_some()
                && check_claims(&self.claims).is_ok()
                && self
                    .lock_all(shards.into_iter().collect(), Step::Widen)
                    .await
                    .is_ok()
                && let Next::Compute(id) = self.locking.next()
                && !self.moments.begins_anew(&self.looks)
                && let Ok(Some(loaded)) = self.load(id).await
            {
                world::mark!("txn: it locks keys that it has not named");
                return Some(loaded);
            }
            self.abandon().await;
            None
        })
    }

    /// The home of the present attempt.
    pub(super) fn home(&self) -> ShardId {
        self.locking.id().map_or(0, |id| id.home)
    }

    async fn lock_all(
        &mut self,
        shards: Vec<ShardId>,
        lock: fn(TxnId, Claim) -> Step,
    ) -> Result<(), WriteError> {
        let sent = now();
        let locks = join_all(shards.iter().map(|shard| self.lock_one(*shard, lock)));
        let (answers, mut result) = (self.alive(locks).await, Ok(()));
        for (shard, answer) in shards.into_iter().zip(answers) {
            match answer {
                Ok(Stepped::Granted(id, look)) => {
                    world::mark!("txn: it hears that a shard is locked");
                    self.locking.granted(shard, id);
                    self.looks.insert(shard, look);
                    self.moments.locked(shard, sent);
                }
                Ok(Stepped::Stopped(Obstacle::Locked(_))) => self.locking.refused(shard),
                Ok(other) => result = Err(refusal(other)),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn lock_one(
        &self,
        shard: ShardId,
        lock: fn(TxnId, Claim) -> Step,
    ) -> Result<Stepped, WriteError> {
        let claim = &self.claims[&shard];
        let (step, deadline) = match self.locking.id() {
            None => (Step::Begin(self.secret, claim.clone()), self.deadline),
            Some(id) => (lock(id, claim.clone()), self.deadline.min(now() + SILENCE)),
        };
        match self.client.until(deadline).step(shard, step.into()).await? {
            Stepped::Granted(id, look) if look.found.is_empty() => {
                let client = self.client.until(deadline);
                let look = client
                    .look(
                        shard,
                        Some(id),
                        claim.clone(),
                        Threshold::ShortValues.get() as u64,
                    )
                    .await?;
                Ok(look.map_or(Stepped::Over, |look| Stepped::Granted(id, look)))
            }
            answer => Ok(answer),
        }
    }

    /// Awaits something, and keeps the record alive meanwhile.
    pub(super) async fn alive<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(id) = self.locking.id() else {
            return work.await;
        };
        let renew = async {
            loop {
                let due = *lock(&self.renewed) + RENEW;
                sleep(due.saturating_duration_since(now())).await;
                *lock(&self.renewed) = now();
                world::sync::spawn(tell(self.client.clone(), id.home, id, Notice::Renew));
            }
        };
        let (Either::Left((done, _)) | Either::Right((done, _))) =
            select(pin!(work), pin!(renew)).await;
        done
    }

    /// Commits the changes of a copy. False: they have had no effect, and what was read may be
    /// wrong.
    pub(super) fn commit(&mut self, scratch: Scratch) -> Boxed<'_, Result<bool, WriteError>> {
        Box::pin(async move {
            if self.claims.is_empty() {
                return Ok(true);
            }
            let (id, adds) = (
                self.locking.id().expect("the keys are locked"),
                scratch.adds,
            );
            if scratch.shows_time {
                let shown = scratch.now().unix_ms;
                self.alive(sleep(self.moments.until_past(shown, &self.looks)))
                    .await;
            }
            let parts = scratch.into_parts_after(|shard| self.moments.age_ms(shard));
            let changes = parts.values().any(|part| part.subjects().next().is_some());
            let answer = match check_parts(parts.values()) {
                Ok(()) => self.alive(self.decide(id, parts, adds)).await,
                Err(reason) => Err(WriteError::Invalid(reason)),
            };
            let result = match answer {
                Ok(Stepped::Done) => return Ok(true),
                // It may be committed, so no lock may be released.
                Err(WriteError::Unknown(reason)) if changes => {
                    return Err(WriteError::Unknown(reason));
                }
                Err(WriteError::Unknown(reason)) => Err(WriteError::Unavailable(reason)),
                Ok(Stepped::Over | Stepped::Stopped(_)) => Ok(false),
                Ok(other) => Err(refusal(other)),
                Err(error) => Err(error),
            };
            self.abandon().await;
            result
        })
    }

    /// Sends the commit. Unless it `adds` data, the quota is asked a second time.
    async fn decide(&self, id: TxnId, parts: Parts, adds: bool) -> Result<Stepped, WriteError> {
        let send = async |step: Step| {
            let client = self.client.until(self.deadline);
            client.step(id.home, step.into()).await
        };
        world::mark!("txn: its commit is sent");
        let again = (!adds).then(|| parts.clone());
        match (send(Step::Commit(id, parts)).await, again) {
            (full @ (Ok(Stepped::Full(_)) | Err(WriteError::Full(_))), Some(parts)) => {
                world::mark!("txn: one that only moves data exceeds the quota");
                match send(Step::Overdraw(id, parts)).await {
                    // Its group is below level 4.
                    Err(WriteError::Invalid(_)) => full,
                    answer => answer,
                }
            }
            (answer, _) => answer,
        }
    }

    /// Gives up the locks of an attempt that will never commit.
    pub(super) fn abandon(&mut self) -> Boxed<'_, ()> {
        Box::pin(async move {
            self.looks.clear();
            let Some((id, held)) = self.locking.restart() else {
                return;
            };
            world::mark!("txn: an attempt gives up its locks");
            let notice = |shard| match shard == id.home {
                true => tell(self.client.clone(), shard, id, Notice::Abort),
                false => tell(self.client.clone(), shard, id, Notice::Release),
            };
            let told = world::sync::spawn(join_all(held.into_iter().map(notice)));
            let _ = timeout(RELEASE, told).await;
        })
    }
}

/// Sends a notice that may be lost: the servers then act by themselves, later.
async fn tell(client: Client, shard: ShardId, id: TxnId, notice: Notice) {
    let _ = client
        .with_timeout(SILENCE)
        .call(shard, Call::Tell(id, notice))
        .await;
}

/// The error of a step that did nothing.
fn refusal(answer: Stepped) -> WriteError {
    match answer {
        Stepped::Full(reason) => WriteError::Full(reason),
        Stepped::Invalid(reason) => WriteError::Invalid(reason),
        Stepped::Over => WriteError::Unavailable("the transaction has lost its locks".into()),
        Stepped::Stopped(_) => WriteError::Unavailable("a group has too many transactions".into()),
        other => unexpected(&other).into(),
    }
}

impl Client {
    /// See [`Call::Wait`].
    pub(super) fn await_turn<'a>(
        &'a self,
        shard: ShardId,
        claim: &'a Claim,
        ticket: u64,
        locks: bool,
    ) -> Boxed<'a, Result<(), ReadError>> {
        Box::pin(async move {
            let (deadline, keys) = (now() + self.timeout, claim.keys.keys().cloned().collect());
            let wait = Call::Wait {
                keys,
                ticket,
                locks,
            };
            loop {
                match self.until(deadline).call(shard, wait.clone()).await {
                    Ok(Stepped::Done) => return Ok(()),
                    Ok(_) => {}
                    Err(ReadError::Unavailable(_)) => {
                        let reason = format!("a transaction has locked a key of shard {shard}");
                        return Err(ReadError::Unavailable(reason));
                    }
                    Err(error) => return Err(error),
                }
            }
        })
    }
}
