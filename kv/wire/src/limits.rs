//! Checks requests before they are sent. The servers check the same limits. Each error text names
//! the limit. [`bounded`] stops the decoding of a batch that is far too long.

use crate::capacity::{Capacity, Size};
use crate::op::{MAX_BATCH, MAX_STRING, Op, check_key, check_write};
use crate::slot;
use ctrler_client::config::ShardId;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::marker::PhantomData;

/// Bytes of all keys and values, expected values included.
pub fn size(ops: &[Op]) -> usize {
    ops.iter().map(Op::bytes).sum()
}

/// Checks the length of a value.
pub fn value(value: &[u8]) -> Result<(), String> {
    value_within(value, MAX_STRING)
}

/// The same against a limit.
pub fn value_within(value: &[u8], limit: usize) -> Result<(), String> {
    match value.len() {
        len if len <= limit => Ok(()),
        len => Err(format!("a value of {len} bytes: the limit is {limit}")),
    }
}

/// The limits of a write that may take many log entries.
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
        match op {
            Op::Redis(kv_redis::Op::Read(kv_redis::Read::Sizes)) => check_write(ops)?,
            Op::Put { value: own, .. } | Op::Append { value: own, .. } => value(own)?,
            _ if op.is_flush() => check_write(ops)?,
            _ => {}
        }
        op.key_list()
            .into_iter()
            .try_for_each(|key| check_key(key))?;
    }
    capacity.check_bytes(size(ops))
}

/// The lowest shard of a batch, and whether it is the only one. An error when it has no key.
pub fn home(ops: &[Op], shards: u32) -> Result<(ShardId, bool), String> {
    if shards == 0 {
        return Err("the cluster has no shards".into());
    }
    let mut all = ops
        .iter()
        .flat_map(Op::key_list)
        .map(|key| slot::shard(key, shards));
    let first = all.next().ok_or("the batch is empty")?;
    Ok(all.fold((first, true), |(home, only), shard| {
        (home.min(shard), only && shard == home)
    }))
}

/// Decodes a batch, and fails far above [`MAX_BATCH`]. Otherwise a frame full of tiny operations
/// would take fifty times its size in memory before its length is checked. A batch slightly over
/// the limit is decoded, so that the server can answer which limit it exceeds.
pub fn bounded<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct Bounded<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for Bounded<T> {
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
    deserializer.deserialize_seq(Bounded(PhantomData))
}
