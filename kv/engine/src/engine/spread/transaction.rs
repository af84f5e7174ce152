//! Executes the spread pipelines that share a transaction.
//!
//! The first attempt waits for no lock. Further ones wait in the lock queues like a transaction
//! batch. If keys stay locked, or a group does not answer, each pipeline is cut before its first
//! command that needs them. The commands before it commit, and its connection retries the rest.

use super::{Executed, Pipeline, SpreadPipelines};
use crate::cluster::{BatchWaiter, Cluster, Computation, Options, QueuePlaces, WaitPolicy};
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrites;
use crate::pops;
use crate::priority::Priority;
use crate::route::RetryReason;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Read;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use kv_wire::execute::reply_bytes;
use kv_wire::lock_queue::HOLD;
use kv_wire::step::{AtomicWrite, lone_read};
use kv_wire::txn::claims;
use kv_wire::txn::workspace::Workspace;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use world::clock::{Duration, now, timeout};
use world::random::random_u64;
use world::sync::lock;

/// The least time for which a transaction waits at locks before it asks which keys have them, and
/// again before it goes on without those.
const LEAST_WAIT: Duration = Duration::from_millis(10);

/// For each pipeline, the outcomes of its first commands.
type AllOutcomes = Vec<Vec<Vec<Outcome>>>;

/// The result of a transaction that has committed.
#[derive(Default)]
pub(super) struct Committed {
    outcomes: AllOutcomes,
    /// The channels whose messages are not known to be sent.
    unsent: Vec<(ShardId, Bytes)>,
}

impl Committed {
    /// Hands each pipeline of the transaction its outcomes.
    pub(super) fn answer(self, pipelines: Vec<Pipeline>) {
        for (pipeline, outcomes) in pipelines.into_iter().zip(self.outcomes) {
            let retry_reason = match outcomes.len() < pipeline.count {
                true => Some(RetryReason::Heavy),
                false => pipeline.retry_reason,
            };
            // Only a connection that has published has to wait until the messages are sent.
            let executed = &pipeline.commands[..outcomes.len()];
            let unsent = match !self.unsent.is_empty() && executed.iter().any(publishes) {
                true => self.unsent.clone(),
                false => Vec::new(),
            };
            let _ = pipeline.done.send(Ok(Executed {
                outcomes,
                retry_reason,
                unsent,
            }));
        }
    }
}

impl SpreadPipelines {
    /// Makes attempts through `cluster` until one commits, or fails for good. Pipelines that leave
    /// meanwhile are answered and removed.
    pub(super) async fn transact(
        self: &Arc<Self>,
        cluster: &Cluster,
        pipelines: &mut Vec<Pipeline>,
    ) -> Result<Committed, Failure> {
        let mut waits = false;
        loop {
            (pipelines.extract_if(.., |pipeline| pipeline.is_over())).for_each(Pipeline::give_back);
            let Some(priority) = pipelines.first().map(|first| first.priority) else {
                return Ok(Committed::default());
            };
            let waiter = waits.then(|| self.waiter(priority));
            let result = self.attempt(cluster, pipelines, waiter.clone()).await;
            match (result, waiter) {
                (Err(Failure::Retry(RetryReason::Blocked(_))), Some(waiter)) => {
                    self.cut(pipelines, &waiter);
                }
                (Err(Failure::Retry(RetryReason::Locked(_) | RetryReason::Unreached)), _) => {
                    waits = true;
                }
                (result, _) => return result,
            }
        }
    }

    /// Describes how an attempt waits in the lock queues: for about as long as two other
    /// transactions take.
    fn waiter(&self, priority: Priority) -> Arc<BatchWaiter> {
        let wait = (self.cluster.time_for_a_write() / 2).clamp(LEAST_WAIT, HOLD);
        Arc::new(BatchWaiter {
            places: QueuePlaces::new(&self.cluster, priority, random_u64()).into(),
            leader_shard: None,
            first_wait: wait,
            brief_wait: wait,
            should_split: Box::new(|_, _| true),
            outcome: Default::default(),
            stages: None,
        })
    }

    /// Cuts each pipeline before its first command on a key at which an attempt has given up.
    fn cut(self: &Arc<Self>, pipelines: &mut [Pipeline], waiter: &BatchWaiter) {
        world::mark!("write: a shared transaction goes on without its blocked commands");
        let outcome = lock(&waiter.outcome);
        for (shard, keys) in &outcome.blocked {
            let reason = match outcome.is_silent {
                true => {
                    self.note_silent(*shard);
                    RetryReason::Unreached
                }
                false => RetryReason::Locked(*shard),
            };
            let keys = BTreeSet::from_iter(keys);
            let is_blocked = |AtomicWrite(ops): &AtomicWrite| {
                (ops.iter().flat_map(Op::key_list)).any(|key| keys.contains(key))
            };
            for pipeline in pipelines.iter_mut() {
                let commands = &pipeline.commands[..pipeline.count];
                if let Some(count) = commands.iter().position(is_blocked) {
                    (pipeline.count, pipeline.retry_reason) = (count, Some(reason));
                }
            }
        }
    }

    /// Executes at least one pipeline as a transaction, which waits for locks only with a `waiter`.
    /// Fails with [`RetryReason::Unreached`] if it has not got its locks in time.
    async fn attempt(
        &self,
        cluster: &Cluster,
        pipelines: &[Pipeline],
        waiter: Option<Arc<BatchWaiter>>,
    ) -> Result<Committed, Failure> {
        let (mut lock_by, mut deadline) = (pipelines[0].lock_by, pipelines[0].deadline);
        let mut all = Vec::with_capacity(pipelines.len());
        for pipeline in pipelines {
            (lock_by, deadline) = (
                lock_by.min(pipeline.lock_by),
                deadline.min(pipeline.deadline),
            );
            all.push((pipeline.commands.clone(), pipeline.count));
        }
        if waiter.is_none() {
            lock_by = lock_by.min(now() + self.patience());
        }
        let shards = cluster.shards().await?;
        let (claims, has_pops) = {
            let commands = || all.iter().flat_map(|(commands, count)| &commands[..*count]);
            (
                claims(commands().flat_map(|command| &command.0), shards),
                commands().any(|command| pops::followed(&command.0).is_some()),
            )
        };
        let computed = has_pops.then(pops::ComputedPops::default);
        let in_doubt = Arc::<InDoubtWrites>::default();
        let cluster = (cluster.until(deadline))
            .with_priority(pipelines[0].priority)
            .with_pops(computed.clone())
            .with_in_doubt(in_doubt.clone());
        // Set by whichever comes first: the execution, or the end of the time for locks. The two
        // may be on different threads.
        let is_in_time = Arc::new(OnceLock::<bool>::new());
        let may_execute = is_in_time.clone();
        let run: Computation<AllOutcomes> = Arc::new(move |workspace: &mut Workspace<'static>| {
            if !*may_execute.get_or_init(|| true) {
                return Vec::new();
            }
            let mut outcomes = AllOutcomes::with_capacity(all.len());
            for (commands, count) in &all {
                outcomes.push(execute(workspace, &commands[..*count]));
            }
            workspace.replies = outcomes
                .iter()
                .flatten()
                .map(|each| reply_bytes(each))
                .sum();
            let each = all.iter().zip(&outcomes);
            let each = each.flat_map(|((commands, _), outcomes)| commands.iter().zip(outcomes));
            let each = each.map(|(command, outcomes)| (pops::followed(&command.0), outcomes));
            pops::compute(computed.as_ref(), each);
            outcomes
        });
        let options = Options {
            wait_policy: waiter.map_or(WaitPolicy::Never, WaitPolicy::AsBatch),
            ..Options::default()
        };
        let mut transaction = Box::pin(cluster.transact(claims, run, options));
        let in_time = timeout(lock_by.saturating_duration_since(now()), &mut transaction).await;
        let outcomes = match in_time {
            Ok(result) => result?,
            Err(_) if *is_in_time.get_or_init(|| false) => transaction.await?,
            // Dropping the transaction releases its locks.
            Err(_) => return Err(RetryReason::Unreached.into()),
        };
        let unsent = in_doubt.channels();
        Ok(Committed { outcomes, unsent })
    }
}

/// Executes the commands of one pipeline, up to one that exceeds a limit or is a long read. That
/// one has no effect, and other routes have room for it.
fn execute(workspace: &mut Workspace<'static>, commands: &[AtomicWrite]) -> Vec<Vec<Outcome>> {
    let (mut all, mut room) = (
        Vec::with_capacity(commands.len()),
        Threshold::RunBytes.get(),
    );
    for AtomicWrite(ops) in commands {
        let limit = match lone_read(ops) {
            Some(read) if seems_long(workspace, read) => break,
            Some(_) => Threshold::LongReply.get().min(room),
            None => usize::MAX,
        };
        let outcomes = workspace.run_write_within(ops, &|bytes| bytes <= limit);
        let is_limit = |outcome: &Outcome| matches!(outcome, Outcome::TooLarge(_));
        // An execution that has missed a page is repeated. It goes on to find the further ones, so
        // that one round trip fetches them all.
        if (outcomes.is_empty() || outcomes.iter().any(is_limit)) && !workspace.has_missing_pages()
        {
            break;
        }
        room = room.saturating_sub(reply_bytes(&outcomes));
        all.push(outcomes);
    }
    all
}

/// Whether a command publishes a message.
fn publishes(command: &AtomicWrite) -> bool {
    let is_message = |op: &Op| matches!(op, Op::Redis(op) if op.message().is_some());
    command.0.iter().any(is_message)
}

/// Whether a read would fetch much while all pipelines wait, only to have its reply dropped.
fn seems_long(workspace: &Workspace<'static>, read: &Read) -> bool {
    let is_long = |key: &Bytes| {
        (workspace.peek(key)).is_some_and(|state| state.len > Threshold::LongReply.get() as u64)
    };
    match read {
        Read::Get(key) => is_long(key),
        Read::GetAll(keys) => keys.iter().any(is_long),
        // The execution has outgrown the limits of a light one, perhaps because of this read.
        _ => workspace.is_heavy,
    }
}
