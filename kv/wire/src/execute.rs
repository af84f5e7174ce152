//! Executes the operations of a write, atomically.
//!
//! The state machine runs this code on its rows when it applies an entry, and the coordinator of a
//! transaction runs it on its workspace. All members must compute the same results from the same
//! log, so nothing here may change within a released feature level.

use crate::op::{MAX_BATCH_BYTES, MAX_VALUE, Op, Outcome};
use bytes::Bytes;
use kv_redis::op::{Condition, Lifetime, SetReply};
use kv_redis::{KeyspaceMut, Write};

/// Most bytes of the current value that the reply to a failed comparison contains.
pub const MAX_ACTUAL: usize = 4 << 10;

/// The error with which a member refuses a command that exceeds its
/// [budget](kv_thresholds::Threshold::LightWork) of some milliseconds. A coordinator then executes
/// the command, outside the group's log.
pub const HEAVY: &str = "the command is too much work for one log entry or one read";

/// The beginning of the error with which a member refuses to send a value above [`MAX_VALUE`].
pub const LONG_VALUE: &str = "the value is too long for one answer";

/// The whole [`LONG_VALUE`] error, for a client that cannot fetch a value of `len` bytes in parts.
pub fn long_value(len: u64) -> String {
    format!("{LONG_VALUE}: it has {len} bytes, and this client or call reads up to {MAX_VALUE}")
}

/// Whether a write was refused as [`HEAVY`]. It has had no effect, and is left to a coordinator.
pub fn is_heavy(outcomes: &[Outcome]) -> bool {
    outcomes
        .iter()
        .any(|outcome| matches!(outcome, Outcome::TooLarge(why) if why == HEAVY))
}

/// A keyspace whose changes can be discarded if an operation of the write fails.
pub trait Atomic: KeyspaceMut {
    /// An error that leaves the write without outcomes.
    type Fatal;

    /// Classifies an error: `Ok` has the text of the limit that was exceeded, and `Err` is fatal.
    fn limit(error: Self::Error) -> Result<String, Self::Fatal>;

    /// Most bytes of the replies of one write.
    fn most_replied(&self) -> usize {
        MAX_BATCH_BYTES
    }

    /// Is called before each Redis command, so that a workspace can raise its budget for it.
    fn begins(&mut self, _op: &kv_redis::Op) {}

    /// Whether a key is unchanged since it had `version`, which may be the version of an absent
    /// key. `None` only requires the key to be absent.
    fn is_unchanged(&mut self, key: &Bytes, version: Option<u64>) -> Result<bool, Self::Error>;
}

/// Executes operations that have passed [`check_write`](crate::api::check_write). Each sees the
/// effects of those before it. If one fails, the outcome of all others is `Aborted`, and the caller
/// discards the changes.
pub fn all<K: Atomic>(changes: &mut K, ops: &[Op]) -> Result<Vec<Outcome>, K::Fatal> {
    let mut outcomes = Vec::with_capacity(ops.len());
    let (mut replied, most) = (0, changes.most_replied());
    for op in ops {
        let outcome = run(changes, op).or_else(|error| K::limit(error).map(Outcome::TooLarge))?;
        if let Outcome::Reply(reply) = &outcome {
            replied += reply.size();
        }
        let outcome = match replied <= most {
            true => outcome,
            false => Outcome::TooLarge(format!(
                "the replies of one write have more than {most} bytes together{}",
                kv_redis::size_seen(replied, changes.level())
            )),
        };
        if outcome.fails() {
            return Ok(failed(ops.len(), outcomes.len(), outcome));
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

/// The total bytes of the Redis replies among `outcomes`.
pub fn reply_bytes(outcomes: &[Outcome]) -> usize {
    let size = |outcome: &Outcome| match outcome {
        Outcome::Reply(reply) => reply.size(),
        _ => 0,
    };
    outcomes.iter().map(size).sum()
}

/// The outcomes of a failed write of `count` operations: `outcome` at index `at`, and `Aborted` for
/// all others.
pub fn failed(count: usize, at: usize, outcome: Outcome) -> Vec<Outcome> {
    let mut outcomes = vec![Outcome::Aborted; count];
    outcomes[at] = outcome;
    outcomes
}

/// Checks the length that a value would get. The error names the limit.
pub fn check_length(len: usize, limit: usize) -> Result<(), String> {
    match len <= limit {
        true => Ok(()),
        false => Err(format!(
            "the value would have {len} bytes: the limit is {limit}"
        )),
    }
}

/// Executes one operation. Put, Append and Delete are the Redis writes `SET`, `APPEND` and `DEL`,
/// with outcomes instead of replies.
fn run<K: Atomic>(changes: &mut K, op: &Op) -> Result<Outcome, K::Error> {
    if let Op::Append { key, .. } | Op::CompareAndSet { key, .. } = op
        && let Some(Err(reason)) = changes.stat(key)?.map(|stat| stat.kind.expect_string())
    {
        return Ok(Outcome::TooLarge(reason));
    }
    Ok(match op {
        Op::Put { key, value } => put(changes, key, value)?,
        Op::Append { key, value } => append(changes, key, value)?,
        Op::Delete { key } => delete(changes, key)?,
        Op::CompareAndSet {
            key,
            expected,
            value,
        } => compare_and_set(changes, key, expected.as_ref(), value.as_ref())?,
        Op::Redis(op) => {
            changes.begins(op);
            Outcome::Reply(op.execute(changes)?)
        }
        Op::Expect { key, version } if changes.is_unchanged(key, *version)? => Outcome::Unchanged,
        Op::Expect { .. } => Outcome::Changed,
    })
}

fn put<K: Atomic>(changes: &mut K, key: &Bytes, value: &Bytes) -> Result<Outcome, K::Error> {
    let set = Write::Set {
        key: key.clone(),
        value: value.clone(),
        condition: Condition::Always,
        lifetime: Lifetime::Unlimited,
        reply: SetReply::Number,
    };
    set.execute(changes)?;
    let len = value.len() as u64;
    Ok(Outcome::Written { len })
}

fn append<K: Atomic>(changes: &mut K, key: &Bytes, value: &Bytes) -> Result<Outcome, K::Error> {
    let len = changes.stat(key)?.map_or(0, |stat| stat.len) + value.len();
    // APPEND replies with an error and lets the rest of its write go on. Append fails the write.
    if let Err(reason) = check_length(len, changes.longest()) {
        return Ok(Outcome::TooLarge(reason));
    }
    Write::Append(key.clone(), value.clone()).execute(changes)?;
    Ok(Outcome::Written { len: len as u64 })
}

fn delete<K: Atomic>(changes: &mut K, key: &Bytes) -> Result<Outcome, K::Error> {
    let existed = changes.stat(key)?.is_some();
    kv_redis::Op::Write(Write::Delete(vec![key.clone()])).execute(changes)?;
    Ok(Outcome::Deleted { existed })
}

fn compare_and_set<K: Atomic>(
    changes: &mut K,
    key: &Bytes,
    expected: Option<&Bytes>,
    value: Option<&Bytes>,
) -> Result<Outcome, K::Error> {
    let current_len = changes.stat(key)?.map(|stat| stat.len);
    let equal = match (current_len, expected) {
        (None, None) => true,
        // A value of another length differs, and need not be read.
        (Some(len), Some(expected)) if len == expected.len() => {
            changes.read(key, 0..len)? == *expected
        }
        _ => false,
    };
    if !equal {
        return Ok(Outcome::Mismatch {
            exists: current_len.is_some(),
            actual: match current_len {
                Some(len) if len <= MAX_ACTUAL => Some(changes.read(key, 0..len)?),
                _ => None,
            },
        });
    }
    match value {
        Some(value) => put(changes, key, value)?,
        None => delete(changes, key)?,
    };
    Ok(Outcome::Swapped)
}
