//! Steps: numbered requests that may concern several shards of one group. From feature level 3 on.
//!
//! The engine sends writes and the phases of transactions as [`Step`]s. Each becomes one log entry,
//! which the state machine applies and answers with a [`StepReply`].
//!
//! A step is numbered in a session of one of its shards, its *session shard*, so that retries are
//! idempotent. Every result uses up the number and is stored, even a refusal: a late copy must not
//! execute after the reason for the refusal has passed. Logs contain steps and sessions contain
//! their results, so variants are only appended.
//!
//! A *run* is a list of consecutive writes, and a *share* is what one connection adds to an entry
//! that many share. A *claim* lists a transaction's keys in one shard, and a *part* has its changes
//! there. Its *primary shard* has the record that decides it. "Level 4" is a feature level.

use crate::limits::{bounded, size};
use crate::lock_queue::QueueStatus;
pub use crate::obstacle::Obstacle;
use crate::op::{MAX_BATCH, MAX_BATCH_BYTES, Op, Outcome, check_write};
use crate::question::{AwaitedKeyState, QuestionReply};
use crate::txn::effects::Effects;
use crate::txn::slices::Slice;
use crate::txn::{Claim, Claims, MAX_SHARDS, Part, Parts, Presence, ShardRead, ShardReads, TxnId};
use crate::txn::{check_claims, check_effect_parts, check_keys, check_parts, check_recorded};
use crate::txn_batch::{JobsReport, MAX_REPORT, Receipt};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::level;
use kv_thresholds::Threshold;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Most writes of one [`Step::Run`].
pub const MAX_RUN: usize = Threshold::RunWrites.usual();
/// A [`Step::Shared`] may have this many times the writes and operations of a [`Step::Run`].
pub const SHARED_RUNS: usize = 4;

/// Identifies one of a client's sessions. Writes keep their order only within one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SessionKey {
    /// The session for the writes to this shard.
    Writes(ShardId),
    /// The session for the steps that have this session shard.
    Steps(ShardId),
    /// One of several sessions, with its index, for the [jobs](crate::txn_batch::JobsRequest) on
    /// hot keys that are forwarded to this shard's leader.
    Jobs(ShardId, u8),
}

impl SessionKey {
    /// The shard that stores the session.
    pub fn shard(self) -> ShardId {
        let (SessionKey::Writes(shard) | SessionKey::Steps(shard) | SessionKey::Jobs(shard, _)) =
            self;
        shard
    }
}

/// A request that is numbered in a session, and applied as one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Does nothing but use up its number.
    #[default]
    Nothing,
    /// Executes writes in their order, until one meets an [`Obstacle`].
    Run(#[serde(deserialize_with = "bounded")] Vec<AtomicWrite>),
    /// Begins a transaction with this [secret](TxnId::secret). Locks the claimed keys in the
    /// session shard, which becomes the primary shard, and opens the commit record there.
    Begin(u64, Claim),
    /// Locks a transaction's keys in a shard other than its primary shard.
    Lock(TxnId, Claim),
    /// Commits a transaction with these changes, if its record is still open.
    Commit(TxnId, Parts),
    /// Always results in [`Obstacle::Locked`]. A leader proposes it instead of a lock request that
    /// must let other waiters go first, so that the refusal is stored in the session.
    Yield,
    /// Replaces the locks that a transaction holds in any one shard by those of this claim. The
    /// coordinator never waits for these locks, so they need no order to avoid deadlocks.
    Widen(TxnId, Claim),
    /// Executes the shares of several connections as a group commit. An obstacle stops only the
    /// share that meets it. Level 4.
    Shared(#[serde(deserialize_with = "bounded")] Vec<Share>),
    /// Locks the keys of several shards of one group, all or none. Level 4.
    LockAll(LockOwner, Claims),
    /// Like `Commit`, but also applies the changes at once in all shards of the primary shard's
    /// group. Level 4.
    CommitAll {
        id: TxnId,
        parts: Parts,
        /// Whether the transaction adds data. One that only moves data or changes deadlines may
        /// exceed the quota a little.
        adds: bool,
    },
    /// Like `Yield`, but names a shard other than the session shard as locked. Level 4.
    YieldIn(ShardId),
    /// Locks further keys in the session shard. All keys that the transaction holds there count as
    /// locked at this moment, so its earlier shard reads are void. Level 4.
    LockMore(TxnId, Claim),
    /// Stores changes of locked keys in shards of one group, invisible to readers. They take effect
    /// if the transaction commits. It must not commit after this step was refused, except with
    /// [`Obstacle::Split`]. Level 4.
    Stage {
        id: TxnId,
        /// For each shard, the changes that follow those staged before.
        #[serde(deserialize_with = "bounded")]
        slices: Vec<(ShardId, Slice)>,
        /// Whether the transaction adds data, as in [`Step::CommitAll`].
        adds: bool,
    },
    /// Deletes the keys of one database in these shards, or of all databases for `None`. Skips a
    /// shard that is in another group, is moving, has locks, or has keys that must stay. Level 4.
    Flush(BTreeSet<ShardId>, Option<u8>),
    /// Commits a *transaction batch*, the jobs of many clients as one transaction, and stores their
    /// replies as receipts in sessions of the session shard, or does neither. Level 5.
    CommitBatch(
        #[serde(deserialize_with = "bounded")] Vec<Receipt>,
        BatchCommit,
    ),
}

/// How a transaction batch commits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchCommit {
    /// The batch was executed optimistically, and commits if its read set is unchanged.
    Effects(Box<Effects>),
    /// The batch holds locks, and commits like [`Step::CommitAll`].
    Commit {
        id: TxnId,
        parts: Parts,
        /// Whether the batch adds data, as in [`Step::CommitAll`]. If not, it may exceed the quota
        /// a little.
        adds: bool,
    },
}

/// What one connection, or one batch of scripts, contributes to a [`Step::Shared`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    /// Writes that are executed in order, as in [`Step::Run`].
    Run(#[serde(deserialize_with = "bounded_writes")] Writes),
    /// The effects of optimistically executed scripts. They count as one write without outcomes.
    Effects(Box<Effects>),
}

/// The writes of a share. Most connections have one at a time, which needs no allocation.
pub type Writes = smallvec::SmallVec<AtomicWrite, 1>;

fn bounded_writes<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Writes, D::Error> {
    bounded(deserializer).map(Writes::from_vec)
}

/// The transaction that takes the locks of a [`Step::LockAll`], and the phase that it is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockOwner {
    /// A new transaction with this secret, as in [`Step::Begin`].
    Begin(u64),
    /// An open transaction that locks further shards, as in [`Step::Lock`].
    Lock(TxnId),
    /// An open transaction that replaces its locks, as in [`Step::Widen`].
    Widen(TxnId),
}

/// The operations of one write: all take effect, or none does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AtomicWrite(#[serde(deserialize_with = "bounded")] pub Vec<Op>);

/// The read that these operations consist of, if they are a single one. A share has such "writes"
/// for the reads that a pipeline has between its writes.
#[inline]
pub fn lone_read(ops: &[Op]) -> Option<&kv_redis::Read> {
    match ops {
        [Op::Redis(kv_redis::Op::Read(read))] => Some(read),
        _ => None,
    }
}

/// The answer to a [`Step`], or to a [`Call`](crate::txn::Call).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepReply {
    /// To [`Step::Nothing`].
    Nothing,
    /// To [`Step::Run`]: the results of the first writes, and the obstacle that has stopped the
    /// rest, if any.
    Ran(Vec<WriteResult>, Option<Obstacle>),
    /// To [`Step::Begin`] and [`Step::Lock`]: the keys are locked, and these are their states.
    Granted(TxnId, ShardRead),
    /// To `Call::ReadKeys`.
    KeysRead(ShardRead),
    /// The request has taken effect, or the wait is over. To `Call::Ask`: the transaction has a
    /// record.
    Done,
    /// What the request refers to is gone: the transaction's record, its locks in this shard, the
    /// version of a key whose pages are fetched, or a set of awaited keys.
    Over,
    /// Nothing happened, because of this obstacle.
    Stopped(Obstacle),
    /// Nothing happened: the quota refuses the step, for this reason.
    Full(String),
    /// Nothing happened: the step exceeds the limit that the text names, or is malformed.
    Invalid(String),
    /// To `Call::Pages` and `Call::Blocks`: the nodes of the collection or the pieces of the string
    /// that exist, each with its number.
    Pages(Vec<(u64, Bytes)>),
    /// To `Call::Await`.
    Presence(Presence),
    /// To [`Step::Shared`]: the result of each share. A `SET` without options may have no outcome,
    /// which stands for `OK`.
    Shared(Vec<ShareResult>),
    /// To [`Step::LockAll`]: the keys are locked. The session does not store the shard reads, so
    /// the answer to a retry is without them.
    GrantedAll(TxnId, ShardReads),
    /// To `Call::TellAll` and [`Step::Flush`]: for each shard, whether it has executed the request.
    Confirmed(Vec<bool>),
    /// To `Call::Questions`: the answers to a prefix of the questions, at least to one.
    Answered(Vec<QuestionReply>),
    /// To `Call::Poll`: the number of the last change that is reported, and the changed keys.
    Changed(u64, Vec<(Bytes, AwaitedKeyState)>),
    /// To [`Step::CommitBatch`]: nothing happened, because the number of a receipt is not the next
    /// one in its session.
    Misnumbered,
    /// To `Call::Jobs` and `Call::AgedJobs`.
    Report(Box<JobsReport>),
    /// To `Call::Queue`.
    QueueStatus(Box<QueueStatus>),
    /// To `Call::Search`: the encoded answer.
    Searched(bytes::Bytes),
    /// To `Call::NumberedQueue`: the status, and the blocked keys if the poll has asked for them.
    NumberedQueueStatus(Box<QueueStatus>, Vec<Bytes>),
}

/// The results of the first writes of a share, and the obstacle that has stopped the next one. If
/// writes remain without an obstacle, the step had no room for them.
pub type ShareResult = (Vec<WriteResult>, Option<Obstacle>);

/// The outcomes of a write, or the reason for which the quota refuses it.
pub type WriteResult = Result<Vec<Outcome>, String>;

impl Share {
    /// The share's writes. A share of scripts has none.
    #[inline]
    pub fn writes(&self) -> &[AtomicWrite] {
        match self {
            Share::Run(writes) => writes,
            Share::Effects(_) => &[],
        }
    }

    /// The effects of the share's scripts, or `None` for a share of writes.
    pub fn effects(&self) -> Option<&Effects> {
        match self {
            Share::Run(_) => None,
            Share::Effects(effects) => Some(effects),
        }
    }

    /// The bytes of the share's keys and values.
    pub fn bytes(&self) -> usize {
        let written = self.writes().iter().map(|write| size(&write.0));
        written.sum::<usize>() + self.effects().map_or(0, Effects::bytes)
    }
}

impl Step {
    /// The lowest feature level that has this step and its changes. Its operations may need a
    /// higher one.
    pub fn level(&self) -> u32 {
        let step_level = match self {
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
            Step::CommitBatch(..) => level::JOBS,
        };
        self.parts().map(Part::level).fold(step_level, u32::max)
    }

    /// The shares of a [`Step::Shared`]. Other steps have none.
    pub fn shares(&self) -> &[Share] {
        match self {
            Step::Shared(shares) => shares,
            _ => &[],
        }
    }

    /// The effects that the step commits optimistically, without locks.
    pub fn effects(&self) -> impl Iterator<Item = &Effects> + Clone {
        let batch_effects = match self {
            Step::CommitBatch(_, BatchCommit::Effects(effects)) => Some(&**effects),
            _ => None,
        };
        batch_effects
            .into_iter()
            .chain(self.shares().iter().filter_map(Share::effects))
    }

    /// The step's writes, including those in its shares.
    pub fn writes(&self) -> impl Iterator<Item = &AtomicWrite> {
        let run_writes = match self {
            Step::Run(writes) => &writes[..],
            _ => &[],
        };
        run_writes
            .iter()
            .chain(self.shares().iter().flat_map(Share::writes))
    }

    /// The operations of all the step's writes.
    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        self.writes().flat_map(|write| &write.0)
    }

    /// Whether the step asks for further locks for a transaction that already holds some.
    pub fn has_locks(&self) -> bool {
        matches!(
            self,
            Step::Lock(..)
                | Step::Widen(..)
                | Step::LockMore(..)
                | Step::LockAll(LockOwner::Lock(_), _)
        )
    }

    /// The claims that the step asks to lock.
    pub fn claims(&self) -> impl Iterator<Item = &Claim> {
        let (single, several) = match self {
            Step::Begin(_, claim)
            | Step::Lock(_, claim)
            | Step::Widen(_, claim)
            | Step::LockMore(_, claim) => (Some(claim), None),
            Step::LockAll(_, claims) => (None, Some(claims)),
            _ => (None, None),
        };
        single
            .into_iter()
            .chain(several.into_iter().flat_map(Claims::values))
    }

    /// The write set of each transaction that the step commits.
    pub fn commits(&self) -> impl Iterator<Item = &Parts> {
        let locked_parts = match self {
            Step::Commit(_, parts)
            | Step::CommitAll { parts, .. }
            | Step::CommitBatch(_, BatchCommit::Commit { parts, .. }) => Some(parts),
            _ => None,
        };
        locked_parts
            .into_iter()
            .chain(self.effects().map(|effects| &effects.parts))
    }

    /// All changes that the step commits or stages.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        let staged = match self {
            Step::Stage { slices, .. } => &slices[..],
            _ => &[],
        };
        let committed = self.commits().flat_map(Parts::values);
        (committed.map(|part| &**part)).chain(staged.iter().map(|(_, slice)| &slice.part))
    }

    /// The bytes of the step's keys and values.
    pub fn bytes(&self) -> usize {
        let claimed = self.claims().flat_map(|claim| claim.keys.keys());
        (claimed.map(Bytes::len))
            .chain(self.parts().map(Part::bytes))
            .chain(self.ops().map(Op::bytes))
            .sum()
    }

    /// Whether the step may make the stored data grow.
    pub fn stores(&self) -> bool {
        self.ops().any(Op::stores)
            || self.claims().any(|claim| claim.stores.is_some())
            || self.parts().any(Part::stores)
    }

    /// Whether the step belongs to a transaction that needs the wall-clock time. A leader proposes
    /// it only if it knows that time from a majority's clocks.
    pub fn is_dated(&self) -> bool {
        self.claims().any(|claim| claim.dated) || self.parts().any(Part::is_dated)
    }

    /// Checks the limits of a step that do not depend on the stored data. Every member does so when
    /// it applies the step.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check(&self) -> Result<(), String> {
        match self {
            // The argument multiplies the limits of one run.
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
        check_effect_parts(parts.map(|part| &**part))
    }

    /// Checks each write, and all of them together against `runs` times the limits of a
    /// [`Step::Run`].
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
