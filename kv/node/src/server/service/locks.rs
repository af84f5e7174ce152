//! Requests that take locks or meet them, and their places in the [lock
//! queue](kv_machine::lock_queue).
//!
//! A request waits for half of its time at most. Then the answer is `Busy`: nothing has happened.

use super::KvService;
use crate::server::served::Served;
use ctrler_client::config::ShardId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kv_engine::SenderTimes;
use kv_machine::command::Command;
use kv_machine::lock_queue::Intent;
use kv_machine::query::{Answer, Query};
use kv_machine::reply::Reply;
use kv_machine::write::is_flush;
use kv_redis::level::REFINED_WAITS;
use kv_wire::api::Response;
use kv_wire::step::{LockOwner, Obstacle, Step, StepReply};
use kv_wire::txn::{Call, TxnId, check_keys};
use raft::measure::Stopwatch;
use raft::session::Seq;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, sleep};

/// Whether a step only adds to the locks of large transactions, as empty slices do.
fn lists_locks(step: &Step) -> bool {
    match step {
        Step::LockMore(..) => true,
        Step::Stage { .. } => step.parts().all(|part| part.subjects().next().is_none()),
        _ => false,
    }
}

impl KvService {
    /// Like [`KvService::write`]. A write that meets a lock is proposed again in its turn, if that
    /// comes within `max_wait`.
    pub(super) async fn write_in_turn(
        &self,
        mut command: Cow<'_, Command>,
        grows: bool,
        deadline: Duration,
        max_wait: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let (start, mut left, mut _place) = (now(), deadline, None);
        loop {
            let (again, keys) = match self.write(command, grows, left, watch).await {
                Served::Reply(Reply::Locked(again, keys)) => (again, keys),
                served => return served,
            };
            let intent = match &*again {
                Command::Write { ops, .. } | Command::Execute { ops, .. } if is_flush(ops) => {
                    Intent::Flush
                }
                _ => Intent::Use,
            };
            let shard = again.changes().unwrap_or_default();
            let place = _place.insert(self.shared.lock_queue().join(shard, keys, intent));
            if !Box::pin(place.turn(start + max_wait)).await {
                return Response::Busy.into();
            }
            (command, left) = (Cow::Owned(*again), deadline.saturating_sub(start.elapsed()));
        }
    }

    /// Proposes a step. It never waits, because its session has others after it.
    pub(super) async fn take_step(
        &self,
        shard: ShardId,
        seq: Seq,
        mut step: Arc<Step>,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let (lock_queue, grows) = (self.shared.lock_queue(), step.stores());
        let (name, claims) = match &*step {
            Step::Begin(secret, claim) | Step::Lock(TxnId { secret, .. }, claim) => {
                (Some(*secret), vec![(shard, claim)])
            }
            Step::LockAll(
                LockOwner::Begin(secret) | LockOwner::Lock(TxnId { secret, .. }),
                claims,
            ) => {
                let each = claims.iter().map(|(shard, claim)| (*shard, claim));
                (Some(*secret), each.collect())
            }
            _ => (None, Vec::new()),
        };
        let place = name.map(|name| lock_queue.pass(name, &claims));
        // Members keep all locks in memory.
        if lists_locks(&step) && lock_queue.locked() > 2 * self.capacity.keys {
            step = Arc::default();
        }
        if let Some(Err(queued_shard)) = place {
            step = Arc::new(match queued_shard == shard {
                true => Step::Yield,
                false => Step::YieldIn(queued_shard),
            });
        }
        let seq = Some(seq);
        let command = Cow::Owned(Command::Step { shard, seq, step });
        let served = self.write(command, grows, deadline, watch).await;
        // It has waited for keys that another group has, and will not come back for them.
        if let Some(name) = name
            && let Served::Reply(Reply::Client(response) | Reply::Written(response, _)) = &served
            && let Response::WrongGroup { .. }
            | Response::StepReply(StepReply::Stopped(Obstacle::Split)) = response
        {
            lock_queue.give_up(name);
        }
        served
    }

    /// Answers a scan or a count when the locks that are older than it are gone.
    pub(super) async fn read_all(
        &self,
        query: Query,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let (start, unlocked) = (now(), Query::Unlocked(query.clone().into()));
        let copies = || async {
            let served = self.served_copies().await.into_iter();
            BTreeSet::from_iter(served.map(|copy| (copy.shard, copy.incarnation)))
        };
        let before = match query {
            Query::Sizes { .. } => Some(copies().await),
            _ => None,
        };
        let keys = match self.read(unlocked, deadline, watch).await {
            Ok((Answer::Locked(keys), _charge)) => keys,
            other => return Served::of_read(other),
        };
        // It queues for all keys at once: one after the other, it would wait for newer locks too.
        let passes = |key| async move {
            let place = self.shared.lock_queue().join(0, vec![key], Intent::Use);
            place.turn(start + deadline / 2).await
        };
        let all: FuturesUnordered<_> = keys.into_iter().map(passes).collect();
        if !all.all(std::future::ready).await {
            return Response::Busy.into();
        }
        let answer = self
            .read(query, deadline.saturating_sub(start.elapsed()), watch)
            .await;
        // A count is of all shards. One that has arrived meanwhile may have brought older locks.
        if let Some(before) = before
            && !copies().await.is_subset(&before)
        {
            return Response::Busy.into();
        }
        Served::of_read(answer)
    }

    /// See [`Call::AwaitTime`].
    async fn await_time(&self, unix_ms: u64, deadline: Duration) -> Response {
        let end = now() + deadline / 2;
        while self.replica.is_leader() {
            match self.replica.time_of_day() {
                Some(reached) if reached > unix_ms => return Response::StepReply(StepReply::Done),
                Some(reached) if now() < end => {
                    let behind = Duration::from_millis((unix_ms - reached).saturating_add(1));
                    sleep(behind.min(end.saturating_duration_since(now()))).await;
                }
                _ => return Response::Busy,
            }
        }
        self.not_the_leader()
    }

    pub(super) async fn take_call(
        &self,
        shard: ShardId,
        call: Call,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        match call {
            Call::ReadKeys {
                holder,
                claim,
                room: budget,
            } => {
                if let Err(reason) = check_keys(claim.keys.keys()) {
                    return self.too_large(reason);
                }
                let claim = claim.into();
                let query = Query::ReadKeys {
                    shard,
                    holder,
                    claim,
                    room: budget,
                };
                self.read_keys(shard, query, deadline, watch).await
            }
            Call::Wait {
                keys,
                ticket,
                locks,
            } => {
                self.wait(shard, keys, locks.then_some(ticket), deadline)
                    .await
            }
            Call::Pages(asked) => Served::of_read(
                self.read(Query::Pages(shard, asked.into()), deadline, watch)
                    .await,
            ),
            Call::Await(key, _) => Served::of_read(
                self.read(Query::Presence(shard, key), deadline, watch)
                    .await,
            ),
            Call::Ask(id) => Served::of_read(self.read(Query::Record(id), deadline, watch).await),
            // No full disk refuses the rest of a transaction.
            Call::Tell(id, notice) => {
                let command = Cow::Owned(Command::Notice { shard, id, notice });
                self.write(command, false, deadline, watch).await
            }
            Call::TellAll(notices) => {
                let command = Cow::Owned(Command::Notices(notices));
                self.write(command, false, deadline, watch).await
            }
            // In the simulation such a member stands for one of release 0.5.0.
            Call::NumberedQueue(_) | Call::AgedJobs(..) | Call::AwaitTime(_)
                if self.reads < REFINED_WAITS =>
            {
                Response::Malformed("a request that this version does not know".into()).into()
            }
            Call::AwaitTime(unix_ms) => self.await_time(unix_ms, deadline).await.into(),
            Call::Queue(queue) => self.poll_lock_queue(queue, deadline).await,
            Call::NumberedQueue(poll) => self.poll_lock_queue_numbered(poll, deadline).await,
            Call::Jobs(jobs) => {
                self.take_jobs(shard, jobs, SenderTimes::default(), deadline, watch)
                    .await
            }
            Call::AgedJobs(jobs, ages, left_ms) => {
                let left = Some(Duration::from_millis(left_ms.into()));
                self.take_jobs(shard, jobs, SenderTimes { ages, left }, deadline, watch)
                    .await
            }
            Call::Blocks(asked) => Served::of_read(
                self.read(Query::Blocks(shard, asked.into()), deadline, watch)
                    .await,
            ),
            // A follower hears of changes later, and knows less of the time.
            Call::Questions(_) | Call::Interest(_) | Call::Poll(_) | Call::Search(_)
                if !self.replica.is_elected() =>
            {
                self.not_the_leader().into()
            }
            Call::Questions(questions) => self.answer_each(questions, deadline, watch).await,
            Call::Search(request) => {
                Box::pin(self.take_search(shard, &request, deadline, watch)).await
            }
            Call::Interest(interest) => self.take_interest(&interest).into(),
            Call::Poll(poll) => self.poll_awaited(poll, deadline).await.into(),
        }
    }
}
