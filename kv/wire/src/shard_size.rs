//! How many keys a shard has.

use ctrler_client::config::ShardId;
use kv_redis::Reply;

/// The size of a shard. Keys that have expired count until they are deleted, within seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardSize {
    /// The shard.
    pub shard: ShardId,
    /// Number of its keys.
    pub keys: u64,
    /// Number of those with a time to live.
    pub expiring: u64,
    /// The database whose keys are counted.
    #[doc(hidden)]
    pub database: u8,
}

impl ShardSize {
    /// Reads the replies to [`Read::Sizes`].
    #[doc(hidden)]
    pub fn from_replies(replies: &[Reply]) -> Option<Vec<ShardSize>> {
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
