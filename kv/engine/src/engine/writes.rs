//! Executes the consecutive writes of a caller, in their order.
//!
//! These are the writes that a burst has not taken or not finished, and writes of the Rust client.
//! The first remaining write goes through the retry loop. Where its route allows, it takes the
//! following ones along: consecutive writes to one group are a *run*, and share a request.
//! Writes that keep changing their group have been offered to `mixed.rs` before, and are offered
//! again after each one that has taken another route.

use super::mixed::outcomes_of;
use super::port::Port;
use super::spread::load::LoadShare;
use super::spread::single::UnderWay;
use super::{Context, Work};
use crate::cluster::{Cluster, ReplyFits};
use crate::failure::Failure;
use crate::job::{Job, PlainJob};
use crate::reply_budget::ReplyBudget;
use crate::retry_loop::{RoutedTask, follow_routes};
use crate::route::{Kind, RetryReason, Route, SenderView, Span, WorkShape};
use crate::shared::ShardAddress;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome, check_write};
use kv_wire::slot;
use kv_wire::step::{AtomicWrite, Share};
use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The result of one write: an outcome for each operation, or its failure.
type Outcomes = Result<Vec<Outcome>, Failure>;

/// Consecutive writes, which together are within the limits of a step. Each is atomic, and gets a
/// result of its own.
pub struct Writes(pub Vec<AtomicWrite>);

/// The operations of one atomic write.
pub struct Write(pub Vec<Op>);

/// A write that takes effect only if its reply fits into the budget and it exceeds no limit. It is
/// executed under locks, where the reply is known before the commit. A result of `None` means that
/// it has had no effect.
pub struct TentativeWrite(pub Vec<Op>, pub Arc<ReplyBudget>);

/// The state of consecutive writes while they are being executed.
struct WriteTask<'a> {
    context: Context<'a>,
    /// The writes that have no result yet. Routes are chosen for the first of them.
    remaining: VecDeque<AtomicWrite>,
    /// The results so far, in the order of the writes.
    results: Vec<Outcomes>,
    /// The cluster's number of shards.
    shards: u32,
    /// The shard in whose session the first remaining write is numbered, and that write's shape.
    first: (ShardId, WorkShape),
    /// Why a shared entry has not executed the first remaining write, if a burst or the previous
    /// run has already tried it.
    retry_reason: Option<RetryReason>,
    /// The reply budget, if this is a [`TentativeWrite`].
    budget: Option<Arc<ReplyBudget>>,
    /// No shared transaction of these writes has failed as a whole.
    may_transact: bool,
    /// The last result has come from another route than [`Route::Shared`]. The obstacle that kept
    /// the writes out of a shared transaction may be past.
    has_left_runs: bool,
    /// The first remaining write has found its keys locked or changing.
    is_contended: bool,
    /// Set once the first remaining write has tried [`Route::SharedAttempt`].
    under_way: Option<UnderWay>,
}

impl Work for Writes {
    type Done = Vec<Outcomes>;

    fn execute(self, context: Context<'_>) -> impl Future<Output = Self::Done> + Send {
        write_each(context, self.0, None)
    }
}

impl Work for Write {
    type Done = Outcomes;

    async fn execute(self, context: Context<'_>) -> Outcomes {
        let mut results = write_each(context, vec![AtomicWrite(self.0)], None).await;
        results.pop().expect("one for each write")
    }
}

impl Work for TentativeWrite {
    type Done = Result<Option<Vec<Outcome>>, Failure>;

    async fn execute(self, context: Context<'_>) -> Self::Done {
        let is_limit = |outcome: &Outcome| matches!(outcome, Outcome::TooLarge(_));
        let mut results = write_each(context, vec![AtomicWrite(self.0)], Some(self.1)).await;
        match results.pop().expect("one for each write") {
            Ok(outcomes) if outcomes.is_empty() || outcomes.iter().any(is_limit) => Ok(None),
            Err(failure) if failure.retry_reason().is_some() => Ok(None),
            outcomes => outcomes.map(Some),
        }
    }
}

/// Executes writes in their order, and returns a result for each. A failure does not keep the later
/// writes from being tried.
async fn write_each(
    context: Context<'_>,
    writes: Vec<AtomicWrite>,
    budget: Option<Arc<ReplyBudget>>,
) -> Vec<Outcomes> {
    let shards = match context.shards().await {
        Ok(shards) => shards,
        Err(failure) => return vec![Err(failure); writes.len()],
    };
    let mut task = WriteTask {
        context,
        results: Vec::with_capacity(writes.len()),
        remaining: writes.into(),
        shards,
        // A placeholder. The loop below sets it for each write.
        first: (0, WorkShape::new(Kind::Write, Span::Shard)),
        retry_reason: context.caller.retry_reason,
        budget,
        may_transact: true,
        has_left_runs: false,
        is_contended: false,
        under_way: None,
    };
    // Each iteration gives at least one write its result.
    while let Some(AtomicWrite(ops)) = task.remaining.front() {
        let result = match task.shape_of(ops) {
            Ok(first) => {
                (task.first, task.is_contended) = (first, false);
                follow_routes(first.1, &mut task).await
            }
            Err(failure) => Err(failure),
        };
        task.under_way = None;
        if let Err(failure) = result {
            task.end_first(Err(failure));
        }
        if std::mem::take(&mut task.has_left_runs)
            && task.may_transact
            && task.remaining.len() > Threshold::FewRuns.get()
        {
            Box::pin(task.as_transaction()).await;
        }
    }
    task.results
}

/// An attempt that succeeds has moved at least one write from `remaining` to `results`.
impl RoutedTask for WriteTask<'_> {
    type Done = ();

    fn view(&self) -> SenderView {
        let (context, (session_shard, _)) = (self.context, self.first);
        let keys = self.remaining[0].0.iter().flat_map(Op::key_list);
        // Without a session, a write that a shared entry refuses costs a log entry. After one
        // failure the next write would probably be refused too, so it goes alone.
        let has_failed = !context.has_sessions() && self.results.last().is_some_and(Result::is_err);
        SenderView {
            has_sessions: context.has_sessions(),
            // `false`: a write is not `read_only`, so on the cluster port it needs the leader.
            may_share: !has_failed && context.shared_with(session_shard, false).is_some(),
            may_join_batch: context.caller.port != Port::Library,
            is_contended: context.has_leader_hint(keys),
        }
    }

    async fn attempt(&mut self, route: Route) -> Result<(), Failure> {
        let result = match (route, self.retry_reason.take()) {
            // A shared entry or transaction has already refused this write. Trying again would cost
            // another one.
            (Route::Shared | Route::SharedAttempt, Some(reason)) => Err(reason.into()),
            (Route::Shared, None) => self.write_shared().await,
            // Boxed, or the future of every write would be as large as these.
            (Route::SharedAttempt, None) => Box::pin(self.share_attempt()).await,
            _ => Box::pin(self.write_first(route)).await,
        };
        if let Err(Failure::Retry(
            reason @ (RetryReason::Locked(_)
            | RetryReason::Met
            | RetryReason::Changed
            | RetryReason::Free),
        )) = result
        {
            self.is_contended = reason != RetryReason::Free;
        }
        result
    }
}

impl WriteTask<'_> {
    /// Validates a write, and returns its session shard and the shape that decides its route.
    fn shape_of(&self, ops: &[Op]) -> Result<(ShardId, WorkShape), Failure> {
        self.context
            .shape_of(ops, self.shards, self.budget.is_some())
    }

    /// Gives the first remaining write its result.
    fn end_first(&mut self, result: Outcomes) {
        self.remaining.pop_front();
        self.results.push(result);
    }

    /// Sends the first remaining writes that are of one group on [`Route::Shared`], as one run.
    async fn write_shared(&mut self) -> Result<(), Failure> {
        let (context, (session_shard, first)) = (self.context, self.first);
        // Waits for earlier writes whose outcome is unknown, so that the run overtakes none.
        context.settle().await?;
        let (to, step_deadline) = context
            .shared_with(session_shard, false)
            .ok_or(RetryReason::Unshared)?;
        let is_plain = |work: WorkShape| work.kind == Kind::Write && work.span != Span::Groups;
        let goes_along = |AtomicWrite(ops): &&AtomicWrite| {
            let judged = self.shape_of(ops);
            judged
                .is_ok_and(|(shard, work)| is_plain(work) && context.destination(shard) == Some(to))
        };
        // A DEL that exceeds a limit is retried shard by shard, so no write may follow it yet.
        let delete = self.remaining.front().filter(|_| !is_plain(first)).cloned();
        if delete
            .as_ref()
            .is_some_and(|AtomicWrite(ops)| check_write(ops).is_err())
        {
            return Err(RetryReason::Limit.into());
        }
        let following = self.remaining.iter().skip(1).filter(|_| delete.is_none());
        let count = 1 + following.take_while(goes_along).count();
        let run = Share::Run(self.remaining.drain(..count).collect());
        world::mark!("write: a run is sent");
        let address = ShardAddress {
            to,
            shard: session_shard,
        };
        let outcome = (context.engine.entries).execute(address, run, step_deadline.until());
        let (written, retry) = match outcome.await {
            Ok(outcome) => outcome,
            Err(failure) => {
                context.note_failed_entry(&step_deadline, &failure);
                // The run has failed as a whole, and perhaps with an unknown outcome. No retry.
                self.results
                    .resize(self.results.len() + count, Err(failure));
                return Ok(());
            }
        };
        // Some limits of a DEL show only when it is executed.
        if let Some(delete) =
            delete.filter(|_| written.iter().flatten().flatten().any(Outcome::fails))
        {
            self.remaining.push_front(delete);
            return Err(RetryReason::Limit.into());
        }
        let has_advanced = !written.is_empty();
        self.results.extend(written.into_iter().map(outcomes_of));
        let Some((reason, left)) = retry else {
            return Ok(());
        };
        world::mark!("write: a part of a run is sent again");
        (left.into_iter().rev()).for_each(|write| self.remaining.push_front(write));
        // The retry reason is about the first write that was left over. If that is a later write
        // than the one being routed, it begins its own retry loop with that reason.
        if !has_advanced {
            return Err(reason.into());
        }
        self.retry_reason = Some(reason);
        Ok(())
    }

    /// Executes the first remaining write on [`Route::SharedAttempt`].
    async fn share_attempt(&mut self) -> Result<(), Failure> {
        let (context, write) = (self.context, &self.remaining[0]);
        let outcomes = (context.share_attempt(write, self.shards, &mut self.under_way)).await?;
        self.end_first(Ok(outcomes));
        self.has_left_runs = true;
        Ok(())
    }

    /// Executes the first remaining write on any other route. As a job, it may take the following
    /// writes along.
    async fn write_first(&mut self, route: Route) -> Result<(), Failure> {
        let (context, ops) = (self.context, self.remaining[0].0.clone());
        let keys = || ops.iter().flat_map(Op::key_list);
        // A staged write may have very many keys, so their shards are not listed.
        let few = keys().filter(|_| route != Route::Staged);
        let named = Vec::from_iter(BTreeSet::from_iter(
            few.map(|key| slot::shard(key, self.shards)),
        ));
        if matches!(route, Route::Alone | Route::Job) {
            check_write(&ops).map_err(Failure::Invalid)?;
        }
        let results = match route {
            Route::Parts => {
                let keys = Vec::from_iter(keys().cloned());
                vec![Ok(vec![Outcome::Reply(
                    context.delete_in_parts(&keys).await?,
                )])]
            }
            Route::Unlocked => vec![self.read_unlocked(&named, &ops).await],
            Route::InTurn => {
                let (session_shard, keys) = (named[0], keys().cloned().collect());
                let write = |cluster: Cluster| async move {
                    cluster.write_in_turn(session_shard, keys, ops).await
                };
                vec![context.call(&named, write).await]
            }
            // The Rust client's writes join no transaction batch.
            Route::Job | Route::Staged if context.caller.port == Port::Library => {
                let write = |cluster: Cluster| async move { cluster.write_locked(ops).await };
                vec![context.call(&named, write).await]
            }
            Route::Job | Route::Staged => {
                context.settle().await?;
                context
                    .execute_jobs(self.jobs(ops), &named, self.is_contended)
                    .await
            }
            _ => vec![context.write_admitted(&named, ops, self.is_contended).await],
        };
        match &results[..] {
            [Err(failure)] => return Err(failure.clone()),
            // The DEL has exceeded a limit that shows only when it is executed.
            [Ok(outcomes)]
                if self.first.1.kind == Kind::Delete && outcomes.iter().any(Outcome::fails) =>
            {
                return Err(RetryReason::Limit.into());
            }
            _ => results
                .into_iter()
                .for_each(|result| self.end_first(result)),
        }
        self.has_left_runs = true;
        Ok(())
    }

    /// The first write as a job, followed by the writes that may share its transaction batch.
    fn jobs(&self, ops: Vec<Op>) -> impl Iterator<Item = Arc<dyn Job>> + Send {
        let first: Arc<dyn Job> = match &self.budget {
            Some(budget) => PlainJob::with_budget(ops, budget.clone()),
            None => PlainJob::new(ops),
        };
        // A sequence of several jobs counts as contended, which would give free keys a leader hint.
        let keys = self.remaining[0].0.iter().flat_map(Op::key_list);
        let is_free = self.first.1.span == Span::Groups
            && !self.is_contended
            && !self.context.has_leader_hint(keys);
        let follows = move |AtomicWrite(ops): &AtomicWrite| -> Option<Arc<dyn Job>> {
            let (_, shape) = self.shape_of(ops).ok()?;
            (!is_free && self.first.1.kind == Kind::Write && shape.kind == Kind::Write)
                .then(|| PlainJob::new(ops.clone()) as _)
        };
        std::iter::once(first).chain(self.remaining.iter().skip(1).map_while(follows))
    }

    /// Executes a read-only transaction on [`Route::Unlocked`]. An empty list of outcomes means
    /// that its replies do not fit into the budget.
    async fn read_unlocked(&self, named: &[ShardId], ops: &[Op]) -> Outcomes {
        let plain = |op: &Op| match op {
            Op::Redis(kv_redis::Op::Read(read)) => Some(read.clone()),
            _ => None,
        };
        let slot = (ops.iter().flat_map(Op::key_list).next()).map(|key| slot::slot(key));
        let reads: Option<Vec<_>> = ops.iter().map(plain).collect();
        // The reads of one shard are atomic in a single query.
        if self.first.1.span == Span::Shard
            && let Some((slot, reads)) = slot.zip(reads)
        {
            let limit = (self.budget.as_ref())
                .map_or(Threshold::LongReply.get(), |budget| budget.uncharged_bytes);
            // `false`: on the cluster port only the leader answers a transaction.
            match self.context.read_in(slot, reads, false, limit).await {
                Ok(replies) => return Ok(replies.into_iter().map(Outcome::Reply).collect()),
                Err(Failure::ReplyTooLong(_) | Failure::TooHeavy | Failure::Invalid(_)) => {}
                Err(failure) => return Err(failure),
            }
        }
        if !self.context.has_sessions() {
            return Err(RetryReason::Limit.into());
        }
        world::mark!("read: a transaction over groups takes no locks");
        let fits: ReplyFits =
            (self.budget.as_ref()).map_or(Arc::new(|_| true), ReplyBudget::as_closure);
        let read = |cluster: Cluster| async move { cluster.read_all_unlocked(ops, fits).await };
        let outcomes = self
            .context
            .call(named, read)
            .await?
            .ok_or(RetryReason::Changed)?;
        match outcomes
            .iter()
            .any(|outcome| matches!(outcome, Outcome::TooLarge(_)))
        {
            true => Err(RetryReason::Limit.into()),
            false => Ok(outcomes),
        }
    }

    /// Executes the first remaining writes in a shared transaction or in lockstep, if that is
    /// quicker than their runs one by one.
    async fn as_transaction(&mut self) {
        let writes = self
            .remaining
            .iter()
            .map(|write| Cow::Borrowed(&write.0[..]));
        let mut share = LoadShare::default();
        let Some(mixed) = self.context.plan_mixed(writes, true, &mut share) else {
            return;
        };
        let progress = mixed.execute(self.context).await;
        self.may_transact = progress.retry_reason != Some(RetryReason::Unshared);
        self.retry_reason = progress.retry_reason;
        for result in progress.results {
            self.end_first(result);
        }
    }
}
