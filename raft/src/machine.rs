//! The interface between a replica and the state machine that it replicates.

use crate::footprint::{Footprint, Unapplied};
use crate::store::{Rows, StoreError};
use bytes::Bytes;

/// Position of a command in the log, and the log time there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// Index of the entry, from 1.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Log time in milliseconds. It is the sum of the time that each leader has led, not a wall
    /// clock. It never decreases along the log, and all members see the same value.
    pub time_ms: u64,
}

/// A deterministic state machine. All its state is in the rows. What it keeps in memory is a cache
/// that `load` can rebuild. It must not do I/O, read a clock or use random numbers: all members
/// have to compute the same rows and replies.
pub trait Machine: Send + 'static {
    /// Called once, before `load`, with the number of this member in its group. It is meant for
    /// logs and traces: rows and replies must not depend on it.
    fn start(&mut self, node: u64) {
        let _ = node;
    }

    /// Rebuilds the caches from the rows. Called at start, and after a snapshot was installed.
    fn load(&mut self, rows: &Rows) -> Result<(), StoreError>;

    /// The feature level of the state. A server whose build reads less is not made a member.
    fn feature_level(&self) -> u32 {
        0
    }

    /// Whether the state holds nothing that a client or an operator has stored. A sole initial
    /// member discards such a state when it finds that its group existed before it.
    fn is_unused(&self) -> bool {
        false
    }

    /// Whether the first release began the group's log, if [`Machine::first_release`] matters to
    /// this machine. Called at start, after `load`. `commands` are those of the log if that release
    /// has written all of it, and otherwise none.
    fn is_of_first_release(&self, commands: &[Bytes]) -> bool {
        let _ = commands;
        false
    }

    /// Tells a machine without rows that the first release began the group's log, before it applies
    /// a command. The first two releases begin a log with the same bytes and mean different things
    /// by them, so a member that applies the log from its beginning has to know.
    fn first_release(&mut self) {}

    /// Applies one committed command and returns the reply. The reply reaches a client only on the
    /// member that proposed the command.
    ///
    /// A refused command gets a reply. An error ends the replica: the disk has failed or is
    /// corrupt, or this build cannot read the command ([`StoreError::Unreadable`]).
    fn apply(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Bytes, StoreError>;

    /// Reads the rows that a command with this log time will probably need, and hands the result of
    /// each read to [`Rows::prefetch`]. It must not change them. Those that were cold are loaded
    /// side by side, and it is called again. It is only a hint.
    fn look_ahead(&self, rows: &mut Rows, time_ms: u64, command: &[u8]) {
        let _ = (rows, time_ms, command);
    }

    /// What a command can change of the answers to [early reads](crate::footprint), whatever
    /// commands with a footprint come before it. `None`: anything.
    fn footprint(&self, command: &[u8]) -> Option<Footprint> {
        let _ = command;
        None
    }

    /// Whether a command is a *chore*: one that a leader keeps proposing without any client. Chores
    /// do not keep a replica from counting as idle. It is only a hint, and must be cheap.
    fn is_chore(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Answers a query from the current rows. `time_ms` is the log time of the last command applied
    /// ([`LogPosition::time_ms`]). Errors of the rows must be passed on: some only say that the
    /// query will be asked again when its rows are read from the disk.
    fn read(&self, rows: &Rows, time_ms: u64, query: &[u8]) -> Result<Bytes, StoreError>;

    /// A lower bound, in bytes, for the length of the answer to a query, as far as it is cheap to
    /// know. When many replies wait to be sent, long answers are refused before short ones.
    fn least_answer(&self, rows: &Rows, query: &[u8]) -> Result<usize, StoreError> {
        let _ = (rows, query);
        Ok(0)
    }
}

/// A state machine that the process around it calls with values instead of bytes. Commands stay
/// bytes, because they go through the log. Queries, answers and replies never leave the process.
///
/// Each method does what its namesake in [`Machine`] does. In particular both forms of `apply` must
/// change the rows alike: only the member that proposed a command uses the typed one.
pub trait TypedMachine: Machine {
    /// The reply to a command.
    type Reply: Send + 'static;
    /// A query.
    type Query: Send + Sync + 'static;
    /// The answer to a query.
    type Answer: Send + 'static;

    /// See [`Machine::apply`].
    fn apply_typed(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Self::Reply, StoreError>;

    /// See [`Machine::read`].
    fn read_typed(
        &self,
        rows: &Rows,
        time_ms: u64,
        query: &Self::Query,
    ) -> Result<Self::Answer, StoreError>;

    /// Answers a query although some entries up to its read index are not applied. `time_ms` is the
    /// log time at that index. `None`: those entries may change the answer, so it waits for them.
    fn read_early(
        &self,
        rows: &Rows,
        time_ms: u64,
        query: &Self::Query,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Self::Answer>, StoreError> {
        let _ = (rows, time_ms, query, unapplied);
        Ok(None)
    }

    /// See [`Machine::least_answer`].
    fn least_answer_typed(&self, rows: &Rows, query: &Self::Query) -> Result<usize, StoreError>;

    /// The bytes with which an answer counts against the limit of unsent replies.
    fn answer_bytes(answer: &Self::Answer) -> usize;
}
