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

/// The shard of a batch. An error when its keys are on different shards, or it has none.
pub fn one_shard(ops: &[Op], shards: u32) -> Result<ShardId, String> {
    if shards == 0 {
        return Err("the cluster has no shards".into());
    }
    let mut found = None;
    for op in ops {
        for key in op.key_list() {
            let shard = slot::shard(key, shards);
            if *found.get_or_insert(shard) != shard {
                return Err(
                    "the keys of a batch must be on one shard (use a common {tag} in them)".into(),
                );
            }
        }
    }
    found.ok_or("the batch is empty".into())
}
