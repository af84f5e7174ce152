//! Checks of a write's size. The Rust client runs them before sending, and servers check the same
//! limits. Each error text names the limit. [`bounded`] protects servers while they decode a
//! request.
//!
//! A *batch* here is the list of operations of one atomic write. A *large* write is one that does
//! not fit into one log entry. It is never sent as a batch: its coordinator executes it, and sends
//! the changes in slices.

use crate::capacity::{Capacity, Size};
use crate::op::{MAX_BATCH, MAX_STRING, Op, check_key, check_write};
use crate::slot;
use ctrler_client::config::ShardId;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::marker::PhantomData;

/// The bytes of all keys and values in `ops`, including the value that a compare-and-set expects.
pub fn size(ops: &[Op]) -> usize {
    ops.iter().map(Op::bytes).sum()
}

/// Checks that a value is no longer than [`MAX_STRING`].
pub fn value(value: &[u8]) -> Result<(), String> {
    value_within(value, MAX_STRING)
}

/// Checks that a value has at most `limit` bytes.
pub fn value_within(value: &[u8], limit: usize) -> Result<(), String> {
    match value.len() {
        len if len <= limit => Ok(()),
        len => Err(format!("a value of {len} bytes: the limit is {limit}")),
    }
}

/// Checks a write that may take many log entries against the `capacity` of its coordinator. A write
/// that fits into one entry is checked with [`check_write`].
///
/// Two operations are allowed for each key, as a transaction of the Rust client has one that checks
/// the key's version, and one that writes it.
pub fn large_write(ops: &[Op], capacity: Capacity) -> Result<(), String> {
    if Size::of(ops) < Size::Large {
        return check_write(ops);
    } else if ops.len() > 2 * capacity.keys {
        let (len, limit) = (ops.len(), 2 * capacity.keys);
        return Err(format!(
            "{len} operations in one batch: the limit is {limit}"
        ));
    }
    for op in ops {
        // No write may read `Sizes` (`DBSIZE`), and a flush must be alone in its write. For both,
        // `check_write` is called only for its error. That gives this reason, unless it first finds
        // too many operations, or an earlier key or value too long.
        match op {
            Op::Redis(kv_redis::Op::Read(kv_redis::Read::Sizes)) => check_write(ops)?,
            Op::Put {
                value: new_value, ..
            }
            | Op::Append {
                value: new_value, ..
            } => value(new_value)?,
            _ if op.is_flush() => check_write(ops)?,
            _ => {}
        }
        op.key_list()
            .into_iter()
            .try_for_each(|key| check_key(key))?;
    }
    capacity.check_bytes(size(ops))
}

/// Returns the lowest shard among the keys of `ops`, and whether all keys are in that shard.
/// Callers choose the write's route by that. Fails if there is no key, or if the cluster has no
/// shards.
pub fn lowest_shard(ops: &[Op], shards: u32) -> Result<(ShardId, bool), String> {
    if shards == 0 {
        return Err("the cluster has no shards".into());
    }
    let (mut lowest, mut highest) = (ShardId::MAX, ShardId::MIN);
    for op in ops {
        for key in op.key_list().iter() {
            let shard = slot::shard(key, shards);
            (lowest, highest) = (lowest.min(shard), highest.max(shard));
        }
    }
    match lowest <= highest {
        true => Ok((lowest, lowest == highest)),
        false => Err("the batch is empty".into()),
    }
}

/// Decodes a batch or another list, and fails above four times [`MAX_BATCH`]. Otherwise a frame
/// full of tiny operations would take fifty times its size in memory before its length is checked.
/// A batch between the two limits is decoded, so that the server can answer that it exceeds
/// [`MAX_BATCH`].
pub fn bounded<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct BoundedVisitor<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedVisitor<T> {
        type Value = Vec<T>;
        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "at most {MAX_BATCH} operations")
        }
        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
            let mut ops = Vec::with_capacity(seq.size_hint().unwrap_or(0).min(MAX_BATCH));
            while let Some(op) = seq.next_element()? {
                if ops.len() == 4 * MAX_BATCH {
                    return Err(serde::de::Error::invalid_length(ops.len() + 1, &self));
                }
                ops.push(op);
            }
            Ok(ops)
        }
    }
    deserializer.deserialize_seq(BoundedVisitor(PhantomData))
}
