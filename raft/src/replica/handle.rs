//! The handle of a running replica: what the server and its clients call.

use super::apply::events::{Apply, Asked, Confirmation, Query, Quorum, Waiter};
use super::apply::typed::{QuerySlot, TypedCommand};
use super::consensus::events::Event;
use super::error::{ProposeError, ReadError, TransferError};
use super::flow::admission::{Admission, Admitted};
use super::flow::reply_budget::Charge;
use super::net::clocks::ClockOffset;
use super::proposal::Proposal;
use super::shared::Shared;
use super::snapshot::receive::Receiver;
use super::space::{FullDisk, Space};
use crate::machine::{Machine, TypedMachine};
use crate::measure::{Limit, Stopwatch};
use bytes::Bytes;
use raft_protocol::{NodeId, Term};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use world::clock::{now, timeout, unix_ms};

/// Which limits a command is subject to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Those of [`Replica::propose`].
    Plain,
    /// Those of [`Replica::propose_growing`].
    Growing,
    /// Those of [`Replica::propose_own`].
    Own,
}

/// The handle of a running replica. Cheap to clone.
pub struct Replica<M: Machine> {
    pub(super) shared: Arc<Shared>,
    pub(super) receiver: Receiver,
    /// The version that this handle's last call of [`Replica::changed`] returned.
    seen: AtomicU64,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Replica {
            shared: self.shared.clone(),
            receiver: self.receiver.clone(),
            seen: AtomicU64::new(0),
            machine: PhantomData,
        }
    }
}

impl<M: Machine> Replica<M> {
    pub(super) fn new(shared: Arc<Shared>) -> Replica<M> {
        Replica {
            shared,
            receiver: Receiver::default(),
            seen: AtomicU64::new(0),
            machine: PhantomData,
        }
    }

    /// Replicates a command, and returns the state machine's reply after it is committed and
    /// applied here. Only the leader accepts commands.
    ///
    /// Commands keep the order in which their futures are first polled. They wait while too many
    /// others do ([`Options::max_uncommitted_bytes`](super::Options::max_uncommitted_bytes)), and
    /// fail with [`ProposeError::Busy`] if that lasts until the deadline. `deadline` counts from
    /// now. If the future is dropped, the command may or may not take effect.
    pub async fn propose(&self, command: Bytes, deadline: Duration) -> Result<Bytes, ProposeError> {
        let watch = self.shared.measures.stopwatch();
        self.propose_in(command.into(), Class::Plain, None, deadline, watch)
            .await
    }

    /// Like [`Replica::propose`], for the server's own commands. They have a limit of their own and
    /// never wait for commands of clients, because clients may be waiting for them (during a
    /// migration of a shard).
    pub async fn propose_own(
        &self,
        command: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, ProposeError> {
        let watch = self.shared.measures.stopwatch();
        self.propose_in(command.into(), Class::Own, None, deadline, watch)
            .await
    }

    /// Like [`Replica::propose`], for commands that may make the state grow. Fails with
    /// [`ProposeError::Full`] if no majority of the group has room for this command and all those
    /// in flight.
    pub async fn propose_growing(
        &self,
        command: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, ProposeError> {
        let watch = self.shared.measures.stopwatch();
        self.propose_in(command.into(), Class::Growing, None, deadline, watch)
            .await
    }

    pub(super) async fn propose_in(
        &self,
        command: Proposal,
        class: Class,
        typed: Option<Weak<dyn TypedCommand>>,
        deadline: Duration,
        watch: Stopwatch,
    ) -> Result<Bytes, ProposeError> {
        let shared = &self.shared;
        let admission = match class {
            Class::Plain | Class::Growing => shared.flow.admission(),
            Class::Own => shared.flow.own_admission(),
        };
        let grows = class == Class::Growing;
        let (size, limit) = (command.bytes(), shared.options.max_command());
        if size > limit {
            shared.measures.hit(Limit::RequestSize);
            return Err(ProposeError::TooLarge { size, limit });
        }
        if shared.lifecycle.is_stopping() {
            return Err(ProposeError::Stopped);
        }
        let (reply, answer) = oneshot::channel();
        let event = move |admitted| {
            // Checked after admission: from then on, the bytes in flight include this command.
            if grows && let Some(full) = shared.full_disk(shared.flow.in_flight()) {
                shared.measures.hit(Limit::DiskFull);
                return Err(shared.refusal(full));
            }
            let waiter = Waiter {
                reply,
                typed,
                watch,
                _admitted: admitted,
            };
            let command = command.0;
            Ok(Event::Propose { command, waiter })
        };
        let left = if let Some(place) = shared.raft.try_reserve()
            && let Some(admitted) = admission.try_pass(size)
        {
            place.send(event(admitted)?);
            deadline
        } else {
            // Boxed, because this future is large and few commands need it.
            Box::pin(self.wait_in_line(admission, size, event, deadline)).await?
        };
        match timeout(left, answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ProposeError::Unknown("the replica ended")),
            Err(_) => Err(ProposeError::Unknown("time ran out")),
        }
    }

    /// Waits until a command of `size` bytes is admitted and the Raft task has its event. Returns
    /// what is left of `deadline`. It waits for half of that, to be applied in the rest.
    async fn wait_in_line(
        &self,
        admission: &Admission,
        size: usize,
        event: impl FnOnce(Admitted) -> Result<Event, ProposeError>,
        deadline: Duration,
    ) -> Result<Duration, ProposeError> {
        self.shared.measures.hit(Limit::PendingWrites);
        let end = now() + deadline;
        let enter = admission.pass(size, |admitted| async move {
            let asked = self.shared.raft.ask(event(admitted)?).await;
            asked.then_some(()).ok_or(ProposeError::Stopped)
        });
        let Ok(entered) = timeout(deadline / 2, enter).await else {
            world::mark!("propose: no room until the deadline");
            return Err(ProposeError::Busy);
        };
        entered.unwrap_or(Err(ProposeError::Stopped))?;
        Ok(end.saturating_duration_since(now()))
    }

    /// A disk of the group that is nearly full, or would be after another command of `command`
    /// bytes. It belongs to this member, or to one without which no majority has room. (Commands
    /// that are in the log are applied regardless.)
    pub fn full_disk(&self, command: usize) -> Option<FullDisk> {
        let shared = &self.shared;
        shared.full_disk(shared.flow.in_flight() + command)
    }

    /// A disk of the group without space for `bytes` bytes of rows that arrive one after the other.
    /// Other members report their free space only when they are short of it.
    pub fn full_disk_for_rows(&self, bytes: u64) -> Option<FullDisk> {
        let shared = &self.shared;
        let rows = Space::as_commands(bytes);
        shared.full_disk(shared.flow.in_flight().saturating_add(rows))
    }

    /// The members whose votes count, each with the bytes of rows that its disk can hold. `None`:
    /// this member has not heard that lately, as followers usually have not.
    pub fn capacities(&self) -> BTreeMap<NodeId, Option<u64>> {
        let (space, own) = (&self.shared.space, self.shared.options.node);
        let of = |node| match node == own {
            true => (node, space.capacity()),
            false => (node, space.capacity_of(node, now())),
        };
        self.addresses().into_keys().map(of).collect()
    }

    /// A linearizable read, on any member; see [`Machine::read`]. `deadline` counts from now.
    ///
    /// The answer counts against [`Options::max_reply_bytes`](super::Options::max_reply_bytes)
    /// until it is dropped. Copy what you want to keep.
    pub async fn read(&self, query: Bytes, deadline: Duration) -> Result<Bytes, ReadError> {
        self.read_timed(query, deadline, &Stopwatch::default())
            .await
    }

    pub(super) async fn read_asked(
        &self,
        query: Asked,
        deadline: Duration,
        watch: Stopwatch,
    ) -> Result<Bytes, ReadError> {
        self.read_with(query, Quorum::Before, Confirmation::Quorum, deadline, watch)
            .await
    }

    pub(super) async fn read_with(
        &self,
        query: Asked,
        quorum: Quorum,
        confirmation: Confirmation,
        deadline: Duration,
        watch: Stopwatch,
    ) -> Result<Bytes, ReadError> {
        let (reply, answer) = oneshot::channel();
        let event = Event::Read(Query {
            query,
            reply,
            watch,
            quorum,
            confirmation,
        });
        let read = async {
            if let Some(place) = self.shared.raft.try_reserve() {
                place.send(event);
            } else if !Box::pin(self.shared.raft.ask(event)).await {
                return Err(ReadError::Stopped);
            }
            answer.await.unwrap_or(Err(ReadError::Stopped))
        };
        (timeout(deadline, read).await).unwrap_or(Err(ReadError::Deadline))
    }

    /// Reads the present state of this member, which may be stale. Its limit for unsent replies is
    /// twice that of [`Replica::read`].
    pub async fn inspect(&self, query: Bytes) -> Result<Bytes, ReadError> {
        self.inspect_asked(Asked::Bytes(query)).await
    }

    async fn inspect_asked(&self, query: Asked) -> Result<Bytes, ReadError> {
        let (reply, answer) = oneshot::channel();
        let event = Apply::Inspect(Query::new(query, reply));
        self.shared.apply.send(event);
        answer.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// The leader, if this node knows it, and the term.
    pub fn leader(&self) -> (Option<NodeId>, Term) {
        self.shared.raft.leader()
    }

    /// Whether this node leads and has applied an entry of its own term. Its state then contains
    /// everything that was committed before it became leader.
    pub fn is_leader(&self) -> bool {
        self.shared.is_leader()
    }

    /// Whether this node leads, however far it has applied the log.
    pub fn is_elected(&self) -> bool {
        self.leader().0 == Some(self.shared.options.node)
    }

    /// Log time of the last command applied here, in milliseconds.
    pub fn applied_time(&self) -> u64 {
        self.shared.apply.time_ms()
    }

    /// The log time of a command that is proposed now, in milliseconds. `None` when this node does
    /// not lead.
    pub fn log_time(&self) -> Option<u64> {
        self.is_leader().then(|| self.shared.raft.log_time())
    }

    /// The latest time of day that the clocks of a majority have reached, in milliseconds since
    /// 1970. `None` when this node has not heard a majority lately, as followers usually have not.
    pub fn time_of_day(&self) -> Option<u64> {
        let (node, now_ms) = (self.shared.options.node, unix_ms().max(0) as u64);
        let known = self.shared.members.known();
        self.shared
            .clocks
            .reached(&known.membership, node, now_ms, now())
    }

    /// How far the clock of each voter is ahead of the log time; `None` for one that was not heard
    /// lately. Only an elected member knows that.
    pub fn clock_offsets(&self) -> Option<BTreeMap<NodeId, Option<ClockOffset>>> {
        let log_ms = self.is_elected().then(|| self.shared.raft.log_time())?;
        let least @ most = unix_ms().saturating_sub_unsigned(log_ms);
        let offset = |node: &NodeId| match *node == self.shared.options.node {
            true => (*node, Some(ClockOffset { least, most })),
            false => (*node, self.shared.clocks.offset(*node, log_ms, now())),
        };
        let known = self.shared.members.known();
        Some(known.membership.voters.keys().map(offset).collect())
    }

    /// Resolves when this node is elected, or at once if it was since the last call. Only one task
    /// may wait for this.
    pub async fn next_election(&self) {
        self.shared.raft.next_election().await;
    }

    /// Waits until something was applied, or the role, term or leader has changed, since the last
    /// call on this handle. It may also return without a change.
    pub async fn changed(&self) {
        let version = self
            .shared
            .version
            .changed(self.seen.load(Ordering::Relaxed))
            .await;
        self.seen.store(version, Ordering::Relaxed);
    }

    /// Prepares a planned stop: if this node leads, another member takes over, and the commands
    /// accepted before are answered. Clients then wait for a few round trips instead of an election
    /// timeout. Takes at most about two election timeouts. This node leads no more, unless nobody
    /// else can.
    pub async fn step_aside(&self) {
        let (done, over) = oneshot::channel();
        let options = &self.shared.options;
        let limit = 2 * options.tick * options.election_ticks;
        let step_aside = async {
            if self.shared.raft.ask(Event::StepAside { done }).await {
                let _ = over.await;
            }
        };
        if timeout(limit, step_aside).await.is_err() {
            world::mark!("transfer: not complete when the server stops");
        }
    }

    /// Hands leadership over to this member, or to the one that lacks the least. Returns the new
    /// leader. Takes at most about an election timeout.
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, TransferError> {
        let (done, result) = oneshot::channel();
        match self.shared.raft.ask(Event::Transfer { to, done }).await {
            true => result.await.unwrap_or(Err(TransferError::Stopped)),
            false => Err(TransferError::Stopped),
        }
    }

    /// Stops the replica. Commands that wait get [`ProposeError::Unknown`], and the state is
    /// flushed. The future returned by [`Replica::start`] resolves when that is done, and waits for
    /// changes of the identity that have begun: poll or drop the futures of
    /// [`Replica::set_cluster`] and its like.
    pub fn stop(&self) {
        self.shared.lifecycle.stop();
    }
}

impl<M: TypedMachine> Replica<M> {
    /// Like [`Replica::propose`] and its like, with the reply as a value.
    pub async fn propose_typed(
        &self,
        command: Bytes,
        class: Class,
        deadline: Duration,
    ) -> Result<M::Reply, ProposeError> {
        let watch = self.shared.measures.stopwatch();
        self.propose_typed_timed(command.into(), class, deadline, &watch)
            .await
    }

    /// Like [`Replica::read`], with values. The answer counts against the limit of unsent replies
    /// until its [`Charge`] is dropped.
    pub async fn read_typed(
        &self,
        query: M::Query,
        deadline: Duration,
    ) -> Result<(M::Answer, Charge), ReadError> {
        self.read_typed_timed(query, deadline, &Stopwatch::default())
            .await
    }

    /// Like [`Replica::read_typed_by`], but a leader answers first, from all that it knows to be
    /// committed. It asks a quorum afterwards, and only if `needs_quorum` says so of the answer.
    ///
    /// Such an answer is linearizable. Any other may be stale, because the leader may be deposed.
    /// The caller has to validate it, for example with a command.
    pub async fn read_optimistically(
        &self,
        query: M::Query,
        needs_quorum: fn(&M::Answer) -> bool,
        confirmation: Confirmation,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<(M::Answer, Charge), ReadError> {
        let (began, slot) = (now(), Arc::new(QuerySlot::<M>::new(query)));
        let (typed, assumed) = (Arc::downgrade(&slot), Arc::new(OnceLock::new()));
        let deferred = Quorum::Deferred(assumed.clone());
        let query = Asked::Typed(typed);
        self.read_with(query, deferred, confirmation, deadline, watch.clone())
            .await?;
        let (answer, charge) = slot.take().ok_or(ReadError::Stopped)?;
        if assumed.get().is_some() && needs_quorum(&answer) {
            let left = deadline.saturating_sub(began.elapsed());
            let (nothing, after) = (Asked::Bytes(Bytes::new()), Quorum::After(assumed));
            self.read_with(nothing, after, confirmation, left, watch.clone())
                .await?;
        }
        Ok((answer, charge))
    }

    /// Like [`Replica::inspect`], with values; see [`Replica::read_typed`].
    pub async fn inspect_typed(&self, query: M::Query) -> Result<(M::Answer, Charge), ReadError> {
        let slot = Arc::new(QuerySlot::<M>::new(query));
        let typed = Arc::downgrade(&slot);
        self.inspect_asked(Asked::Typed(typed)).await?;
        slot.take().ok_or(ReadError::Stopped)
    }
}

#[cfg(test)]
#[path = "handle_tests.rs"]
mod tests;
