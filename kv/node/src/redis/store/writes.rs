//! Takes the consecutive writes of a connection along their [routes](kv_client::route), in their
//! order. A *run* of writes to one group goes together. A single write is a run of one.

use super::refusal::{Refusal, in_part};
use super::{Kind, Store, are_spread, one_slot};
use crate::redis::routing::{Carried, Entries, Plain};
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome, check_write};
use kv_client::capacity::Size;
use kv_client::route::{self, Next, Route, Span, Stop, View, Work};
use kv_client::step::{Batch, Lane, Share, Written};
use kv_client::{Client, Tried, keys_in, slot};
use kv_redis::{Reply, Write};
use kv_thresholds::Threshold;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use world::clock::now;
use world::random::random_u64;

/// The outcomes of a write, or its error.
pub(in crate::redis) type Outcomes = Result<Vec<Outcome>, Reply>;

/// Consecutive writes on their way.
pub(super) struct Writes {
    /// Those without a result.
    pub(super) rest: VecDeque<Batch>,
    pub(super) done: Vec<Outcomes>,
    /// The cluster's number of shards.
    pub(super) shards: u32,
    /// Counts them among the port's pipelines that go back and forth between groups.
    spread: Option<Arc<()>>,
    /// Gives them their rank in the lines for locked keys, once they have met one.
    ticket: Option<u64>,
}

/// Why the first write without a result has none, and its error if no other route is left.
pub(super) type Stopped = (Stop, Option<Refusal>);

impl Store {
    /// Carries operations out, atomically.
    pub(in crate::redis) async fn write(&self, ops: Vec<Op>) -> Outcomes {
        let mut one = self.write_each(vec![Batch(ops)]).await;
        one.pop().expect("one for each write")
    }

    /// Like [`Store::write`] for each of these, which together are within the limits of a step.
    pub(in crate::redis) async fn write_each(&self, writes: Vec<Batch>) -> Vec<Outcomes> {
        let shards = match self.shards().await {
            Ok(shards) => shards,
            Err(error) => return vec![Err(error); writes.len()],
        };
        let (done, rest) = (Vec::with_capacity(writes.len()), writes.into());
        let mut writes = Writes {
            rest,
            done,
            shards,
            spread: None,
            ticket: None,
        };
        if writes.rest.len() > Threshold::FewRuns.get()
            && self.sends_steps()
            && !self.port.client.has_one_group()
        {
            Box::pin(self.as_transaction(&mut writes)).await;
        }
        // What a stop has chosen for the first write, and how many it has had.
        let (mut chosen, mut stops) = (None, 0);
        while let Some(Batch(ops)) = writes.rest.front() {
            let (home, work) = match self.work_of(ops, shards) {
                Ok(judged) => judged,
                Err(refusal) => {
                    self.end_first(&mut writes, Err(refusal));
                    continue;
                }
            };
            let view = self.view(home, &writes);
            let (taken, before) = (
                chosen.unwrap_or(route::route(work, view)),
                writes.done.len(),
            );
            let stopped = match taken {
                Route::Shared => self.write_shared((home, work), &mut writes).await,
                // Boxed, or the future of every write would be as large as these.
                Route::Older if chosen.is_none() => Box::pin(self.write_older(&mut writes)).await,
                _ => Box::pin(self.write_first(taken, home, &mut writes)).await,
            };
            if writes.done.len() > before {
                (chosen, stops) = (None, 0);
            }
            if let Some(stopped) = stopped {
                stops += usize::from(matches!(stopped.0, Stop::Locked(_)));
                let after = self.after_stop((taken, stops, view), stopped, &mut writes);
                chosen = Box::pin(after).await;
                stops *= usize::from(chosen.is_some());
            }
        }
        writes.done
    }

    /// The next route of the first write. `None`: it has got its error.
    async fn after_stop(
        &self,
        (taken, stops, view): (Route, usize, View),
        (stop, refusal): Stopped,
        writes: &mut Writes,
    ) -> Option<Route> {
        let Batch(ops) = writes.rest.front()?;
        let (_, work) = self.work_of(ops, writes.shards).ok()?;
        // A turn lets the whole run through and a lock only its first write, so it tries longer.
        let stops = if writes.rest.len() > 1 {
            stops / 2
        } else {
            stops
        };
        let refusal = match route::next(taken, stop, stops, work, view) {
            Next::Take(next) => return Some(next),
            Next::AfterTurn(shard) => {
                let keys = keys_in(ops, shard, writes.shards);
                let ticket = *writes.ticket.get_or_insert_with(random_u64);
                let turn = |client| self.port.turns.wait(client, shard, keys, ticket);
                match self.any_group().carry(shard, turn).await {
                    Ok(()) => return Some(taken),
                    Err(refusal) => refusal,
                }
            }
            Next::Refuse => {
                (refusal.unwrap_or(Refusal::Busy)).of(ops.iter().flat_map(Op::key_list))
            }
        };
        self.end_first(writes, Err(refusal));
        None
    }

    /// The lowest shard of a write and what it is, or why this port does not take it.
    pub(super) fn work_of(&self, ops: &[Op], shards: u32) -> Result<(ShardId, Work), Refusal> {
        let keys = || ops.iter().flat_map(Op::key_list);
        if self.port.kind == Kind::Cluster {
            one_slot(keys())?;
        }
        let kind = match ops {
            [Op::Redis(kv_redis::Op::Write(Write::Delete(keys)))] if are_spread(keys) => {
                route::Kind::Delete
            }
            _ if ops.iter().any(returns_value) => route::Kind::WriteWithValue,
            _ => route::Kind::Write,
        };
        if self.is_large(ops) {
            let home = keys().next().map_or(0, |key| slot::shard(key, shards));
            let (span, needs_steps, is_large) = (Span::Groups, true, true);
            return Ok((
                home,
                Work {
                    kind,
                    span,
                    needs_steps,
                    is_large,
                },
            ));
        }
        // A DEL beyond the limits is done in parts.
        if kind != route::Kind::Delete {
            check_write(ops).map_err(Refusal::Invalid)?;
        }
        let (home, span) = self
            .port
            .client
            .span(ops, shards)
            .map_err(Refusal::Invalid)?;
        let needs_steps =
            span != Span::Shard || are_spread(keys()) || ops.iter().any(|op| op.words().is_some());
        Ok((
            home,
            Work {
                kind,
                span,
                needs_steps,
                is_large: false,
            },
        ))
    }

    /// Whether a write takes [`Route::Staged`].
    fn is_large(&self, ops: &[Op]) -> bool {
        match Size::of(ops) {
            Size::Small => false,
            Size::Slow => self.level() >= 4,
            Size::Large => self.level() >= 4 || self.sends_steps(),
        }
    }

    fn view(&self, home: ShardId, writes: &Writes) -> View {
        let has_sessions = self.port.kind == Kind::Proxy;
        // Without a session each refusal costs an entry, and the next write may get the same.
        let has_failed = !has_sessions && writes.done.last().is_some_and(Result::is_err);
        View {
            level: if self.sends_steps() { 3 } else { self.level() },
            has_sessions,
            shares: !has_failed && self.shared_with(home, false).is_some(),
        }
    }

    pub(super) fn end_first(&self, writes: &mut Writes, result: Result<Vec<Outcome>, Refusal>) {
        writes.rest.pop_front();
        writes.done.push(self.told(result));
    }

    /// [`Route::Shared`], for the first writes that are of one group.
    async fn write_shared(
        &self,
        (home, first): (ShardId, Work),
        writes: &mut Writes,
    ) -> Option<Stopped> {
        if let Err(refusal) = self.any_group().settle().await {
            self.end_first(writes, Err(refusal));
            return None;
        }
        let Some((to, allowed)) = self.shared_with(home, false) else {
            return Some((Stop::Unshared, None));
        };
        let group =
            |shard| (self.port.kind == Kind::Proxy).then(|| self.port.client.group_of(shard));
        let own = group(home);
        let is_plain = |work: Work| work.kind == route::Kind::Write && work.span != Span::Groups;
        let goes_along = |Batch(ops): &&Batch| {
            let judged = self.work_of(ops, writes.shards);
            judged.is_ok_and(|(shard, work)| is_plain(work) && group(shard) == own)
        };
        // A DEL that exceeds a limit goes on in parts, so nothing may follow it yet.
        let delete = writes.rest.front().filter(|_| !is_plain(first)).cloned();
        if delete
            .as_ref()
            .is_some_and(|Batch(ops)| check_write(ops).is_err())
        {
            return Some((Stop::Limit, None));
        }
        let behind = writes.rest.iter().skip(1).filter(|_| delete.is_none());
        let count = 1 + behind.take_while(goes_along).count();
        let run = Share::Run(writes.rest.drain(..count).collect());
        world::mark!("write: a run is sent");
        match self
            .port
            .routing
            .entries
            .carry((to, home), run, now() + allowed.left())
            .await
        {
            Carried::Ran(written, _)
                if delete.is_some() && written.iter().flatten().flatten().any(Outcome::fails) =>
            {
                writes.rest.push_front(delete?);
                Some((Stop::Limit, None))
            }
            Carried::Ran(written, stopped) => {
                let told = |written: Written| match written {
                    Ok(none) if none.is_empty() => Ok(vec![Outcome::Reply(Reply::ok())]),
                    written => self.told(written.map_err(Refusal::Full)),
                };
                writes.done.extend(written.into_iter().map(told));
                let (stop, left) = stopped?;
                world::mark!("write: a part of a run is sent again");
                left.into_iter()
                    .rev()
                    .for_each(|write| writes.rest.push_front(write));
                Some((stop, None))
            }
            Carried::Unavailable(why) => {
                allowed.ran_out();
                let late = self.told(Err(Refusal::Unavailable(why)));
                writes.done.resize(writes.done.len() + count, late);
                None
            }
            Carried::Unknown(home, why) => {
                // The entry had the time of its most hurried write.
                if allowed.left() < Entries::LEAST_TIME {
                    allowed.ran_out();
                }
                if self.port.kind == Kind::Proxy {
                    self.doubts.add(Lane::Steps(home));
                }
                let unknown = self.told(Err(Refusal::Unknown(why)));
                writes.done.resize(writes.done.len() + count, unknown);
                None
            }
        }
    }

    /// Any other route, for the first write.
    async fn write_first(
        &self,
        route: Route,
        home: ShardId,
        writes: &mut Writes,
    ) -> Option<Stopped> {
        let (ops, shards) = (writes.rest[0].0.clone(), writes.shards);
        let is_delete = self
            .work_of(&ops, shards)
            .is_ok_and(|(_, work)| work.kind == route::Kind::Delete);
        let result = match (route, &ops[..]) {
            (Route::Parts, [op]) => {
                let keys: Vec<_> = op.key_list().into_iter().cloned().collect();
                let reply = self.delete_in_parts(&keys).await;
                writes.rest.pop_front();
                writes.done.push(
                    reply
                        .map(|reply| vec![Outcome::Reply(reply)])
                        .map_err(|error| in_part(&error)),
                );
                return None;
            }
            (Route::Staged, _) => self.in_a_batch(Plain::new(ops), &[], shards).await.map(Ok),
            _ => self.write_alone(route, home, ops, (shards, true)).await,
        };
        match result {
            // A limit that shows only when it runs.
            Ok(Ok(all)) if is_delete && all.iter().any(Outcome::fails) => Some((Stop::Limit, None)),
            result => self.judge(result, writes),
        }
    }

    /// Takes in what has come of the first write.
    pub(super) fn judge(
        &self,
        result: Result<Tried, Refusal>,
        writes: &mut Writes,
    ) -> Option<Stopped> {
        match result {
            Ok(Err(stop)) => return Some((stop, None)),
            Err(refusal) if refusal.stop().is_some() => {
                return Some((refusal.stop()?, Some(refusal)));
            }
            Ok(Ok(outcomes)) => self.end_first(writes, Ok(outcomes)),
            Err(refusal) => self.end_first(writes, Err(refusal)),
        }
        None
    }

    /// `repeats`: after a refusal that may pass, the cluster port waits and proposes it again.
    pub(super) async fn write_alone(
        &self,
        route: Route,
        home: ShardId,
        ops: Vec<Op>,
        (shards, repeats): (u32, bool),
    ) -> Result<Tried, Refusal> {
        check_write(&ops).map_err(Refusal::Invalid)?;
        let keys = ops.iter().flat_map(Op::key_list);
        let named = Vec::from_iter(BTreeSet::from_iter(
            keys.map(|key| slot::shard(key, shards)),
        ));
        match (route, self.port.kind) {
            (Route::Locks, _) => self
                .in_a_batch(Plain::new(ops), &named, shards)
                .await
                .map(Ok),
            (_, Kind::Cluster) => {
                let slot = one_slot(ops.iter().flat_map(Op::key_list))?;
                self.own_group(slot, home)?.write(ops, repeats).await
            }
            (Route::Older, Kind::Proxy) => {
                self.any_group().settle().await?;
                let write = |client: Client| async move { client.write_older(home, ops).await };
                self.any_group().change(home, write).await
            }
            (_, Kind::Proxy) => {
                let write = |client: Client| async move { client.write_alone(home, ops).await };
                self.any_group().change_across(&named, write).await
            }
        }
    }

    /// Carries out a pipeline that goes back and forth between groups as one transaction, if that
    /// is quicker. It leaves all writes as they are if one of them fails.
    async fn as_transaction(&self, writes: &mut Writes) {
        let judged = writes
            .rest
            .iter()
            .map(|Batch(ops)| self.work_of(ops, writes.shards).ok());
        let plain = |(home, work): (_, Work)| (work.span == Span::Shard).then_some(home);
        let Some(homes) = judged
            .map(|one| plain(one?))
            .collect::<Option<Vec<ShardId>>>()
        else {
            return;
        };
        let mut runs: Vec<_> = homes
            .iter()
            .map(|home| self.port.client.group_of(*home))
            .collect();
        runs.dedup();
        // A transaction takes two entries for each group, or below level 4 for each shard.
        let parts = match self.level() >= 4 {
            true => BTreeSet::from_iter(&runs).len(),
            false => BTreeSet::from_iter(&homes).len(),
        };
        if runs.len() <= Threshold::FewRuns.get().max(2 * parts) {
            return;
        }
        // Many such pipelines would meet at their locks. Their runs share entries instead.
        let spread = writes.spread.insert(self.port.spread.clone());
        if Arc::strong_count(spread) - 1 > Threshold::FewPipelines.get() {
            return;
        }
        world::mark!("write: a pipeline becomes a transaction");
        let all = &*writes.rest.make_contiguous();
        let together = |client: Client| async move { client.write_together(all).await };
        let done = match self.any_group().change_across(&homes, together).await {
            Ok(Some(each)) => each.into_iter().map(Ok).collect(),
            Err(unknown @ Refusal::Unknown(_)) => vec![self.told(Err(unknown)); homes.len()],
            // Nothing has happened, and the reason may concern only some of them.
            Ok(None) | Err(_) => return,
        };
        (writes.done, writes.rest) = (done, VecDeque::new());
    }
}

fn returns_value(op: &Op) -> bool {
    match op {
        Op::Redis(kv_redis::Op::Write(write)) => write.returns_value(),
        Op::Redis(kv_redis::Op::Read(_)) => true,
        _ => false,
    }
}
