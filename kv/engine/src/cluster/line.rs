//! Requests for a place in the [line](kv_wire::line) of a group's leader.

use super::Cluster;
use super::looks::unexpected;
use super::patience::Patience;
use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_wire::activity::Activity;
use kv_wire::api::{Op, Outcome};
use kv_wire::line::{Queue, Standing, Ticket};
use kv_wire::step::Stepped;
use kv_wire::txn::Call;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use world::Boxed;
use world::clock::unix_ms;
use world::random::random_u64;

/// What a transaction does when others have its keys.
#[derive(Clone, Debug, Default)]
pub enum Waits {
    /// It waits as long as it has time.
    #[default]
    Always,
    /// It ends with [`Stop::Locked`](crate::route::Stop::Locked).
    Never,
    /// It waits for its turn before it asks for any lock. At a lasting lock or a silent group it
    /// ends with [`Stop::Blocked`](crate::route::Stop::Blocked): not all its jobs may need that.
    AsRound(Arc<Seat>),
}

/// A round in the lines.
#[derive(Debug)]
pub struct Seat {
    pub(crate) ticket: Ticket,
    /// The shard that must have its record. If it needs a lower one, it ends with
    /// [`Stop::Split`](crate::route::Stop::Split).
    pub(crate) home: Option<ShardId>,
    pub(crate) heard: Mutex<Heard>,
}

/// What a round has learned while it waited.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    /// See [`Standing::met`].
    pub(crate) met: Option<ShardId>,
    /// The keys at which it is blocked.
    pub(crate) blocked: Vec<Bytes>,
    /// Their whole group is silent.
    pub(crate) is_silent: bool,
}

pub(super) fn still_locked(shard: ShardId) -> Failure {
    Failure::Unavailable(format!("a transaction has locked a key of shard {shard}"))
}

impl Cluster {
    /// A ticket behind all that it knows of, whatever the clocks of their owners say.
    pub(crate) fn ticket(&self) -> Ticket {
        let next = |highest: u64| {
            highest
                .saturating_add(1)
                .max(1000 * unix_ms().max(0) as u64)
        };
        let (Ok(before) | Err(before)) =
            (self.inner.tickets).fetch_update(Relaxed, Relaxed, |highest| Some(next(highest)));
        Ticket {
            time: next(before),
            name: random_u64(),
        }
    }

    /// Polls the line of a shard's group. `None`: its leader takes no tickets.
    pub(crate) async fn poll_line(
        &self,
        shard: ShardId,
        queue: Queue,
    ) -> Result<Option<Standing>, Failure> {
        match self.call(shard, Call::Queue(queue)).await {
            Ok(Stepped::Standing(standing)) => {
                self.inner.tickets.fetch_max(standing.highest, Relaxed);
                Ok(Some(*standing))
            }
            Ok(other) => Err(unexpected(&other)),
            Err(Failure::TooNew(_)) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Gives up a place. Without that it lapses.
    pub(crate) fn leave_line(
        &self,
        shard: ShardId,
        ticket: Ticket,
    ) -> impl Future<Output = ()> + use<> {
        let (cluster, queue) = (self.clone(), place(Vec::new(), ticket));
        async move { drop(cluster.poll_line(shard, queue).await) }
    }

    /// Sends a write of one group, while nobody may lock its keys. So it takes no locks itself,
    /// which would make the writes behind it take them too.
    pub(crate) async fn write_in_turn(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        ops: Vec<Op>,
    ) -> Result<Vec<Outcome>, Failure> {
        let (ticket, patience) = (self.ticket(), Patience::new(self.timeout));
        let _span = world::span!(&Activity::Coordinator(ticket, keys.clone()));
        let left = || self.until(patience.deadline());
        let turn = loop {
            let queue = Queue {
                is_patient: true,
                ..place(keys.clone(), ticket)
            };
            match left().poll_line(shard, queue).await {
                Ok(Some(own)) if own.is_turn => break Ok(()),
                Ok(Some(own)) if !own.is_overtaken => {}
                Ok(_) => break left().await_keys(shard, keys, None).await,
                Err(_) => break Err(still_locked(shard)),
            }
        };
        let written = match turn {
            Ok(()) => left().write_alone(shard, ops).await,
            Err(failure) => Err(failure),
        };
        world::sync::spawn(self.leave_line(shard, ticket));
        written
    }

    /// Waits until channels have got the messages of a commit. The caller's next message would
    /// overtake them, and a subscriber that leaves next would miss them.
    pub(crate) async fn until_sent(&self, channels: Vec<(ShardId, Bytes)>) {
        // If a group stays down, time must be left to tell of the commit.
        let cluster = self.with_timeout(self.timeout * 3 / 4);
        let free = |(shard, channel)| cluster.await_keys(shard, vec![channel], None);
        join_all(channels.into_iter().map(free)).await;
    }

    /// Waits until keys of a shard are free. With its secret, a transaction waits to lock them.
    pub(super) fn await_keys(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        secret: Option<u64>,
    ) -> Boxed<'_, Result<(), Failure>> {
        self.await_turn(shard, keys, secret, Patience::new(self.timeout))
    }

    /// The same in the time of a transaction. See [`Call::Wait`].
    pub(super) fn await_turn(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        secret: Option<u64>,
        patience: Arc<Patience>,
    ) -> Boxed<'_, Result<(), Failure>> {
        Box::pin(async move {
            let wait = Call::Wait {
                keys,
                ticket: secret.unwrap_or_else(random_u64),
                locks: secret.is_some(),
            };
            loop {
                let cluster = self.until(patience.deadline());
                match cluster.call(shard, wait.clone()).await {
                    Ok(answer) => {
                        patience.stands_in_line();
                        if answer == Stepped::Done {
                            return Ok(());
                        }
                    }
                    Err(Failure::Unavailable(_)) => return Err(still_locked(shard)),
                    Err(error) => return Err(error),
                }
            }
        })
    }
}

/// The poll of one that holds no locks.
pub(super) fn place(keys: Vec<Bytes>, ticket: Ticket) -> Queue {
    Queue {
        keys,
        ticket,
        is_in_order: false,
        is_patient: false,
    }
}
