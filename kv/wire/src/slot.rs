//! Which shard a key belongs to.
//!
//! A key has one of 16 384 hash slots, and each shard has a contiguous range of slots. Slots and
//! `{tags}` are those of Redis Cluster; see "Key distribution model" and "Hash tags" in its
//! specification.

use crc::{Crc, Table};
use ctrler_client::config::ShardId;

/// Number of hash slots.
pub const SLOTS: u32 = 16_384;

static XMODEM: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&crc::CRC_16_XMODEM);

/// The checksum CRC16/XMODEM: polynomial 0x1021, initial value 0, not reflected. "123456789" gives
/// 0x31C3.
pub fn crc16(bytes: &[u8]) -> u16 {
    XMODEM.checksum(bytes)
}

/// The part of a key that is hashed: the text between the first `{` and the next `}`, or the whole
/// key when there is no such text. Keys with the same part are on the same shard.
pub fn hashed(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|b| *b == b'{') else {
        return key;
    };
    let rest = &key[open + 1..];
    match rest.iter().position(|b| *b == b'}') {
        None | Some(0) => key,
        Some(close) => &rest[..close],
    }
}

/// The hash slot of a key: [`crc16`] of its [hashed] part, modulo 16 384.
pub fn slot(key: &[u8]) -> u32 {
    // `bare` strips the prefix of the key's database, so a name has one slot in all databases.
    u32::from(crc16(hashed(kv_redis::database::bare(key)))) % SLOTS
}

/// The shard of a key: slot × shards / 16 384. `shards` is the cluster's number of shards, from 1
/// to 16 384; 0 counts as 1.
pub fn shard(key: &[u8], shards: u32) -> ShardId {
    shard_of(slot(key), shards)
}

/// The shard of a hash slot.
pub fn shard_of(slot: u32, shards: u32) -> ShardId {
    (u64::from(slot) * u64::from(shards.max(1)) / u64::from(SLOTS)) as ShardId
}

/// The first and the last slot of a shard.
pub fn slots(shard: ShardId, shards: u32) -> (u32, u32) {
    let (shard, shards) = (u64::from(shard), u64::from(shards.max(1)));
    let first = |s: u64| (s * u64::from(SLOTS)).div_ceil(shards) as u32;
    (first(shard), first(shard + 1).saturating_sub(1))
}
