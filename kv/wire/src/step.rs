//! Steps: numbered requests that may concern several shards of one group. From feature level 3 on.
//!
//! A step belongs to a session of its *home*, one of those shards. Whatever it results in uses up
//! its number and is stored, also a refusal: a late copy must not run when the reason has passed.
//! Logs contain steps and sessions their results, so variants are only appended.

use crate::limits::{bounded, size};
use crate::lock_queue::QueueStatus;
pub use crate::obstacle::Obstacle;
use crate::op::{MAX_BATCH, MAX_BATCH_BYTES, Op, Outcome, check_write};
use crate::question::{AwaitedKeyState, QuestionReply};
use crate::txn::effects::Effects;
use crate::txn::slices::Slice;
use crate::txn::{Claim, Claims, MAX_SHARDS, Part, Parts, Presence, ShardRead, ShardReads, TxnId};
use crate::txn::{check_claims, check_keys, check_parts, check_recorded};
use crate::txn_batch::{JobsReport, MAX_REPORT, Receipt};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::level;
use kv_thresholds::Threshold;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Most writes of one [`Step::Run`].
pub const MAX_RUN: usize = Threshold::RunWrites.usual();
/// A [`Step::Shared`] may have this many times the writes and operations of a run.
pub const SHARED_RUNS: usize = 4;

/// One of the sessions of a client. Only within one do writes keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SessionKey {
    /// That of the writes to a shard.
    Writes(ShardId),
    /// That of the steps with this home.
    Steps(ShardId),
    /// One of those of the [jobs](crate::round::Jobs) for this home.
    Jobs(ShardId, u8),
}

impl SessionKey {
    /// The shard that has the session.
    pub fn shard(self) -> ShardId {
        let (SessionKey::Writes(shard) | SessionKey::Steps(shard) | SessionKey::Jobs(shard, _)) =
            self;
        shard
    }
}

/// A step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Only uses up its number.
    #[default]
    Nothing,
    /// Executes writes in their order, until one meets an [`Obstacle`].
    Run(#[serde(deserialize_with = "bounded")] Vec<AtomicWrite>),
    /// Begins a transaction with this secret: locks the keys of the home, and opens a record.
    Begin(u64, Claim),
    /// Locks the keys of another shard of a transaction.
    Lock(TxnId, Claim),
    /// Decides a transaction, if its record is open.
    Commit(TxnId, Parts),
    /// Meets [`Obstacle::Locked`]. A leader proposes it for a lock that must let others go first.
    Yield,
    /// Locks keys of any shard anew, in the place of those that the transaction holds there. Its
    /// coordinator never waits for them, so they need no order.
    Widen(TxnId, Claim),
    /// Carries out the shares of several connections. An obstacle stops only its own. Level 4.
    Shared(#[serde(deserialize_with = "bounded")] Vec<Share>),
    /// Locks the keys of several shards of one group, all or none. Level 4.
    LockAll(LockOwner, Claims),
    /// Like Commit, and finishes at once in all shards of the home's group. Unless it `adds` data,
    /// it may exceed the quota a little. Level 4.
    CommitAll {
        /// The transaction.
        id: TxnId,
        /// Its changes.
        parts: Parts,
        /// It does more than move data or change deadlines.
        adds: bool,
    },
    /// Like Yield, for another shard than the home. Level 4.
    YieldIn(ShardId),
    /// Locks further keys of its own shard. All that the transaction holds there count as locked
    /// now, so earlier looks are void. Level 4.
    LockMore(TxnId, Claim),
    /// Keeps changes of locked keys in shards of one group, where nobody sees them. They take
    /// effect if the transaction commits, which it must not after a refusal other than
    /// [`Obstacle::Split`]. Level 4.
    Stage {
        /// The transaction.
        id: TxnId,
        /// For each shard, the changes that follow those staged before.
        #[serde(deserialize_with = "bounded")]
        slices: Vec<(ShardId, Slice)>,
        /// See [`Step::CommitAll`].
        adds: bool,
    },
    /// Deletes all keys of these shards, or those in one database. It leaves out a shard that is
    /// elsewhere, moves, has locks, or has keys that must stay. Level 4.
    Flush(BTreeSet<ShardId>, Option<u8>),
    /// Commits a round and stores its receipts in sessions of the home, or does neither. Level 5.
    CommitBatch(
        #[serde(deserialize_with = "bounded")] Vec<Receipt>,
        BatchCommit,
    ),
}

/// How a round takes effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchCommit {
    /// It has taken no locks.
    Effects(Box<Effects>),
    /// See [`Step::CommitAll`].
    Commit {
        /// The transaction.
        id: TxnId,
        /// Its changes.
        parts: Parts,
        /// It does more than move data or change deadlines.
        adds: bool,
    },
}

/// What one connection, or one batch of scripts, has in a [`Step::Shared`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    /// See [`Step::Run`].
    Run(#[serde(deserialize_with = "bounded_writes")] Writes),
    /// Counts as one write without outcomes.
    Effects(Box<Effects>),
}

/// Those of a share. Most connections have one at a time.
pub type Writes = smallvec::SmallVec<AtomicWrite, 1>;

fn bounded_writes<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Writes, D::Error> {
    bounded(deserializer).map(Writes::from_vec)
}

/// Who takes the locks of a [`Step::LockAll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockOwner {
    /// See [`Step::Begin`].
    Begin(u64),
    /// See [`Step::Lock`].
    Lock(TxnId),
    /// See [`Step::Widen`].
    Widen(TxnId),
}

/// The operations of one write: all take effect, or none does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AtomicWrite(#[serde(deserialize_with = "bounded")] pub Vec<Op>);

/// What a step did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepReply {
    /// To Nothing.
    Nothing,
    /// To Run: the results of the first writes, and what has stopped the others.
    Ran(Vec<WriteResult>, Option<Obstacle>),
    /// To Begin and Lock: the keys are locked.
    Granted(TxnId, ShardRead),
    /// To a look at keys.
    KeysRead(ShardRead),
    /// It has taken effect; or the wait is over; or the transaction has a record.
    Done,
    /// The transaction has no record, or no locks here.
    Over,
    /// Nothing happened.
    Stopped(Obstacle),
    /// Nothing happened: the quota refuses it, for this reason.
    Full(String),
    /// Nothing happened: it exceeds this limit, or is not well formed.
    Invalid(String),
    /// To a request for pages: those that exist, with their numbers.
    Pages(Vec<(u64, Bytes)>),
    /// To a wait for a key.
    Seen(Presence),
    /// To Shared: what each share did. A `SET` without options may have no outcome: that is `OK`.
    Shared(Vec<ShareResult>),
    /// To LockAll: the keys are locked. The session keeps no looks.
    GrantedAll(TxnId, ShardReads),
    /// To several notices, or to Flush: whether each shard has carried it out.
    Confirmed(Vec<bool>),
    /// To questions: the answers to the first of them, at least to one.
    Answered(Vec<QuestionReply>),
    /// To a poll of awaited keys: the number of the last change that it tells, and those keys.
    Changed(u64, Vec<(Bytes, AwaitedKeyState)>),
    /// To Round: nothing happened, because the number of a receipt is not the next of its session.
    Misnumbered,
    /// To jobs.
    Report(Box<JobsReport>),
    /// To a poll of the line.
    Standing(Box<QueueStatus>),
    /// To a question about an index.
    Searched(bytes::Bytes),
    /// To a numbered poll of the line, with the blocked keys if it wants them.
    Waiting(Box<QueueStatus>, Vec<Bytes>),
}

/// The results of the first writes of a share, and what has stopped the next. If nothing has, the
/// step had no room for it.
pub type ShareResult = (Vec<WriteResult>, Option<Obstacle>);

/// The result of a write. The error is the reason for which the quota refuses it.
pub type WriteResult = Result<Vec<Outcome>, String>;

impl Share {
    /// Its writes.
    pub fn writes(&self) -> &[AtomicWrite] {
        match self {
            Share::Run(writes) => writes,
            Share::Effects(_) => &[],
        }
    }

    /// The effects of its scripts.
    pub fn effects(&self) -> Option<&Effects> {
        match self {
            Share::Run(_) => None,
            Share::Effects(effects) => Some(effects),
        }
    }

    /// Bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        let written = self.writes().iter().map(|write| size(&write.0));
        written.sum::<usize>() + self.effects().map_or(0, Effects::bytes)
    }
}

impl Step {
    /// The lowest feature level that has it, whatever its operations need.
    pub fn level(&self) -> u32 {
        let own = match self {
            Step::Nothing
            | Step::Run(_)
            | Step::Begin(..)
            | Step::Lock(..)
            | Step::Yield
            | Step::Widen(..)
            | Step::Commit(..) => level::TRANSACTIONS,
            Step::Shared(_) | Step::LockAll(..) | Step::CommitAll { .. } | Step::YieldIn(_) => {
                level::SHARED_STEPS
            }
            Step::LockMore(..) | Step::Stage { .. } | Step::Flush(..) => level::STAGED_WRITES,
            Step::CommitBatch(..) => return level::JOBS,
        };
        self.parts().map(Part::level).fold(own, u32::max)
    }

    /// Those of a [`Step::Shared`].
    pub fn shares(&self) -> &[Share] {
        match self {
            Step::Shared(shares) => shares,
            _ => &[],
        }
    }

    /// What it commits without locks.
    pub fn effects(&self) -> impl Iterator<Item = &Effects> + Clone {
        let own = match self {
            Step::CommitBatch(_, BatchCommit::Effects(effects)) => Some(&**effects),
            _ => None,
        };
        own.into_iter()
            .chain(self.shares().iter().filter_map(Share::effects))
    }

    /// Its writes.
    pub fn writes(&self) -> impl Iterator<Item = &AtomicWrite> {
        let own = match self {
            Step::Run(writes) => &writes[..],
            _ => &[],
        };
        own.iter()
            .chain(self.shares().iter().flat_map(Share::writes))
    }

    /// The operations of its writes.
    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        self.writes().flat_map(|write| &write.0)
    }

    /// Whether it asks for further locks of a transaction that has some.
    pub fn has_locks(&self) -> bool {
        matches!(
            self,
            Step::Lock(..)
                | Step::Widen(..)
                | Step::LockMore(..)
                | Step::LockAll(LockOwner::Lock(_), _)
        )
    }

    /// What it asks to lock.
    pub fn claims(&self) -> impl Iterator<Item = &Claim> {
        let (one, all) = match self {
            Step::Begin(_, claim)
            | Step::Lock(_, claim)
            | Step::Widen(_, claim)
            | Step::LockMore(_, claim) => (Some(claim), None),
            Step::LockAll(_, claims) => (None, Some(claims)),
            _ => (None, None),
        };
        one.into_iter()
            .chain(all.into_iter().flat_map(Claims::values))
    }

    /// The changes of each transaction that it commits.
    pub fn commits(&self) -> impl Iterator<Item = &Parts> {
        let own = match self {
            Step::Commit(_, parts)
            | Step::CommitAll { parts, .. }
            | Step::CommitBatch(_, BatchCommit::Commit { parts, .. }) => Some(parts),
            _ => None,
        };
        own.into_iter()
            .chain(self.effects().map(|effects| &effects.parts))
    }

    /// All changes that it commits or stages.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        let staged = match self {
            Step::Stage { slices, .. } => &slices[..],
            _ => &[],
        };
        let committed = self.commits().flat_map(Parts::values);
        (committed.map(|part| &**part)).chain(staged.iter().map(|(_, slice)| &slice.part))
    }

    /// Bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        let claimed = self.claims().flat_map(|claim| claim.keys.keys());
        (claimed.map(Bytes::len))
            .chain(self.parts().map(Part::bytes))
            .chain(self.ops().map(Op::bytes))
            .sum()
    }

    /// Whether it may make the stored data grow.
    pub fn stores(&self) -> bool {
        self.ops().any(Op::stores)
            || self.claims().any(|claim| claim.stores.is_some())
            || self.parts().any(Part::stores)
    }

    /// Whether it is a step of a transaction that needs the time of day.
    pub fn is_dated(&self) -> bool {
        self.claims().any(|claim| claim.dated) || self.parts().any(Part::is_dated)
    }

    /// The limits of a step, whatever the state is. Every member looks when it applies one.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check(&self) -> Result<(), String> {
        match self {
            Step::Run(_) => self.check_writes(1),
            Step::Shared(_) => self
                .check_effects()
                .and_then(|()| self.check_writes(SHARED_RUNS)),
            Step::CommitBatch(receipts, _) if !receipts.iter().all(Receipt::fits) => {
                Err(format!("a receipt may have {MAX_REPORT} bytes"))
            }
            Step::CommitBatch(_, BatchCommit::Effects(_)) => self.check_effects(),
            Step::Stage { slices, .. } => check_parts(slices.iter().map(|(_, slice)| &slice.part)),
            Step::Begin(_, claim)
            | Step::Lock(_, claim)
            | Step::Widen(_, claim)
            | Step::LockMore(_, claim) => check_keys(claim.keys.keys()),
            Step::LockAll(_, claims) => check_claims(claims),
            Step::Commit(_, parts)
            | Step::CommitAll { parts, .. }
            | Step::CommitBatch(_, BatchCommit::Commit { parts, .. }) => {
                check_recorded(parts.values())
            }
            Step::Flush(shards, _) if shards.len() > MAX_SHARDS => {
                Err(format!("one flush may have {MAX_SHARDS} shards"))
            }
            Step::Flush(_, database) => check_write(&[Op::flush(*database)]),
            Step::Nothing | Step::Yield | Step::YieldIn(_) => Ok(()),
        }
    }

    fn check_effects(&self) -> Result<(), String> {
        check_keys(self.effects().flat_map(Effects::keys))?;
        let parts = self.effects().flat_map(|effects| effects.parts.values());
        check_parts(parts.map(|part| &**part))
    }

    /// The limits of each write, and those of so many `runs` for all.
    fn check_writes(&self, runs: usize) -> Result<(), String> {
        let (mut writes, mut ops, mut bytes) = (0, 0, 0);
        for AtomicWrite(write) in self.writes() {
            check_write(write)?;
            if write.iter().any(Op::is_flush) {
                return Err("a flush must be a write of its own".into());
            }
            (writes, ops, bytes) = (writes + 1, ops + write.len(), bytes + size(write));
        }
        let (most_writes, most_ops) = (runs * MAX_RUN, runs * MAX_BATCH);
        if writes.max(self.shares().len()) > most_writes
            || ops > most_ops
            || bytes > MAX_BATCH_BYTES
        {
            return Err(format!(
                "a run may have {most_writes} writes, {most_ops} operations and {MAX_BATCH_BYTES} bytes"
            ));
        }
        Ok(())
    }
}
