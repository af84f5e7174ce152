//! The stages of a request: begun, done, shown.

use super::change::Change;
use super::queued::Queued;
use crate::redis::command_context::{PriorAttempt, ReadFailure};
use crate::redis::scripts::{Caller, Task};
use kv_engine::pops::Pop;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::api::Op;
use world::account::{Account, Charge, Need, Use};
use world::clock::{Duration, Instant};
use world::net::BoxFuture;

/// A reply of up to so many bytes is covered by what its command has in its connection's memory.
pub(in crate::redis) const TINY: usize = 512;
/// Most bytes that are kept free for the growth of a long reply, besides a share of its own.
const MAX_SLACK: usize = 2 << 20;

/// Which commands may be under way at once. The reply to each is as if the one before was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::redis) enum Phase {
    /// Nothing is under way that others must wait for.
    Any,
    /// Writes: they take effect in the order in which they are begun.
    Write,
    /// The same on the cluster port, for those that it carries to any group.
    Relay,
    /// Reads: likewise, or at one moment.
    Read,
    /// Scripts: likewise.
    Script,
    /// One command at a time.
    Alone,
}

impl Phase {
    pub(in crate::redis) fn goes_with(self, next: Phase) -> bool {
        self == Phase::Any || (self == next && self != Phase::Alone)
    }
}

/// What became of a request.
pub(in crate::redis) enum Dispatched {
    /// It is answered at once.
    Now(Completion),
    /// It is answered, and then the connection ends.
    Quit(Completion),
    /// It is carried out when the future is polled.
    Later(Phase, BoxFuture<Completion>),
    /// A read that may share a query with its neighbours: see `Session::read_some`.
    Read(Read, Option<PriorAttempt>),
    /// A write that may share an entry with its neighbours: see `Session::write_each`.
    Write(PipelinedWrite),
    /// A script that may share a round with its neighbours: see `Session::run_some`.
    Script(Box<Script>),
}

/// A script that may go together with its neighbours.
pub(in crate::redis) struct Script(pub(in crate::redis) Caller, pub(in crate::redis) Task);

/// A command that writes, or a transaction. Its reply is short.
pub(in crate::redis) struct PipelinedWrite {
    pub(in crate::redis) ops: Vec<Op>,
    /// Of a transaction.
    pub(super) queued: Option<Box<Queued>>,
    pub(super) tried: Option<PriorAttempt>,
    pub(super) pop: Option<Pop>,
}

/// A reply, and what the connection remembers from now on.
pub(in crate::redis) struct Completion {
    pub(super) reply: Output,
    /// Boxed, like a long read, because queues of replies move this around.
    pub(super) change: Option<Box<Change>>,
    pub(super) counted: bool,
    /// When a command that was under way had its reply.
    pub(in crate::redis) ready: Option<Instant>,
    /// How long it was blocked.
    pub(super) waited: Duration,
    /// The memory of a reply above [`TINY`], until that is in the outbox.
    pub(super) memory: Option<Box<Charge>>,
    /// The pop whose reply it is.
    pub(in crate::redis) pop: Option<Pop>,
}

impl LongRead {
    /// Whether finding the length of its reply takes as long as making that.
    pub(super) fn is_of_collection(&self) -> bool {
        matches!(self.read, Read::Words(_) | Read::Dump(_))
    }

    /// Bytes that its next reply may have. Without slack, keys that grow all the time would never
    /// be read.
    pub(super) fn room(&self) -> usize {
        self.bytes + self.slack
    }

    /// For a reply that a connection cannot hold with its slack. False if it had none.
    pub(in crate::redis) fn give_up_slack(&mut self) -> bool {
        std::mem::take(&mut self.slack) > 0
    }

    /// Takes in that its reply had no room again.
    pub(in crate::redis) fn has_grown(&mut self, bytes: usize) {
        let growth = bytes.saturating_sub(self.bytes);
        (self.bytes, self.slack) = (bytes, bytes / 32 + (2 * growth).min(MAX_SLACK));
    }
}

/// What is sent for a command.
pub(in crate::redis) enum Output {
    /// This reply.
    Reply(Reply),
    /// The reply to a read that is repeated when there is memory for it.
    Long(Box<LongRead>),
    /// Lists for a subscriber, which it gets even if it wants no replies.
    Pushes(Vec<Vec<Reply>>),
}

impl Output {
    pub(super) fn reply(&self) -> Option<&Reply> {
        match self {
            Output::Reply(reply) => Some(reply),
            Output::Long(_) | Output::Pushes(_) => None,
        }
    }

    /// Bytes that it takes on the wire at most, about.
    pub(in crate::redis) fn size(&self) -> usize {
        match self {
            Output::Reply(reply) => reply.size(),
            Output::Long(read) => read.room(),
            Output::Pushes(lists) => lists.iter().flatten().map(Reply::size).sum(),
        }
    }
}

/// A read with a long reply.
pub(in crate::redis) struct LongRead {
    /// Bytes of the reply.
    pub(in crate::redis) bytes: usize,
    slack: usize,
    pub(super) read: Read,
    pub(super) read_only: bool,
}

impl Completion {
    /// A command whose reply may have been collected under this charge.
    pub(super) fn of_listing(reply: Reply, memory: Charge) -> Completion {
        Completion {
            memory: (memory.bytes() > 0).then(|| Box::new(memory)),
            ..Completion::counted(reply)
        }
    }

    /// Bytes of the reply, if it is there.
    pub(in crate::redis) fn size(&self) -> usize {
        self.reply.reply().map_or(0, Reply::size)
    }

    /// Charges a reply that has to be kept, whether or not there is room.
    pub(in crate::redis) fn charge(&mut self, account: &Account) {
        if self.memory.is_none()
            && let bytes = self.size()
            && bytes > TINY
        {
            let memory = self.memory.insert(account.charge(Use::Replies).into());
            memory.set(bytes);
        }
    }

    /// That of a read behind the first of a pipeline. Without room for its reply, it is repeated.
    pub(super) fn read_if_room(
        found: Result<Reply, ReadFailure>,
        read: Read,
        read_only: bool,
        account: &Account,
    ) -> Completion {
        let bytes = found.as_ref().map_or(0, Reply::size);
        if bytes <= TINY {
            return Completion::read(found, read, read_only);
        }
        let mut memory = account.charge(Use::Replies);
        match memory.try_grow(bytes, Need::Spare) {
            true => Completion {
                memory: Some(memory.into()),
                ..Completion::read(found, read, read_only)
            },
            false => Completion::read(Err(ReadFailure::Long(bytes)), read, read_only),
        }
    }

    /// Whether it is a read that has yet to be repeated.
    pub(in crate::redis) fn is_unread(&self) -> bool {
        matches!(self.reply, Output::Long(_))
    }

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

    /// That of a command which was under way.
    pub(super) fn counted(reply: Reply) -> Completion {
        Completion {
            counted: true,
            ..Completion::reply(reply)
        }
    }

    /// The same as the reply to a pop, if it is one.
    pub(in crate::redis) fn of_pop(mut self, pop: Option<Pop>) -> Completion {
        self.pop = (pop.zip(self.reply.reply())).and_then(|(pop, reply)| pop.replied(reply));
        self
    }

    /// That of a read that has found this.
    pub(super) fn read(
        found: Result<Reply, ReadFailure>,
        read: Read,
        read_only: bool,
    ) -> Completion {
        let reply = match found {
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
