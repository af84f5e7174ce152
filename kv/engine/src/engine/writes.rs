//! Takes the consecutive writes of a caller along their routes, in their order. A *run* of writes
//! to one group goes together. A single write is a run of one.

use super::port::Port;
use super::{Context, Work};
use crate::cluster::{Cluster, Fits};
use crate::drive::{Task, drive};
use crate::failure::Failure;
use crate::job::{Job, Plain};
use crate::reply_budget::ReplyBudget;
use crate::route::{Kind, RetryReason, Route, SenderView, Span, WorkShape};
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome, check_write};
use kv_wire::slot;
use kv_wire::step::{AtomicWrite, Share, WriteResult};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

type Outcomes = Result<Vec<Outcome>, Failure>;

/// Consecutive writes, which together are within the limits of a step. Each is atomic.
pub struct Writes(pub Vec<AtomicWrite>);

/// One write.
pub struct Write(pub Vec<Op>);

/// A write that counts only if its reply finds room, and meets no limit. It runs under locks,
/// where the reply is known before the commit. `None`: it has had no effect.
pub struct Tentative(pub Vec<Op>, pub Arc<ReplyBudget>);

/// Consecutive writes on their way.
struct Writing<'a> {
    context: Context<'a>,
    /// Those without a result.
    rest: VecDeque<AtomicWrite>,
    done: Vec<Outcomes>,
    /// The cluster's number of shards.
    shards: u32,
    /// The lowest shard of the first, and what it is.
    first: (ShardId, WorkShape),
    /// What has stopped it in its burst, or in the run of the write before it.
    stopped: Option<RetryReason>,
    /// That of a [`Tentative`].
    room: Option<Arc<ReplyBudget>>,
    /// Counts them among the pipelines that go back and forth between groups.
    spread: Option<Arc<()>>,
    /// It has found its keys locked or changing.
    has_met: bool,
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
        let mut one = write_each(context, vec![AtomicWrite(self.0)], None).await;
        one.pop().expect("one for each write")
    }
}

impl Work for Tentative {
    type Done = Result<Option<Vec<Outcome>>, Failure>;

    async fn execute(self, context: Context<'_>) -> Self::Done {
        let is_limit = |outcome: &Outcome| matches!(outcome, Outcome::TooLarge(_));
        let mut one = write_each(context, vec![AtomicWrite(self.0)], Some(self.1)).await;
        match one.pop().expect("one for each write") {
            Ok(all) if all.is_empty() || all.iter().any(is_limit) => Ok(None),
            Err(failure) if failure.stop().is_some() => Ok(None),
            outcomes => outcomes.map(Some),
        }
    }
}

async fn write_each(
    context: Context<'_>,
    all: Vec<AtomicWrite>,
    room: Option<Arc<ReplyBudget>>,
) -> Vec<Outcomes> {
    let shards = match context.shards().await {
        Ok(shards) => shards,
        Err(failure) => return vec![Err(failure); all.len()],
    };
    let mut writing = Writing {
        context,
        done: Vec::with_capacity(all.len()),
        rest: all.into(),
        shards,
        first: (0, WorkShape::new(Kind::Write, Span::Shard)),
        stopped: context.caller.stopped,
        room,
        spread: None,
        has_met: false,
    };
    if writing.rest.len() > Threshold::FewRuns.get()
        && context.has_sessions()
        && !context.engine.cluster.has_one_group()
    {
        Box::pin(writing.as_transaction()).await;
    }
    while let Some(AtomicWrite(ops)) = writing.rest.front() {
        let result = match writing.shape_of(ops) {
            Ok(first) => {
                (writing.first, writing.has_met) = (first, false);
                drive(first.1, &mut writing).await
            }
            Err(failure) => Err(failure),
        };
        if let Err(failure) = result {
            writing.end_first(Err(failure));
        }
    }
    writing.done
}

/// An attempt that succeeds has given the first writes their results.
impl Task for Writing<'_> {
    type Done = ();

    fn view(&self) -> SenderView {
        let (context, (home, _)) = (self.context, self.first);
        let keys = self.rest[0].0.iter().flat_map(Op::key_list);
        // Without a session each refusal costs an entry, and the next write may get the same.
        let has_failed = !context.has_sessions() && self.done.last().is_some_and(Result::is_err);
        SenderView {
            has_sessions: context.has_sessions(),
            shares: !has_failed && context.shared_with(home, false).is_some(),
            has_rounds: context.caller.port != Port::Library,
            has_met: context.is_noted(keys),
        }
    }

    async fn attempt(&mut self, route: Route) -> Result<(), Failure> {
        let result = match (route, self.stopped.take()) {
            (Route::Shared, Some(stop)) => Err(stop.into()),
            (Route::Shared, None) => self.write_shared().await,
            // Boxed, or the future of every write would be as large as these.
            _ => Box::pin(self.write_first(route)).await,
        };
        if let Err(Failure::Stopped(
            stop @ (RetryReason::Locked(_) | RetryReason::Changed | RetryReason::Free),
        )) = result
        {
            self.has_met = stop != RetryReason::Free;
        }
        result
    }
}

impl Writing<'_> {
    /// See [`Context::shape_of`].
    fn shape_of(&self, ops: &[Op]) -> Result<(ShardId, WorkShape), Failure> {
        self.context.shape_of(ops, self.shards, self.room.is_some())
    }

    fn end_first(&mut self, result: Outcomes) {
        self.rest.pop_front();
        self.done.push(result);
    }

    /// [`Route::Shared`], for the first writes that are of one group.
    async fn write_shared(&mut self) -> Result<(), Failure> {
        let (context, (home, first)) = (self.context, self.first);
        context.settle().await?;
        let (to, allowed) = context
            .shared_with(home, false)
            .ok_or(RetryReason::Unshared)?;
        let is_plain = |work: WorkShape| work.kind == Kind::Write && work.span != Span::Groups;
        let goes_along = |AtomicWrite(ops): &&AtomicWrite| {
            let judged = self.shape_of(ops);
            judged
                .is_ok_and(|(shard, work)| is_plain(work) && context.destination(shard) == Some(to))
        };
        // A DEL that exceeds a limit goes on in parts, so nothing may follow it yet.
        let delete = self.rest.front().filter(|_| !is_plain(first)).cloned();
        if delete
            .as_ref()
            .is_some_and(|AtomicWrite(ops)| check_write(ops).is_err())
        {
            return Err(RetryReason::Limit.into());
        }
        let behind = self.rest.iter().skip(1).filter(|_| delete.is_none());
        let count = 1 + behind.take_while(goes_along).count();
        let run = Share::Run(self.rest.drain(..count).collect());
        world::mark!("write: a run is sent");
        let carried = (context.engine.entries).carry((to, home), run, allowed.until());
        let (written, stopped) = match carried.await {
            Ok(carried) => carried,
            Err(failure) => {
                context.note_failed_entry(&allowed, &failure);
                self.done.resize(self.done.len() + count, Err(failure));
                return Ok(());
            }
        };
        if let Some(delete) =
            delete.filter(|_| written.iter().flatten().flatten().any(Outcome::fails))
        {
            self.rest.push_front(delete);
            return Err(RetryReason::Limit.into());
        }
        let has_advanced = !written.is_empty();
        let outcomes = |written: WriteResult| match written {
            Ok(none) if none.is_empty() => Ok(vec![Outcome::Reply(Reply::ok())]),
            written => written.map_err(Failure::Full),
        };
        self.done.extend(written.into_iter().map(outcomes));
        let Some((stop, left)) = stopped else {
            return Ok(());
        };
        world::mark!("write: a part of a run is sent again");
        (left.into_iter().rev()).for_each(|write| self.rest.push_front(write));
        if !has_advanced {
            return Err(stop.into());
        }
        self.stopped = Some(stop);
        Ok(())
    }

    /// Any other route, for the first write.
    async fn write_first(&mut self, route: Route) -> Result<(), Failure> {
        let (context, ops) = (self.context, self.rest[0].0.clone());
        let keys = || ops.iter().flat_map(Op::key_list);
        let few = keys().filter(|_| route != Route::Staged);
        let named = Vec::from_iter(BTreeSet::from_iter(
            few.map(|key| slot::shard(key, self.shards)),
        ));
        if matches!(route, Route::Alone | Route::Job) {
            check_write(&ops).map_err(Failure::Invalid)?;
        }
        let all = match route {
            Route::Parts => {
                let keys = Vec::from_iter(keys().cloned());
                vec![Ok(vec![Outcome::Reply(
                    context.delete_in_parts(&keys).await?,
                )])]
            }
            Route::Unlocked => vec![self.read_unlocked(&named, &ops).await],
            Route::InTurn => {
                let (home, keys) = (named[0], keys().cloned().collect());
                let write =
                    |cluster: Cluster| async move { cluster.write_in_turn(home, keys, ops).await };
                vec![context.call(&named, write).await]
            }
            Route::Job | Route::Staged if context.caller.port == Port::Library => {
                let write = |cluster: Cluster| async move { cluster.write_locked(ops).await };
                vec![context.call(&named, write).await]
            }
            Route::Job | Route::Staged => {
                context.settle().await?;
                context.as_jobs(self.jobs(ops), &named, self.has_met).await
            }
            _ => vec![context.write_admitted(&named, ops, self.has_met).await],
        };
        match &all[..] {
            [Err(failure)] => return Err(failure.clone()),
            // A limit that shows only when it runs.
            [Ok(all)] if self.first.1.kind == Kind::Delete && all.iter().any(Outcome::fails) => {
                return Err(RetryReason::Limit.into());
            }
            _ => all.into_iter().for_each(|result| self.end_first(result)),
        }
        Ok(())
    }

    /// The first write as a job, and those that may share its round.
    fn jobs(&self, ops: Vec<Op>) -> impl Iterator<Item = Arc<dyn Job>> + Send {
        let first: Arc<dyn Job> = match &self.room {
            Some(room) => Plain::within(ops, room.clone()),
            None => Plain::new(ops),
        };
        let follows = |AtomicWrite(ops): &AtomicWrite| -> Option<Arc<dyn Job>> {
            let (_, shape) = self.shape_of(ops).ok()?;
            (self.first.1.kind == Kind::Write && shape.kind == Kind::Write)
                .then(|| Plain::new(ops.clone()) as _)
        };
        std::iter::once(first).chain(self.rest.iter().skip(1).map_while(follows))
    }

    /// [`Route::Unlocked`]. No outcomes: its replies have no room.
    async fn read_unlocked(&self, named: &[ShardId], ops: &[Op]) -> Outcomes {
        world::mark!("read: a transaction over groups takes no locks");
        let fits: Fits = (self.room.as_ref()).map_or(Arc::new(|_| true), ReplyBudget::judge);
        let look = |cluster: Cluster| async move { cluster.read_all_unlocked(ops, fits).await };
        let all = self
            .context
            .call(named, look)
            .await?
            .ok_or(RetryReason::Changed)?;
        match all.iter().any(|one| matches!(one, Outcome::TooLarge(_))) {
            true => Err(RetryReason::Limit.into()),
            false => Ok(all),
        }
    }

    /// Carries out a pipeline that goes back and forth between groups as one transaction, if that
    /// is quicker. It leaves all writes as they are if one of them fails.
    async fn as_transaction(&mut self) {
        let context = self.context;
        let home = |AtomicWrite(ops): &AtomicWrite| {
            let (home, work) = self.shape_of(ops).ok()?;
            let is_noted = context.is_noted(ops.iter().flat_map(Op::key_list));
            (work.span == Span::Shard && !is_noted).then_some(home)
        };
        let Some(homes) = self.rest.iter().map(home).collect::<Option<Vec<ShardId>>>() else {
            return;
        };
        let mut runs = Vec::from_iter(homes.iter().map(|home| context.destination(*home)));
        runs.dedup();
        // A transaction takes two entries for each group.
        let parts = BTreeSet::from_iter(&runs).len();
        if runs.len() <= Threshold::FewRuns.get().max(2 * parts) {
            return;
        }
        // The runs of many such pipelines share their entries, which is cheaper.
        let spread = self.spread.insert(context.engine.spread.clone());
        if Arc::strong_count(spread) - 1 > Threshold::FewPipelines.get()
            || context.settle().await.is_err()
        {
            return;
        }
        world::mark!("write: a pipeline becomes a transaction");
        let all = &*self.rest.make_contiguous();
        let together = |cluster: Cluster| async move { cluster.write_together(all).await };
        self.done = match context.call(&homes, together).await {
            Ok(Some(each)) => each.into_iter().map(Ok).collect(),
            Err(unknown @ Failure::Unknown(..)) => vec![Err(unknown); homes.len()],
            // Nothing has happened, and the reason may concern only some of them.
            Ok(None) | Err(_) => return,
        };
        self.rest.clear();
    }
}
