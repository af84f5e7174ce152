//! Programs that wait for the same first key run one after the other in one transaction. Otherwise
//! a hot key would get one of them for each two commits.

use super::program::Program;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::Outcome;
use kv_client::txn::scratch::Scratch;
use kv_client::txn::{Claim, Claims};
use kv_client::{Client, WriteError, slot};
use kv_redis::Keyspace;
use kv_thresholds::Threshold;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::clock::{Instant, now, unix_ms};
use world::sync::lock;

/// An error comes with the home of its transaction.
type Ran<T> = Result<T, (WriteError, ShardId)>;

struct Waiting {
    program: Arc<Program>,
    deadline: Instant,
    /// It was in a batch that was refused, perhaps for another one's sake.
    alone: bool,
    done: oneshot::Sender<Ran<Vec<Outcome>>>,
}

/// The programs behind each transaction that is under way: at most one of each connection.
#[derive(Default)]
pub(super) struct Batches(Mutex<BTreeMap<Bytes, VecDeque<Waiting>>>);

impl Batches {
    /// Runs a program in the time of `client`.
    pub(super) async fn submit(
        self: &Arc<Self>,
        client: Client,
        shards: u32,
        program: Arc<Program>,
    ) -> Ran<Vec<Outcome>> {
        let first = program.keys().next();
        let (done, ran) = oneshot::channel();
        let Some(key) = first else {
            return Ok(together(&client, shards, vec![program]).await?.remove(0));
        };
        let deadline = now() + client.timeout();
        let begin = |key: &Bytes| {
            world::sync::spawn(self.clone().work_off(client, shards, key.clone()));
            VecDeque::new()
        };
        lock(&self.0)
            .entry(key)
            .or_insert_with_key(begin)
            .push_back(Waiting {
                program,
                deadline,
                alone: false,
                done,
            });
        ran.await
            .unwrap_or_else(|_| Err((WriteError::Unknown("the server stops".into()), 0)))
    }

    async fn work_off(self: Arc<Self>, client: Client, shards: u32, key: Bytes) {
        let mut left = Vec::new();
        loop {
            // One commit wakes many connections.
            tokio::task::yield_now().await;
            let mut batch = self.next_batch(&key, left);
            let Some(deadline) = batch.iter().map(|one| one.deadline).min() else {
                return;
            };
            let client = client.with_timeout(deadline.saturating_duration_since(now()));
            if batch.len() > 1 {
                world::mark!("script: several share a transaction");
            }
            let programs = batch.iter().map(|one| one.program.clone()).collect();
            match together(&client, shards, programs).await {
                Ok(all) => batch
                    .drain(..all.len())
                    .zip(all)
                    .for_each(|(one, outcomes)| _ = one.done.send(Ok(outcomes))),
                Err(error) => {
                    let is_final = batch.len() == 1 || matches!(error.0, WriteError::Unknown(_));
                    for one in batch.extract_if(.., |one| is_final || one.deadline <= now()) {
                        _ = one.done.send(Err(error.clone()));
                    }
                    batch.iter_mut().for_each(|one| one.alone = true);
                }
            }
            left = batch;
        }
    }

    /// Those that are `left` of the last batch come first. Without any, the key is forgotten.
    fn next_batch(&self, key: &Bytes, left: Vec<Waiting>) -> Vec<Waiting> {
        let mut all = lock(&self.0);
        let queue = all.entry(key.clone()).or_default();
        left.into_iter().rev().for_each(|one| queue.push_front(one));
        queue.retain(|one| !one.done.is_closed());
        if queue.is_empty() {
            all.remove(key);
            return Vec::new();
        }
        let count = queue.iter().take_while(|one| !one.alone).count();
        queue
            .drain(..count.clamp(1, Threshold::BatchScripts.get()))
            .collect()
    }
}

/// The outcomes of the first programs, at least of one. The others have had no effect.
async fn together(
    client: &Client,
    shards: u32,
    programs: Vec<Arc<Program>>,
) -> Ran<Vec<Vec<Outcome>>> {
    let stores = programs.iter().any(|program| program.stores());
    let first = transact(
        client,
        shards,
        programs.clone(),
        stores.then_some(1),
        |_| false,
    );
    let full = match first.await {
        Err(full @ (WriteError::Full(_), _)) if programs.len() == 1 => full,
        ran => return ran,
    };
    // At the quota a script may still move data and change deadlines. Far beyond it, it may read
    // and delete, as one that releases a lock does.
    let moves: Refuses = |keys| keys.adds && keys.stores();
    for (stores, refuses) in [(Some(0), moves), (None, Scratch::stores)] {
        match Box::pin(transact(client, shards, programs.clone(), stores, refuses)).await {
            Ok(all) if all.is_empty() => break,
            Err((WriteError::Full(_), _)) => {}
            ran => return ran,
        }
    }
    Err(full)
}

/// Whether there are to be no outcomes and no effects, because of what the programs have stored.
type Refuses = fn(&Scratch) -> bool;

/// `stores`: what each shard is [claimed](Claim::stores) for.
async fn transact(
    client: &Client,
    shards: u32,
    programs: Vec<Arc<Program>>,
    stores: Option<u64>,
    refuses: Refuses,
) -> Ran<Vec<Vec<Outcome>>> {
    let (mut claims, like) = (
        Claims::new(),
        Claim {
            stores,
            dated: true,
            ..Claim::default()
        },
    );
    for key in programs.iter().flat_map(|program| program.keys()) {
        claims
            .entry(slot::shard(&key, shards))
            .or_insert_with(|| like.clone())
            .keys
            .insert(key, true);
    }
    let (own_ms, deadline) = (unix_ms(), now() + client.timeout());
    let job = move |keys: &mut Scratch| {
        let unix_ms = Some(keys.now().unix_ms as i64)
            .filter(|ms| *ms > 0)
            .unwrap_or(own_ms);
        let mut all = Vec::with_capacity(programs.len());
        for (unix_us, program) in (1000 * unix_ms..).zip(&programs) {
            let outcomes = program.run_on(keys, unix_us, deadline);
            // They share the limits, so only the first can have met one by itself.
            if outcomes
                .iter()
                .any(|outcome| matches!(outcome, Outcome::TooLarge(_)))
                && keys.lack().is_none()
            {
                return if all.is_empty() { vec![outcomes] } else { all };
            }
            all.push(outcomes);
        }
        if refuses(keys) {
            keys.discard();
            all.clear();
        }
        all
    };
    client.compute((claims, like), Arc::new(job), true).await
}
