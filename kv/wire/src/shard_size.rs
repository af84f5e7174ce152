//! How many keys a shard has, decoded from a group's reply to a request for its sizes.

use ctrler_client::config::ShardId;
use kv_redis::Reply;

/// The size of a shard. Keys that have expired count until they are deleted, within seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardSize {
    /// The shard.
    pub shard: ShardId,
    /// The number of keys in the shard.
    pub keys: u64,
    /// The number of keys that have a time to live.
    pub expiring: u64,
    /// The database whose keys are counted.
    #[doc(hidden)]
    pub database: u8,
}

impl ShardSize {
    /// Decodes the replies to [`kv_redis::Read::Sizes`]. Returns `None` if they are malformed.
    #[doc(hidden)]
    pub fn from_replies(replies: &[Reply]) -> Option<Vec<ShardSize>> {
        // The first array has (shard, keys, expiring) for database 0. The optional second one has
        // the database in front of each triple, so reading backwards decodes both.
        let size = |numbers: &[Reply]| {
            let mut numbers = numbers.iter().rev().map_while(|reply| match reply {
                Reply::Integer(number) => u64::try_from(*number).ok(),
                _ => None,
            });
            Some(ShardSize {
                expiring: numbers.next()?,
                keys: numbers.next()?,
                shard: numbers.next()?.try_into().ok()?,
                database: numbers.next().unwrap_or(0).try_into().ok()?,
            })
        };
        match replies {
            [Reply::Array(first)] => first.chunks(3).map(size).collect(),
            [Reply::Array(first), Reply::Array(others)] => {
                first.chunks(3).chain(others.chunks(4)).map(size).collect()
            }
            _ => None,
        }
    }
}
