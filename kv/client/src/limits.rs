//! Checks requests before they are sent. The servers check the same limits. Each error text names
//! the limit. [`bounded`] stops the decoding of a batch that is far too long.

use crate::op::{MAX_BATCH, MAX_VALUE, Op};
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
    match value.len() {
        0..=MAX_VALUE => Ok(()),
        len => Err(format!("a value of {len} bytes: the limit is {MAX_VALUE}")),
    }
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
