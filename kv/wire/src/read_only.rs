//! A shard whose [pause](crate::feed::Pause) lasts follows a Redis. From level 6 on it refuses the
//! writes of all but the copier, since a new copy would delete them.
//!
//! A write is judged where it takes effect: in its entry, or in the commit of its transaction. So
//! once every shard has its pause and is found empty, no other client's write is left.

use crate::op::Op;
use crate::txn::{Part, TxnId};
use kv_redis::database;

/// The reason for the refusal, which is also the error of the Redis ports. A copier of 0.5.0 cannot
/// be told from other writers, and prints it.
pub const READ_ONLY: &str = "READONLY You can't write against a cluster that follows a Redis: \
    `kvctl follow finish` cuts over, and `kvctl follow cancel` ends following without the copier. \
    `kvctl follow` of 0.5.0 is refused too: restart it with the new kvctl";

/// The upper half of the secret of each transaction of a copier.
const COPIER: u64 = 0xc091_e2f0 << 32;

/// Makes a random number the secret of a transaction of the copier.
pub fn copier_secret(random: u64) -> u64 {
    COPIER | random >> 32
}

/// Whether the source of a copy has such keys. Loaded scripts and indexes are the cluster's own.
fn is_copied(key: &[u8]) -> bool {
    match database::split(key) {
        (database::CODE, name) => name == database::LIBRARIES[1].as_bytes(),
        _ => true,
    }
}

/// Whether a shard that follows refuses an operation.
pub fn refuses(op: &Op) -> bool {
    let may_change = match op {
        Op::Redis(op @ kv_redis::Op::Write(_)) => op.message().is_none(),
        Op::Redis(kv_redis::Op::Read(_)) | Op::Expect { .. } => false,
        Op::Put { .. } | Op::Append { .. } | Op::Delete { .. } | Op::CompareAndSet { .. } => true,
    };
    may_change && (op.is_flush() || op.key_list().iter().any(|key| is_copied(key)))
}

/// Whether it refuses the changes of a transaction. Those of scripts without locks have no `id`.
pub fn refuses_part(part: &Part, id: Option<TxnId>) -> bool {
    let is_copier = id.is_some_and(|id| id.secret >> 32 == COPIER >> 32);
    !is_copier && part.changes.iter().any(|(key, _)| is_copied(key))
}
