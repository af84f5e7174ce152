//! Transactions that a closure describes.

use super::{Client, copy};
use crate::error::{ReadError, WriteError};
use bytes::Bytes;
use kv_engine::Failure;
use kv_thresholds::Threshold;
use kv_wire::activity::Activity;
use kv_wire::api::{MAX_VALUE, Op, Outcome, check_key};
use kv_wire::capacity::Capacity;
use kv_wire::execute::long_value;
use kv_wire::txn::{Claim, Claims, KeyState, claims};
use kv_wire::{limits, slot};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use world::Boxed;
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// After an execution that has failed and taken this long, the next one takes locks. A request for
/// locks keeps its place in the lock queue of a hot key, while a read loses its place with each
/// attempt.
const LONG_EXECUTION: Duration = Duration::from_secs(1);

/// The keys as one execution of the closure of [`Client::transaction`] sees them. Cheap to clone.
#[derive(Clone)]
pub struct Transaction {
    client: Client,
    shards: u32,
    deadline: Instant,
    /// The closure runs under locks, and may use only the keys that are locked.
    locked: bool,
    execution: Arc<Mutex<Execution>>,
}

/// The read set and the write set of one execution of the closure.
#[derive(Default)]
struct Execution {
    key_states: BTreeMap<Bytes, KeyState>,
    /// The keys that the closure has asked for.
    asked: BTreeSet<Bytes>,
    written: BTreeMap<Bytes, Option<Bytes>>,
}

impl Transaction {
    /// Returns the value of a key, with the transaction's own writes.
    ///
    /// # Errors
    ///
    /// Return them from the closure. Some only mean that it has to run again.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if let Some(value) = lock(&self.execution).written.get(key) {
            return Ok(value.clone());
        }
        let state = self.find(key).await?;
        state.kind.expect_string().map_err(ReadError::Invalid)?;
        match state.value {
            None if state.exists() => Err(ReadError::Invalid(long_value(state.len))),
            value => Ok(value),
        }
    }

    /// Returns the version that a key has before this transaction's writes, or `None` when it does
    /// not exist. Comparing it with a fencing token makes the writes depend on a lock.
    ///
    /// # Errors
    ///
    /// See [`Transaction::get`].
    pub async fn version(&self, key: &[u8]) -> Result<Option<u64>, ReadError> {
        let state = self.find(key).await?;
        Ok(state.exists().then_some(state.version))
    }

    fn find<'a>(&'a self, key: &'a [u8]) -> Boxed<'a, Result<KeyState, ReadError>> {
        Box::pin(async move {
            check_key(key).map_err(ReadError::Invalid)?;
            let key = copy(key);
            {
                let mut execution = lock(&self.execution);
                let most = self.client.cluster.capacity().keys;
                if execution.asked.len() >= most && !execution.asked.contains(&key) {
                    return Err(ReadError::Invalid(format!(
                        "a transaction may read {most} keys"
                    )));
                }
                execution.asked.insert(key.clone());
                if let Some(state) = execution.key_states.get(&key) {
                    return Ok(state.clone());
                }
            }
            if self.locked {
                return Err(ReadError::Unavailable(
                    "the transaction starts over with this key".into(),
                ));
            }
            let (shard, mut claim) = (slot::shard(&key, self.shards), Claim::default());
            claim.keys.insert(key.clone(), true);
            let client = self.client.until(self.deadline);
            let shard_read = client
                .cluster
                .read_keys(shard, None, &claim, MAX_VALUE as u64)
                .await?;
            let state = shard_read
                .and_then(|mut shard_read| shard_read.key_states.pop())
                .expect("a look has its keys");
            Ok(lock(&self.execution)
                .key_states
                .entry(key)
                .or_insert(state)
                .clone())
        })
    }

    /// Sets the value of a key, when the transaction commits. The key then has no time to live.
    pub fn put(&self, key: &[u8], value: &[u8]) {
        lock(&self.execution)
            .written
            .insert(copy(key), Some(copy(value)));
    }

    /// Deletes a key, when the transaction commits.
    pub fn delete(&self, key: &[u8]) {
        lock(&self.execution).written.insert(copy(key), None);
    }

    /// Ends an execution. If it has failed, its writes are dropped.
    fn end(&self, succeeded: bool) -> Execution {
        let mut execution = std::mem::take(&mut *lock(&self.execution));
        execution.written.retain(|_, _| succeeded);
        execution
    }

    /// Commits an optimistic execution. False: a key that it has read has changed.
    fn commit<'a>(&'a self, execution: &'a Execution) -> Boxed<'a, Result<bool, WriteError>> {
        Box::pin(async move {
            let (client, ops) = (
                self.client.until(self.deadline),
                execution.ops(self.client.cluster.capacity())?,
            );
            if !execution.written.is_empty() {
                return stands(client.write_across(ops).await?);
            }
            let claims = claims(&ops, self.shards);
            let hasty = client.with_timeout(LONG_EXECUTION.min(client.timeout()));
            let shard_reads = match hasty.cluster.read_all_shards(&claims, 0).await {
                Err(Failure::Unavailable(_)) if now() < self.deadline => return Ok(false),
                shard_reads => shard_reads?,
            };
            let mut keys = shard_reads.iter().flat_map(|(shard, shard_read)| {
                claims[shard].keys.keys().zip(&shard_read.key_states)
            });
            Ok(keys.all(|(key, state)| execution.key_states[key].version == state.version))
        })
    }
}

impl Execution {
    /// The operations that validate the read set and apply the write set.
    fn ops(&self, capacity: Capacity) -> Result<Vec<Op>, WriteError> {
        let read = self
            .key_states
            .iter()
            .filter(|(key, _)| self.asked.contains(*key));
        let expected = read.map(|(key, state)| Op::Expect {
            key: key.clone(),
            version: Some(state.version),
        });
        let written = self
            .written
            .clone()
            .into_iter()
            .map(|(key, value)| match value {
                Some(value) => Op::Put { key, value },
                None => Op::Delete { key },
            });
        let ops: Vec<Op> = expected.chain(written).collect();
        limits::large_write(&ops, capacity).map_err(WriteError::Invalid)?;
        Ok(ops)
    }

    /// Adds the keys of this execution to `claims`. Returns whether any claim was missing.
    fn extend(&self, claims: &mut Claims, shards: u32) -> bool {
        let mut was_missing = false;
        for key in self.asked.iter().chain(self.written.keys()) {
            let claim = claims.entry(slot::shard(key, shards)).or_default();
            was_missing |= claim.keys.insert(key.clone(), true);
            if let Some(Some(value)) = self.written.get(key) {
                was_missing |= claim.stores.is_none();
                claim.stores = claim.stores.max(Some(value.len() as u64));
            }
        }
        was_missing
    }
}

/// Whether a write has taken effect.
fn stands(outcomes: Vec<Outcome>) -> Result<bool, WriteError> {
    outcomes
        .into_iter()
        .try_fold(true, |stands, outcome| match outcome {
            Outcome::TooLarge(reason) => Err(WriteError::Invalid(reason)),
            outcome => Ok(stands && !outcome.fails()),
        })
}

impl Client {
    /// Reads and writes any keys as if nothing else happened meanwhile.
    ///
    /// The closure runs again when a key that it has read has changed, so it should have no other
    /// effects. A run that is discarded may see values of different moments. The result is that of
    /// the one run that counts. If that is an error, nothing is written. After three runs, or one
    /// that took a second, the keys are locked while the closure runs.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    /// let moved = client.transaction(|tx| async move {
    ///     let Some(draft) = tx.get(b"draft").await? else { return Ok(false) };
    ///     tx.put(b"published", &draft);
    ///     tx.delete(b"draft");
    ///     Ok::<_, kv_client::WriteError>(true)
    /// });
    /// println!("{}", moved.await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The closure's own, or a [`WriteError`]. After [`WriteError::Unknown`] all writes take effect
    /// or none does; after any other, none does. Reads and writes together have the limits of a
    /// [batch](Client::batch). It reads values of up to [`MAX_VALUE`].
    pub async fn transaction<T, E, F>(&self, mut body: impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        E: From<WriteError>,
        F: Future<Output = Result<T, E>>,
    {
        let _span = world::span!(&Activity::Method("transaction", Vec::new()));
        let deadline = now() + self.timeout();
        // All executions have one priority, so each failed one brings the transaction further ahead
        // of newer commands.
        let client = Client {
            cluster: self.cluster.for_command(),
            ..self.clone()
        };
        let shards = self.config().await.map_err(WriteError::from)?.shards.len() as u32;
        let begin = |locked| Transaction {
            client: client.clone(),
            shards,
            deadline,
            locked,
            execution: Arc::default(),
        };
        let mut claims = Claims::new();
        for _ in 0..Threshold::WriteTries.get() {
            let (tx, begun) = (begin(false), now());
            let result = body(tx.clone()).await;
            let execution = tx.end(result.is_ok());
            if tx.commit(&execution).await? {
                return result;
            }
            execution.extend(&mut claims, shards);
            if begun.elapsed() >= LONG_EXECUTION {
                break;
            }
        }
        loop {
            let tx = begin(true);
            let cluster = client.cluster.until(deadline);
            let keys = cluster
                .lock(claims.clone())
                .await
                .map_err(WriteError::from)?;
            let key_states = keys
                .key_states()
                .map(|(key, state)| (key.clone(), state.clone()));
            lock(&tx.execution).key_states = key_states.collect();
            let result = keys.during(body(tx.clone())).await;
            let execution = tx.end(result.is_ok());
            let ops = execution.ops(cluster.capacity());
            if execution.extend(&mut claims, shards) || ops.is_err() {
                keys.release().await;
                ops?;
                continue;
            }
            if let Some(outcomes) = keys.commit(&ops?).await.map_err(WriteError::from)?
                && stands(outcomes)?
            {
                return result;
            }
        }
    }
}
