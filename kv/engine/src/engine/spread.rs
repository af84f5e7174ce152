//! Lets the *spread* pipelines of a server, whose commands keep changing their group, share one
//! transaction. That takes the same round trips however many commands it has, and keeps their order
//! because all take effect at once.
//!
//! This file decides when the waiting pipelines begin, and `transaction.rs` executes them. Unlike
//! the requests of a [`Batcher`](crate::batcher::Batcher), transactions that overlap in time must
//! not overlap in their keys: a refused lock costs more round trips than the wait. So pipelines
//! wait while a running transaction has one of their keys.
//!
//! Clients that send their next pipeline at once would then form two crowds, of which each waits
//! for the other. So after a transaction, the next one briefly waits for its clients to return.
//!
//! Single writes across groups share such transactions too (`single.rs`). Where the locks would
//! cost more than the round trips (`load.rs`), pipelines go run by run instead (`lockstep.rs`).

pub(super) mod load;
pub(super) mod lockstep;
pub(super) mod single;
mod transaction;

use super::Context;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrite;
use crate::priority::Priority;
use crate::route::RetryReason;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use kv_wire::limits;
use kv_wire::step::AtomicWrite;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, oneshot};
use transaction::Committed;
use world::clock::{Duration, Instant, now, sleep_until, timeout};
use world::sync::{lock, spawn};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Most transactions that run at a time, besides those that have become slow. Further pipelines
/// wait, and share the next.
const MAX_RUNNING: usize = 4;
/// The wait for the clients of a transaction lasts at most its time divided by this.
const RETURN_DIVISOR: u32 = 4;
/// A group that does not answer is avoided for at most this long, and then tried again.
const LONGEST_SILENCE: Duration = Duration::from_secs(60);

/// A hash of the groups that some commands need. No result depends on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct GroupSet(u64);

impl GroupSet {
    fn of(groups: &BTreeSet<GroupId>) -> GroupSet {
        let mix = |hash: u64, group: &GroupId| xxh3_64_with_seed(&group.to_le_bytes(), hash);
        GroupSet(groups.iter().fold(0, mix))
    }
}

/// What a transaction has executed of one pipeline. The other commands have had no effect.
pub(super) struct Executed {
    /// The outcomes of the first commands.
    pub(super) outcomes: Vec<Vec<Outcome>>,
    /// Why the next command was left out. [`RetryReason::Unshared`]: the transaction has failed.
    pub(super) retry_reason: Option<RetryReason>,
    /// The channels whose messages were not known to be sent when the transaction ended.
    unsent: Vec<(ShardId, Bytes)>,
}

/// Where the owner of a pipeline gets its outcomes.
type ExecutedReceiver = oneshot::Receiver<Result<Executed, Failure>>;

/// The commands of one connection, from when they are added until they have their outcomes.
struct Pipeline {
    commands: Arc<[AtomicWrite]>,
    /// How many of the first commands still take part, and why the next one does not.
    count: usize,
    retry_reason: Option<RetryReason>,
    /// The hashes of the keys. They only decide when a transaction begins.
    keys: Vec<u64>,
    bytes: usize,
    priority: Priority,
    /// Without its locks at this moment, the pipeline leaves, and has time for other routes.
    lock_by: Instant,
    deadline: Instant,
    /// Gets an error only if the outcome is unknown, or admission control refuses the transaction.
    done: oneshot::Sender<Result<Executed, Failure>>,
}

impl Pipeline {
    fn is_over(&self) -> bool {
        self.count == 0 || self.done.is_closed() || self.lock_by <= now()
    }

    /// Tells the owner that no command was executed.
    fn give_back(self) {
        let of_first = self.retry_reason.filter(|_| self.count == 0);
        let _ = self.done.send(Ok(Executed {
            outcomes: Vec::new(),
            retry_reason: of_first.or(Some(RetryReason::Unshared)),
            unsent: Vec::new(),
        }));
    }

    fn fail(self, failure: Failure) {
        let _ = self.done.send(Err(failure));
    }
}

/// Hands the result of a transaction to the owners of its pipelines.
fn answer_all(pipelines: Vec<Pipeline>, result: Result<Committed, Failure>) {
    match result {
        Ok(committed) => committed.answer(pipelines),
        Err(unknown @ Failure::Unknown(..)) => {
            for pipeline in pipelines {
                pipeline.fail(unknown.clone());
            }
        }
        // Nothing has taken effect, and the reason may concern only some of the commands.
        Err(_) => pipelines.into_iter().for_each(Pipeline::give_back),
    }
}

/// A transaction for which other pipelines may have to wait.
struct Running {
    number: u64,
    /// The sorted hashes of its keys.
    keys: Vec<u64>,
    /// From then on it is slow, and holds up nobody: it may wait for a lock or a group that the
    /// others do not need.
    slow_at: Instant,
}

#[derive(Default)]
struct State {
    /// Each connection has at most one pipeline here, which bounds the queue.
    waiting: VecDeque<Pipeline>,
    running: Vec<Running>,
    /// How many transactions have begun.
    begun: u64,
    /// How many pipelines will wait once the clients of the last transaction have returned, and
    /// until when they are awaited.
    expected: Option<(usize, Instant)>,
    /// A task is beginning the transactions of the waiting pipelines.
    has_task: bool,
    /// The groups that have let a transaction wait in vain, and have not answered since.
    silent: BTreeSet<GroupId>,
}

impl State {
    /// How many of the first pipelines fit into one transaction whose locks need no slices.
    fn fit(&self) -> usize {
        let (mut keys, mut bytes) = (0, 0);
        let fits = |pipeline: &&Pipeline| {
            (keys, bytes) = (keys + pipeline.keys.len(), bytes + pipeline.bytes);
            keys <= 2 * Threshold::SliceKeys.get() && bytes <= Threshold::RunBytes.get()
        };
        self.waiting.iter().take_while(fits).count().max(1)
    }

    /// Until when the first `count` pipelines wait at most. `None`: they begin now.
    fn waits_until(&self, count: usize) -> Option<Instant> {
        if let Some((expected, until)) = self.expected
            && (count == self.waiting.len() && count < expected && now() < until)
        {
            return Some(until);
        }
        let is_taken =
            |key: &u64| (self.running.iter()).any(|txn| txn.keys.binary_search(key).is_ok());
        let mut keys = self
            .waiting
            .range(..count)
            .flat_map(|pipeline| &pipeline.keys);
        let first_slow = self.running.iter().map(|txn| txn.slow_at).min()?;
        (self.running.len() >= MAX_RUNNING || keys.any(is_taken)).then_some(first_slow)
    }
}

/// The spread pipelines of one server.
pub(super) struct SpreadPipelines {
    /// The cluster, with the timeout of a command.
    cluster: Cluster,
    pub(super) load: load::SpreadLoad,
    state: Mutex<State>,
    /// Notified when a pipeline is added, or a transaction ends.
    changed: Notify,
    created: Instant,
}

impl SpreadPipelines {
    pub(super) fn new(cluster: Cluster) -> Arc<SpreadPipelines> {
        Arc::new(SpreadPipelines {
            cluster,
            load: Default::default(),
            state: Mutex::default(),
            changed: Notify::new(),
            created: now(),
        })
    }

    /// The groups whose commands should stay out of transactions, where they would delay others.
    pub(super) fn silent_groups(&self) -> BTreeSet<GroupId> {
        lock(&self.state).silent.clone()
    }

    /// A fault site for the simulation: commands wait until the end of a short period, so that
    /// those of a few clients arrive together, as those of many do.
    async fn await_others(&self) {
        if world::perhaps!("write: it waits for others to share a transaction") {
            let period = self.cluster.timeout() / 64;
            let periods = self.created.elapsed().div_duration_f64(period) as u32;
            sleep_until(self.created + period * periods.saturating_add(1)).await;
        }
    }

    /// Makes a pipeline of valid commands, and the receiver of their outcomes.
    fn pipeline(
        &self,
        commands: Vec<AtomicWrite>,
        deadline: Instant,
        priority: Priority,
    ) -> (Pipeline, ExecutedReceiver) {
        let (done, receiver) = oneshot::channel();
        let keys = commands
            .iter()
            .flat_map(|command| &command.0)
            .flat_map(Op::key_list);
        let keys = keys.map(|key| xxh3_64(key)).collect();
        // With less than half of the timeout left, a command could not join a shared entry.
        let (whole, left) = (
            self.cluster.timeout(),
            deadline.saturating_duration_since(now()),
        );
        let pipeline = Pipeline {
            count: commands.len(),
            retry_reason: None,
            keys,
            bytes: commands
                .iter()
                .map(|command| limits::size(&command.0))
                .sum(),
            commands: commands.into(),
            priority,
            lock_by: now() + left.saturating_sub(whole / 2).min(whole * 3 / 8),
            deadline,
            done,
        };
        (pipeline, receiver)
    }

    /// Queues a pipeline for the next transaction.
    fn add(self: &Arc<Self>, pipeline: Pipeline) {
        let mut state = lock(&self.state);
        state.waiting.push_back(pipeline);
        match std::mem::replace(&mut state.has_task, true) {
            true => self.changed.notify_one(),
            false => drop(spawn(self.clone().begin_all())),
        }
    }

    /// How long a transaction may take to lock before it counts as slow.
    fn patience(&self) -> Duration {
        let whole = self.cluster.timeout();
        self.cluster.time_for_a_write().clamp(whole / 16, whole / 4)
    }

    /// Begins transactions until no pipeline waits.
    async fn begin_all(self: Arc<Self>) {
        // Whatever woke the first owner may have woken many, so they get a chance to add theirs.
        tokio::task::yield_now().await;
        while let Some(until) = self.begin_ready() {
            let left = until.saturating_duration_since(now());
            let _ = timeout(left, self.changed.notified()).await;
        }
    }

    /// Begins the transactions that need not wait. Returns until when the next one waits at most.
    /// `None`: no pipeline is left, so the task must end.
    fn begin_ready(self: &Arc<Self>) -> Option<Instant> {
        let mut state = lock(&self.state);
        state.running.retain(|txn| now() < txn.slow_at);
        loop {
            while let Some(late) = state.waiting.pop_front_if(|first| first.is_over()) {
                late.give_back();
            }
            state.has_task = !state.waiting.is_empty();
            let lock_by = state.waiting.front()?.lock_by;
            let count = state.fit();
            if let Some(until) = state.waits_until(count) {
                return Some(until.min(lock_by));
            }
            let pipelines = Vec::from_iter(state.waiting.drain(..count));
            let mut keys = Vec::from_iter(pipelines.iter().flat_map(|each| &each.keys).copied());
            keys.sort_unstable();
            let (number, slow_at) = (state.begun, now() + 2 * self.patience());
            (state.begun, state.expected) = (number + 1, None);
            state.running.push(Running {
                number,
                keys,
                slow_at,
            });
            spawn(self.clone().run_to_end(number, pipelines));
        }
    }

    /// Executes pipelines as the transaction with this number, and answers their owners.
    async fn run_to_end(self: Arc<Self>, number: u64, mut pipelines: Vec<Pipeline>) {
        if pipelines.len() > 1 {
            world::mark!("write: several pipelines share a transaction");
        }
        let began = now();
        let result = self.transact(&self.cluster, &mut pipelines).await;
        // This precedes the answers, so that a client which returns at once is not counted twice.
        {
            let mut state = lock(&self.state);
            let wait = began.elapsed().min(self.patience()) / RETURN_DIVISOR;
            state.expected = Some((state.waiting.len() + pipelines.len(), now() + wait));
            state.running.retain(|txn| txn.number != number);
        }
        self.changed.notify_one();
        answer_all(pipelines, result);
    }

    /// Counts the group of a shard as silent until its leader answers.
    fn note_silent(self: &Arc<Self>, shard: ShardId) {
        let group = self.cluster.group_of(shard);
        let Some(group) = group.filter(|group| lock(&self.state).silent.insert(*group)) else {
            return;
        };
        let (spread, cluster) = (self.clone(), self.cluster.with_timeout(LONGEST_SILENCE));
        spawn(async move {
            cluster.probe(shard).await;
            lock(&spread.state).silent.remove(&group);
        });
    }
}

impl Context<'_> {
    /// Executes the valid commands of a spread pipeline in the next shared transaction.
    pub(super) async fn share_transaction(
        self,
        commands: Vec<AtomicWrite>,
        deadline: Instant,
    ) -> Result<Executed, Failure> {
        world::mark!("write: a pipeline becomes a transaction");
        let spread = &self.engine.spread;
        spread.await_others().await;
        let priority = self.engine.cluster.priority_of(&self.caller.time);
        let (pipeline, ended) = spread.pipeline(commands, deadline, priority);
        spread.add(pipeline);
        self.await_executed(ended).await
    }

    /// Waits for the outcomes of a pipeline. The caller's later writes wait for its messages.
    async fn await_executed(self, ended: ExecutedReceiver) -> Result<Executed, Failure> {
        let executed = ended.await;
        let mut executed = executed.unwrap_or_else(|_| Err(Failure::server_stops()))?;
        for (shard, channel) in std::mem::take(&mut executed.unsent) {
            (self.caller.in_doubt).add(InDoubtWrite::Messages(shard, channel));
        }
        Ok(executed)
    }
}
