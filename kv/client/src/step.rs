//! Steps: numbered requests that may concern several shards of one group. From feature level 3 on.
//!
//! A step belongs to a session of its *home*, one of those shards. Whatever it results in uses up
//! its number and is stored, also a refusal: a late copy must not run when the reason has passed.
//! Logs contain steps and sessions their results, so variants are only appended.

use crate::limits::{bounded, size};
use crate::op::{MAX_BATCH, MAX_BATCH_BYTES, Op, Outcome, check_write};
use crate::txn::{Claim, Look, Parts, Presence, TxnId, check_keys, check_parts};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use serde::{Deserialize, Serialize};

/// Most writes of one [`Step::Run`].
pub const MAX_RUN: usize = Threshold::RunWrites.usual();

/// One of the sessions of a client. Only within one do writes keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// That of the writes to a shard.
    Writes(ShardId),
    /// That of the steps with this home.
    Steps(ShardId),
}

/// A step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Only uses up its number.
    #[default]
    Nothing,
    /// Executes writes in their order, until one meets an [`Obstacle`].
    Run(#[serde(deserialize_with = "bounded")] Vec<Batch>),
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
    /// Like Commit, for a transaction that only moves data or changes deadlines. It may exceed the
    /// quota a little. Level 4.
    Overdraw(TxnId, Parts),
}

/// The operations of one write: all take effect, or none does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch(#[serde(deserialize_with = "bounded")] pub Vec<Op>);

/// What a step did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stepped {
    /// To Nothing.
    Nothing,
    /// To Run: the results of the first writes, and what has stopped the others.
    Ran(Vec<Written>, Option<Obstacle>),
    /// To Begin and Lock: the keys are locked.
    Granted(TxnId, Look),
    /// To a look at keys.
    Looked(Look),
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
}

/// The result of a write. The error is the reason for which the quota refuses it.
pub type Written = Result<Vec<Outcome>, String>;

/// Why a step, or the rest of one, did nothing. It may work under another number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// One of its shards is not served by the group of its home.
    Split,
    /// A transaction has locked one of its keys in this shard.
    Locked(ShardId),
    /// The group has no room for more transactions at the moment.
    Crowded,
    /// Its work, or its reply, is more than the step has left. A coordinator has more.
    Heavy,
}

impl Step {
    /// The operations of its writes.
    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        let writes = match self {
            Step::Run(writes) => &writes[..],
            _ => &[],
        };
        writes.iter().flat_map(|write| &write.0)
    }

    /// Bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        match self {
            Step::Begin(_, claim) | Step::Lock(_, claim) | Step::Widen(_, claim) => {
                claim.keys.keys().map(Bytes::len).sum()
            }
            Step::Commit(_, parts) | Step::Overdraw(_, parts) => {
                parts.values().map(|part| part.bytes()).sum()
            }
            _ => self.ops().map(Op::bytes).sum(),
        }
    }

    /// Whether it may make the stored data grow.
    pub fn stores(&self) -> bool {
        match self {
            Step::Begin(_, claim) | Step::Lock(_, claim) | Step::Widen(_, claim) => {
                claim.stores.is_some()
            }
            Step::Commit(_, parts) | Step::Overdraw(_, parts) => {
                parts.values().any(|part| part.stores())
            }
            _ => self.ops().any(Op::stores),
        }
    }

    /// Whether it is a step of a transaction that needs the time of day.
    pub fn is_dated(&self) -> bool {
        match self {
            Step::Begin(_, claim) | Step::Lock(_, claim) | Step::Widen(_, claim) => claim.dated,
            Step::Commit(_, parts) | Step::Overdraw(_, parts) => {
                parts.values().any(|part| part.is_dated())
            }
            _ => false,
        }
    }

    /// The limits of a step, whatever the state is. Every member looks when it applies one.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check(&self) -> Result<(), String> {
        let writes = match self {
            Step::Run(writes) => writes,
            Step::Begin(_, claim) | Step::Lock(_, claim) | Step::Widen(_, claim) => {
                return check_keys(claim.keys.keys());
            }
            Step::Commit(_, parts) | Step::Overdraw(_, parts) => {
                return check_parts(parts.values());
            }
            Step::Nothing | Step::Yield => return Ok(()),
        };
        let (mut ops, mut bytes) = (0, 0);
        for Batch(write) in writes {
            check_write(write)?;
            if write.iter().any(Op::is_flush) {
                return Err("a flush must be a write of its own".into());
            }
            (ops, bytes) = (ops + write.len(), bytes + size(write));
        }
        if writes.len() > MAX_RUN || ops > MAX_BATCH || bytes > MAX_BATCH_BYTES {
            return Err(format!(
                "a run may have {MAX_RUN} writes, {MAX_BATCH} operations and {MAX_BATCH_BYTES} bytes"
            ));
        }
        Ok(())
    }
}
