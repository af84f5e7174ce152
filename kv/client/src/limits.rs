//! Checks requests before they are sent. The servers check the same limits. Each error text names
//! the limit.

use crate::api::{MAX_VALUE, Op};
use crate::slot;
use ctrler_client::config::ShardId;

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
