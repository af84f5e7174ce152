//! [`Route::Parts`](crate::route::Route::Parts): scatter-gather for a command on many keys, with
//! one request for each shard. A *part* is the command's keys in one shard.
//!
//! `WATCH` takes this route. So does, as a last resort, an `MGET`, `EXISTS` or `DEL` beyond the
//! limits of a transaction. The reads are validated afterwards. The `DEL` is not atomic.

use super::Context;
use super::read::no_reply;
use crate::cluster::Cluster;
use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::{StreamExt, stream};
use kv_redis::{Read, Reply, Write};
use kv_wire::api::{MAX_VALUE, Op, Outcome};
use kv_wire::slot;
use std::collections::BTreeMap;

/// Most parts of one command that are in flight at once.
const CONCURRENT_PARTS: usize = 256;
/// Most parts of an `MGET` that are in flight at once. They are fewer, as their replies may be
/// long.
const CONCURRENT_GETS: usize = 16;

/// How often a read in parts is tried while its keys keep changing.
const READ_TRIES: usize = 3;

/// The keys of a command that are in one shard.
struct Part {
    shard: ShardId,
    keys: Vec<Bytes>,
    /// The position of each of these keys in the command.
    positions: Vec<usize>,
}

/// Groups keys by their shard, in a cluster with this number of shards.
fn divide(keys: &[Bytes], shards: u32) -> Vec<Part> {
    let mut parts: BTreeMap<ShardId, Part> = BTreeMap::new();
    for (position, key) in keys.iter().enumerate() {
        let shard = slot::shard(key, shards);
        let part = parts.entry(shard).or_insert_with(|| Part {
            shard,
            keys: Vec::new(),
            positions: Vec::new(),
        });
        part.keys.push(key.clone());
        part.positions.push(position);
    }
    parts.into_values().collect()
}

/// Adds the reply of a part to the reply of the whole command: a count, or an element for each key,
/// which goes to its position. Any other reply, such as an error, is returned as `Err`.
pub(super) fn merge(
    whole: &mut Reply,
    positions: impl IntoIterator<Item = usize>,
    reply: Reply,
) -> Result<(), Reply> {
    match (whole, reply) {
        (Reply::Integer(sum), Reply::Integer(count)) => *sum += count,
        (Reply::Array(elements), Reply::Array(part_elements)) => {
            (positions.into_iter().zip(part_elements))
                .for_each(|(position, element)| elements[position] = element)
        }
        (_, other) => return Err(other),
    }
    Ok(())
}

impl Context<'_> {
    /// Executes an `MGET` or an `EXISTS`, or reads the versions of keys. The reply may have `limit`
    /// bytes.
    ///
    /// The parts are read at different moments. They form a consistent snapshot all the same if no
    /// key's version has changed from before the first part until after the last.
    pub(super) async fn read_in_parts(self, read: &Read, limit: usize) -> Result<Reply, Failure> {
        if let Read::Watch(_) = read {
            return self.read_each_part(read, limit).await;
        }
        let versions = |cluster: Cluster| async move { cluster.read_versions(read).await };
        let mut before = self.call_everywhere(versions).await?;
        for _ in 0..READ_TRIES {
            let reply = self.read_each_part(read, limit).await?;
            let after = self.call_everywhere(versions).await?;
            if after == before {
                return Ok(reply);
            }
            before = after;
        }
        Err(Failure::unavailable(
            "its keys are too many to lock, and keep changing while they are read: read fewer at once",
        ))
    }

    /// Reads all parts once, without validation, and merges their replies.
    async fn read_each_part(self, read: &Read, limit: usize) -> Result<Reply, Failure> {
        let each = |keys: &[Bytes]| Reply::Array(vec![Reply::Null; keys.len()]);
        let (keys, of_keys, mut whole): (_, fn(Vec<Bytes>) -> Read, _) = match read {
            Read::GetAll(keys) => return self.get_all(keys, each(keys), limit).await,
            Read::Exists(keys) => (keys, Read::Exists, Reply::Integer(0)),
            Read::Touch(keys) => (keys, Read::Touch, Reply::Integer(0)),
            Read::Watch(keys) => (keys, Read::Watch, each(keys)),
            _ => return Err(Failure::CrossSlot),
        };
        let mut reads = Vec::new();
        for part in divide(keys, self.shards().await?) {
            // Counts and versions are short, so their replies need no limit.
            let reply = self.read_part(part.shard, of_keys(part.keys.clone()), usize::MAX);
            reads.push(async move { (reply.await, part) });
        }
        let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_PARTS);
        while let Some((reply, part)) = reads.next().await {
            if let Err(other) = merge(&mut whole, part.positions, reply?) {
                return Ok(other);
            }
        }
        Ok(whole)
    }

    /// Reads the parts of an `MGET` into `whole`, which has an element for each key.
    async fn get_all(
        self,
        keys: &[Bytes],
        mut whole: Reply,
        limit: usize,
    ) -> Result<Reply, Failure> {
        // The parts that are in flight together divide the limit among them.
        let parts = divide(keys, self.shards().await?);
        let (each, mut reads) = (
            (limit / parts.len().min(CONCURRENT_GETS)).min(MAX_VALUE),
            Vec::new(),
        );
        for part in parts {
            let reply = self.read_part(part.shard, Read::GetAll(part.keys.clone()), each);
            reads.push(async move { (reply.await, part) });
        }
        let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_GETS);
        let (mut replies, mut bytes) = (Vec::new(), 0);
        while let Some((read, part)) = reads.next().await {
            let (size, reply) = match read {
                Ok(reply) => (reply.size(), Some(reply)),
                Err(Failure::ReplyTooLong(size)) => (size as usize, None),
                Err(failure) => return Err(failure),
            };
            bytes += size;
            // Beyond the limit, replies are only counted, so that the failure can name their size.
            if bytes <= limit {
                replies.push((part, reply, size));
            }
        }
        if bytes > limit {
            return Err(Failure::ReplyTooLong(bytes as u64));
        }
        // The whole reply fits, so a part that exceeded its share of the limit is read again.
        for (part, reply, size) in replies {
            let reply = match reply {
                Some(reply) => reply,
                None if size <= MAX_VALUE => {
                    let read = Read::GetAll(part.keys.clone());
                    self.read_part(part.shard, read, limit.min(MAX_VALUE))
                        .await?
                }
                // The part is too long for one answer of a server, so it is read key by key.
                None => {
                    let mut values = Vec::new();
                    for key in &part.keys {
                        values.push(
                            self.read_part(part.shard, Read::Get(key.clone()), limit)
                                .await?,
                        );
                    }
                    Reply::Array(values)
                }
            };
            if let Err(other) = merge(&mut whole, part.positions, reply) {
                return Ok(other);
            }
        }
        Ok(whole)
    }

    /// Reads keys of one shard, through a coordinator if that is too heavy for a member.
    async fn read_part(self, shard: ShardId, read: Read, limit: usize) -> Result<Reply, Failure> {
        let ask = |cluster: Cluster| async move {
            match cluster.read(vec![read.clone()], limit as u64).await {
                Err(Failure::TooHeavy) => cluster.read_across(read, limit as u64).await,
                replies => replies?.pop().ok_or_else(no_reply),
            }
        };
        self.call(&[shard], ask).await
    }

    /// Deletes keys shard by shard, and returns their count. After a failure, some keys may be
    /// deleted.
    pub(super) async fn delete_in_parts(self, keys: &[Bytes]) -> Result<Reply, Failure> {
        // The deletes must not overtake an earlier write whose outcome is unknown.
        self.settle().await?;
        let parts = divide(keys, self.shards().await?).into_iter();
        let deletes = Vec::from_iter(parts.map(|part| self.delete_part(part.shard, part.keys)));
        let (mut deletes, mut sum) = (stream::iter(deletes).buffer_unordered(CONCURRENT_PARTS), 0);
        while let Some(deleted) = deletes.next().await {
            sum += deleted.map_err(Failure::in_part)?;
        }
        Ok(Reply::Integer(sum))
    }

    /// Deletes keys of one shard: in one write, or slot by slot if their values are too long for
    /// that.
    async fn delete_part(self, shard: ShardId, keys: Vec<Bytes>) -> Result<i64, Failure> {
        let (mut writes, mut sum) = (vec![keys], 0);
        while let Some(keys) = writes.pop() {
            let ops = vec![Op::Redis(kv_redis::Op::Write(Write::Delete(keys.clone())))];
            let write = |cluster: Cluster| async move { cluster.write_in(shard, ops).await };
            let reason = match self.call(&[shard], write).await?.pop() {
                Some(Outcome::Reply(Reply::Integer(deleted))) => {
                    sum += deleted;
                    continue;
                }
                Some(Outcome::TooLarge(reason) | Outcome::Reply(Reply::Error(reason))) => reason,
                other => format!("unexpected outcome {other:?}"),
            };
            // With as many shards as hash slots, `divide` groups the keys by slot.
            match divide(&keys, slot::SLOTS) {
                slots if slots.len() > 1 => writes.extend(slots.into_iter().map(|part| part.keys)),
                _ => return Err(Failure::Invalid(reason)),
            }
        }
        Ok(sum)
    }
}
