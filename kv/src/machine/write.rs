//! Executes the operations of a client's write: all of them, or none.

use super::keyspace::{Changes, Failure, Target, check_length};
use super::state::Counters;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::{MAX_BATCH_BYTES, Op, Outcome};
use kv_client::slot;
use kv_redis::op::{Condition, Lifetime, SetReply};
use kv_redis::{Keyspace, Write};
use raft::store::{Rows, StoreError};

/// Longest present value that the reply to a failed comparison contains, bytes.
pub const MAX_ACTUAL: usize = 4 << 10;

/// Checks that every key belongs to the shard. `shards` is the number of all shards.
///
/// # Errors
/// The reason names the shard of the first key that belongs to another.
pub fn check_shard(ops: &[Op], shard: ShardId, shards: u32) -> Result<(), String> {
    for key in ops.iter().flat_map(Op::key_list) {
        let of = slot::shard(key, shards);
        if of != shard {
            return Err(format!("a key of shard {of} in a write to shard {shard}"));
        }
    }
    Ok(())
}

/// The result of a write.
#[derive(Debug)]
pub struct Executed {
    /// One outcome per operation.
    pub outcomes: Vec<Outcome>,
    /// A key expires earlier than before.
    pub expires: bool,
}

/// Executes operations that have passed `kv_client::api::check_write`. Each sees the effects of
/// those before it. If one fails, nothing is changed, and the outcome of all others is `Aborted`.
///
/// # Errors
/// The disk failed, or its data are damaged.
pub fn execute(
    rows: &mut Rows,
    target: Target,
    counters: &mut Counters,
    ops: &[Op],
) -> Result<Executed, StoreError> {
    let mut changes = Changes::new(rows, target);
    let mut outcomes = Vec::with_capacity(ops.len());
    let mut replied = 0;
    for op in ops {
        let outcome = match run(&mut changes, op) {
            Ok(outcome) => outcome,
            Err(Failure::TooLarge(reason)) => Outcome::TooLarge(reason),
            Err(Failure::Store(error)) => return Err(error),
        };
        if let Outcome::Reply(reply) = &outcome {
            replied += reply.size();
        }
        let outcome = match replied {
            0..=MAX_BATCH_BYTES => outcome,
            _ => Outcome::TooLarge(format!(
                "the replies of one write have more than {MAX_BATCH_BYTES} bytes together"
            )),
        };
        if outcome.fails() {
            let at = outcomes.len();
            outcomes = vec![Outcome::Aborted; ops.len()];
            outcomes[at] = outcome;
            return Ok(Executed {
                outcomes,
                expires: false,
            });
        }
        outcomes.push(outcome);
    }
    let expires = changes.store(counters)?;
    Ok(Executed { outcomes, expires })
}

/// Put, Append and Delete are the Redis writes SET, APPEND and DEL with outcomes of their own.
fn run(changes: &mut Changes<'_>, op: &Op) -> Result<Outcome, Failure> {
    Ok(match op {
        Op::Put { key, value } => put(changes, key, value)?,
        Op::Append { key, value } => append(changes, key, value)?,
        Op::Delete { key } => delete(changes, key)?,
        Op::CompareAndSet {
            key,
            expected,
            value,
        } => compare_and_set(changes, key, expected.as_ref(), value.as_ref())?,
        Op::Redis(op) => Outcome::Reply(op.execute(changes)?),
        Op::Expect { key, version } if changes.is_unchanged(key, *version)? => Outcome::Unchanged,
        Op::Expect { .. } => Outcome::Changed,
    })
}

fn put(changes: &mut Changes<'_>, key: &Bytes, value: &Bytes) -> Result<Outcome, Failure> {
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

fn append(changes: &mut Changes<'_>, key: &Bytes, value: &Bytes) -> Result<Outcome, Failure> {
    let len = changes.stat(key)?.map_or(0, |stat| stat.len) + value.len();
    // APPEND replies with an error and lets the rest of its write go on. Append fails the write.
    check_length(len)?;
    Write::Append(key.clone(), value.clone()).execute(changes)?;
    Ok(Outcome::Written { len: len as u64 })
}

fn delete(changes: &mut Changes<'_>, key: &Bytes) -> Result<Outcome, Failure> {
    let existed = changes.stat(key)?.is_some();
    Write::Delete(vec![key.clone()]).execute(changes)?;
    Ok(Outcome::Deleted { existed })
}

fn compare_and_set(
    changes: &mut Changes<'_>,
    key: &Bytes,
    expected: Option<&Bytes>,
    value: Option<&Bytes>,
) -> Result<Outcome, Failure> {
    let found = changes.stat(key)?.map(|stat| stat.len);
    let equal = match (found, expected) {
        (None, None) => true,
        // A value of another length differs, and need not be read.
        (Some(len), Some(expected)) if len == expected.len() => {
            changes.read(key, 0..len)? == *expected
        }
        _ => false,
    };
    if !equal {
        return Ok(Outcome::Mismatch {
            exists: found.is_some(),
            actual: match found {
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
