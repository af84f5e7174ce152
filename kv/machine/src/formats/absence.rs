//! Versions of absent keys, from level 3 on: whether a key was set and deleted since it was
//! watched.
//!
//! A deleted key leaves no row. Instead the keys of a shard are divided into [`BUCKETS`], and each
//! bucket keeps the highest version that a deleted key of it had. One more bucket does so for the
//! flushes. A key that is absent at two moments has not existed in between if neither bucket has
//! risen above what the shard had seen at the first moment.
//!
//! The reverse does not hold: another key of the bucket may have been written and deleted. Then a
//! transaction is aborted without need.

use super::keys::{self, Place};
use super::row::{Row, number, with_plain};
use super::target::Target;
use super::value::Head;
use ctrler_client::config::{ConfigNum, ShardId};
use raft::store::{Rows, StoreError};

/// Buckets of a shard. Part of the format.
pub const BUCKETS: u16 = 1024;
/// The bucket that all keys share.
pub const ALL_KEYS: u16 = BUCKETS;
/// The flag that marks the version of an absent key. The version of a key that exists is lower.
pub const ABSENT: u64 = kv_wire::txn::ABSENT;

/// The bucket of a key.
pub fn bucket(key: &[u8]) -> u16 {
    (Place::of(key).hash % u32::from(BUCKETS)) as u16
}

/// Records that keys of a bucket were deleted, with versions up to this one.
pub fn deleted(
    rows: &mut Rows,
    shard: ShardId,
    incarnation: ConfigNum,
    bucket: u16,
    version: u64,
) -> Result<(), StoreError> {
    let key = keys::deletions(shard, incarnation, bucket);
    let before = rows.get(&key)?;
    if before.as_deref().map(u64::from_row).transpose()? < Some(version) {
        with_plain(&version, |row| rows.known(&key, before).set_copy(row));
    }
    Ok(())
}

/// The highest version that an absent key may have had. `expired` is its row, if it still has one.
pub fn last_version(
    rows: &Rows,
    target: &Target,
    key: &[u8],
    expired: Option<&Head>,
) -> Result<u64, StoreError> {
    Ok(last_deleted(rows, target, ALL_KEYS)?.max(last_unflushed(rows, target, key, expired)?))
}

/// The highest version that an absent key may have had, not counting flushes of its shard.
/// `expired` is its row, if it still has one.
pub(crate) fn last_unflushed(
    rows: &Rows,
    target: &Target,
    key: &[u8],
    expired: Option<&Head>,
) -> Result<u64, StoreError> {
    let deleted = last_deleted(rows, target, bucket(key))?;
    Ok(deleted.max(expired.map_or(0, |head| head.change)))
}

/// The highest version that a deleted key of a bucket had.
pub(crate) fn last_deleted(rows: &Rows, target: &Target, bucket: u16) -> Result<u64, StoreError> {
    number(
        rows,
        &keys::deletions(target.shard, target.incarnation, bucket),
    )
}
