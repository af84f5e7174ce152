//! Makes a cluster read-only while it *follows* a Redis, the *source*, as its replica.
//!
//! A shard follows while its [pause](crate::feed::Pause) lasts, which stops its wall clock. From
//! feature level 6 on, it then refuses the writes of everybody but the *copier* (`kvctl follow`),
//! since a new copy would delete them.
//!
//! The state machine checks a write where it takes effect: in its log entry, or in the commit of
//! its transaction. So once every shard has its pause and is found empty, no other client's write
//! can still arrive.

use crate::op::Op;
use crate::txn::{Part, TxnId};
use kv_redis::database;

/// The reason for refusing a write, which is also the error of the Redis ports. A copier of 0.5.0
/// cannot be distinguished from other writers, so it is refused too and prints this text.
pub const READ_ONLY: &str = "READONLY You can't write against a cluster that follows a Redis: \
    `kvctl follow finish` cuts over, and `kvctl follow cancel` ends following without the copier. \
    `kvctl follow` of 0.5.0 is refused too: restart it with the new kvctl";

/// Marks the transactions of a copier, as the upper half of their [secrets](TxnId::secret).
const COPIER: u64 = 0xc091_e2f0 << 32;

/// Turns a random number into a transaction secret that has the copier's mark.
pub fn copier_secret(random: u64) -> u64 {
    COPIER | random >> 32
}

/// Whether a key is of the sort that the copier brings from the source. Loaded scripts and indexes
/// are not: they belong to the cluster itself.
fn is_copied(key: &[u8]) -> bool {
    match database::split(key) {
        // Of the hidden database, only the hash with the libraries of functions is copied.
        (database::CODE, name) => name == database::LIBRARIES[1].as_bytes(),
        _ => true,
    }
}

/// Whether a shard that follows a Redis refuses `op`.
pub fn refuses(op: &Op) -> bool {
    let may_change = match op {
        Op::Redis(op @ kv_redis::Op::Write(_)) => op.message().is_none(),
        Op::Redis(kv_redis::Op::Read(_)) | Op::Expect { .. } => false,
        Op::Put { .. } | Op::Append { .. } | Op::Delete { .. } | Op::CompareAndSet { .. } => true,
    };
    may_change && (op.is_flush() || op.key_list().iter().any(|key| is_copied(key)))
}

/// Whether a shard that follows a Redis refuses the changes of a transaction. `id` is `None` for
/// scripts that were executed without locks.
pub fn refuses_part(part: &Part, id: Option<TxnId>) -> bool {
    let is_copier = id.is_some_and(|id| id.secret >> 32 == COPIER >> 32);
    !is_copier && part.changes.iter().any(|(key, _)| is_copied(key))
}
