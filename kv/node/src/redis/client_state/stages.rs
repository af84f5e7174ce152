//! The forms that a request takes between the client state and its connection.
//! [`ClientState::begin`](super::ClientState::begin) turns it into a [`Dispatched`] command.
//! Executing that yields a [`Completion`], and [`ClientState::finish`](super::ClientState::finish)
//! turns this into the [`Output`] for the socket.
//!
//! A command is *under way* from its dispatch until it has its reply. A [`Charge`] is a reservation
//! in the server's memory budget, the [`Account`].

use super::change::Change;
use super::queued::QueuedReplies;
use crate::redis::command_context::{PriorAttempt, ReadFailure};
use crate::redis::scripts::{Caller, Task};
use kv_engine::pops::Pop;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::api::Op;
use world::account::{Account, Charge, Need, Use};
use world::clock::{Duration, Instant};
use world::net::BoxFuture;

/// A reply of up to this many bytes needs no charge: the memory that the connection counts for each
/// command covers it.
pub(in crate::redis) const TINY_REPLY: usize = 512;
/// The most bytes reserved for the growth of a long reply, besides a 32nd of its size.
const MAX_SLACK: usize = 2 << 20;

/// Which commands of a connection may be under way at once. Each must still get the reply that it
/// would get if the one before had ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::redis) enum Phase {
    /// Nothing is under way that others must wait for.
    Any,
    /// Writes, and reads among them: they take effect in the order in which they are begun.
    Write,
    /// Writes that the cluster port forwards to any group. They keep their order among themselves.
    Relay,
    /// The reads of a connection that tracks keys: they take effect in their order.
    Read,
    /// Scripts: they take effect in the order in which they are begun.
    Script,
    /// One command at a time.
    Alone,
}

impl Phase {
    /// Whether a command of phase `next` may begin while commands of this phase are under way.
    pub(in crate::redis) fn goes_with(self, next: Phase) -> bool {
        self == Phase::Any || (self == next && self != Phase::Alone)
    }
}

/// A request after its dispatch: either its reply, or the work that remains.
pub(in crate::redis) enum Dispatched {
    /// The request is answered at once.
    Now(Completion),
    /// The request is answered at once, and then the connection ends.
    Quit(Completion),
    /// The command is executed when the connection polls the future, in this phase.
    Later(Phase, BoxFuture<Completion>),
    /// A read that may share a query with its neighbours: see `ClientState::read_some`.
    Read(Read, Option<PriorAttempt>),
    /// A write that may share a log entry with its neighbours: see `ClientState::write_each`.
    Write(PipelinedWrite),
    /// A script that may be executed together with its neighbours: see `ClientState::run_some`.
    Script(Box<Script>),
}

/// A script that may go together with its neighbours.
pub(in crate::redis) struct Script(pub(in crate::redis) Caller, pub(in crate::redis) Task);

/// A command that writes, or a transaction. Its reply is short.
pub(in crate::redis) struct PipelinedWrite {
    pub(in crate::redis) ops: Vec<Op>,
    /// Set if the write is a transaction.
    pub(super) queued: Option<Box<QueuedReplies>>,
    /// Set if a burst has already tried the write.
    pub(super) prior_attempt: Option<PriorAttempt>,
    /// Set if the write pops elements, which go back unless its reply is sent.
    pub(super) pop: Option<Pop>,
}

/// A command that has ended: its reply, and what it changes in the connection's state.
pub(in crate::redis) struct Completion {
    pub(super) reply: Output,
    /// Boxed, like a long read, because queues of replies move this around.
    pub(super) change: Option<Box<Change>>,
    /// The command was under way, so `finish` has to record its end in the statistics, the timeouts
    /// and tracking. False if it was answered at once, and so was recorded at its dispatch.
    pub(super) counted: bool,
    /// When a command that was under way had its reply.
    pub(in crate::redis) ready: Option<Instant>,
    /// How long the command was blocked, which does not count as latency.
    pub(super) waited: Duration,
    /// The charge for a reply above [`TINY_REPLY`], until the reply is in the outbox.
    pub(super) memory: Option<Box<Charge>>,
    /// The pop whose elements the reply has. They go back unless the reply is sent.
    pub(in crate::redis) pop: Option<Pop>,
}

impl LongRead {
    /// Whether finding the size of the reply takes as long as making the reply.
    pub(super) fn is_of_collection(&self) -> bool {
        matches!(self.read, Read::Words(_) | Read::Dump(_))
    }

    /// Bytes to reserve for the repeated read. Without slack, keys that grow all the time would
    /// never be read.
    pub(super) fn bytes_with_slack(&self) -> usize {
        self.bytes + self.slack
    }

    /// Drops the slack, for a reply that a connection cannot hold with it. False if there was none.
    pub(in crate::redis) fn give_up_slack(&mut self) -> bool {
        std::mem::take(&mut self.slack) > 0
    }

    /// Records that the reply has outgrown its memory again, and has `bytes` now. The faster it
    /// grows, the more slack it gets.
    pub(in crate::redis) fn has_grown(&mut self, bytes: usize) {
        let growth = bytes.saturating_sub(self.bytes);
        (self.bytes, self.slack) = (bytes, bytes / 32 + (2 * growth).min(MAX_SLACK));
    }
}

/// What is sent for a command.
pub(in crate::redis) enum Output {
    /// A reply that is made already.
    Reply(Reply),
    /// The reply to a read that is repeated when there is memory for it.
    Long(Box<LongRead>),
    /// Push messages, which the client gets even if it has asked for no replies.
    Pushes(Vec<Vec<Reply>>),
}

impl Output {
    pub(super) fn reply(&self) -> Option<&Reply> {
        match self {
            Output::Reply(reply) => Some(reply),
            Output::Long(_) | Output::Pushes(_) => None,
        }
    }

    /// Roughly the most bytes that the output takes on the wire.
    pub(in crate::redis) fn size(&self) -> usize {
        match self {
            Output::Reply(reply) => reply.size(),
            Output::Long(read) => read.bytes_with_slack(),
            Output::Pushes(lists) => lists.iter().flatten().map(Reply::size).sum(),
        }
    }
}

/// A read that has to be repeated when there is memory for its long reply.
pub(in crate::redis) struct LongRead {
    /// The size of the reply at the last attempt.
    pub(in crate::redis) bytes: usize,
    /// Further bytes to reserve, in case the reply grows.
    slack: usize,
    pub(super) read: Read,
    pub(super) read_only: bool,
}

impl Completion {
    /// The completion of a *listing*, a command such as `KEYS` or `FT.SEARCH` whose reply is
    /// collected piece by piece. `memory` is the charge that has grown with it.
    pub(super) fn of_listing(reply: Reply, memory: Charge) -> Completion {
        Completion {
            memory: (memory.bytes() > 0).then(|| Box::new(memory)),
            ..Completion::counted(reply)
        }
    }

    /// Bytes of the reply, or 0 for pushes and for a read that has yet to be repeated.
    pub(in crate::redis) fn size(&self) -> usize {
        self.reply.reply().map_or(0, Reply::size)
    }

    /// Charges a reply that has to be kept, whether or not there is room.
    pub(in crate::redis) fn charge(&mut self, account: &Account) {
        if self.memory.is_none()
            && let bytes = self.size()
            && bytes > TINY_REPLY
        {
            let memory = self.memory.insert(account.charge(Use::Replies).into());
            memory.set(bytes);
        }
    }

    /// The completion of a read that is not the first of those executed together. If the server has
    /// no memory to spare for its reply, that is dropped, and the read is repeated later.
    pub(super) fn read_if_room(
        result: Result<Reply, ReadFailure>,
        read: Read,
        read_only: bool,
        account: &Account,
    ) -> Completion {
        let bytes = result.as_ref().map_or(0, Reply::size);
        if bytes <= TINY_REPLY {
            return Completion::read(result, read, read_only);
        }
        let mut memory = account.charge(Use::Replies);
        match memory.try_grow(bytes, Need::Spare) {
            true => Completion {
                memory: Some(memory.into()),
                ..Completion::read(result, read, read_only)
            },
            false => Completion::read(Err(ReadFailure::Long(bytes)), read, read_only),
        }
    }

    /// Whether the command is a read that has yet to be repeated.
    pub(in crate::redis) fn awaits_repeat(&self) -> bool {
        matches!(self.reply, Output::Long(_))
    }

    /// The completion of a command that is answered at once.
    pub(in crate::redis) fn reply(reply: Reply) -> Completion {
        Completion {
            reply: Output::Reply(reply),
            change: None,
            counted: false,
            ready: None,
            waited: Duration::ZERO,
            memory: None,
            pop: None,
        }
    }

    /// The completion of a command that was under way.
    pub(super) fn counted(reply: Reply) -> Completion {
        Completion {
            counted: true,
            ..Completion::reply(reply)
        }
    }

    /// Attaches the command's pop, if it has one and the reply has elements.
    pub(in crate::redis) fn of_pop(mut self, pop: Option<Pop>) -> Completion {
        self.pop = (pop.zip(self.reply.reply())).and_then(|(pop, reply)| pop.replied(reply));
        self
    }

    /// The completion of a read with this result. If the reply was too long, it keeps the read so
    /// that it can be repeated.
    pub(super) fn read(
        result: Result<Reply, ReadFailure>,
        read: Read,
        read_only: bool,
    ) -> Completion {
        let reply = match result {
            Ok(reply) | Err(ReadFailure::Error(reply)) => Output::Reply(reply),
            Err(ReadFailure::Long(bytes)) => Output::Long(Box::new(LongRead {
                bytes,
                slack: bytes / 32 + Threshold::LongReply.get(),
                read,
                read_only,
            })),
        };
        Completion {
            reply,
            counted: true,
            ..Completion::reply(Reply::Null)
        }
    }
}
