//! [`Route::Parts`](crate::route::Route::Parts): a command on many keys, shard by shard.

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

/// Parts of one command that are under way at once.
const PARTS: usize = 256;
/// The same for an `MGET`, whose parts may be long.
const GETS: usize = 16;

/// How often a read in parts is tried while its keys keep changing.
const READ_TRIES: usize = 3;

/// The keys of a command that are in one shard.
struct Part {
    shard: ShardId,
    keys: Vec<Bytes>,
    /// Where each of them stands in the command.
    places: Vec<usize>,
}

/// Divides keys among this number of shards.
fn divide(keys: &[Bytes], shards: u32) -> Vec<Part> {
    let mut parts: BTreeMap<ShardId, Part> = BTreeMap::new();
    for (place, key) in keys.iter().enumerate() {
        let shard = slot::shard(key, shards);
        let part = parts.entry(shard).or_insert_with(|| Part {
            shard,
            keys: Vec::new(),
            places: Vec::new(),
        });
        part.keys.push(key.clone());
        part.places.push(place);
    }
    parts.into_values().collect()
}

/// Adds the reply of a part to that of the whole: a count, or an element for each key. The error is
/// any other reply.
fn merge(whole: &mut Reply, part: Part, reply: Reply) -> Result<(), Reply> {
    match (whole, reply) {
        (Reply::Integer(sum), Reply::Integer(count)) => *sum += count,
        (Reply::Array(all), Reply::Array(own)) => {
            (part.places.into_iter().zip(own)).for_each(|(place, one)| all[place] = one)
        }
        (_, other) => return Err(other),
    }
    Ok(())
}

impl Context<'_> {
    /// An `MGET`, an `EXISTS`, or the versions of keys. The reply may have `limit` bytes.
    ///
    /// The parts are read at different moments. If no key has changed from before the first until
    /// after the last, they show one moment all the same.
    pub(super) async fn read_in_parts(self, read: &Read, limit: usize) -> Result<Reply, Failure> {
        let (Read::GetAll(keys) | Read::Exists(keys)) = read else {
            return self.read_each_part(read, limit).await;
        };
        let versions = Read::Watch(keys.clone());
        let mut before = self.read_each_part(&versions, limit).await?;
        for _ in 0..READ_TRIES {
            let reply = self.read_each_part(read, limit).await?;
            let after = self.read_each_part(&versions, limit).await?;
            if matches!(after, Reply::Error(_)) {
                return Ok(after);
            } else if after == before {
                return Ok(reply);
            }
            before = after;
        }
        Err(Failure::unavailable(
            "its keys are too many to lock, and keep changing while they are read: read fewer at once",
        ))
    }

    async fn read_each_part(self, read: &Read, limit: usize) -> Result<Reply, Failure> {
        let each = |keys: &[Bytes]| Reply::Array(vec![Reply::Null; keys.len()]);
        let (keys, of_keys, mut whole): (_, fn(Vec<Bytes>) -> Read, _) = match read {
            Read::GetAll(keys) => return self.get_all(keys, each(keys), limit).await,
            Read::Exists(keys) => (keys, Read::Exists, Reply::Integer(0)),
            Read::Watch(keys) => (keys, Read::Watch, each(keys)),
            _ => return Err(Failure::CrossSlot),
        };
        let mut reads = Vec::new();
        for part in divide(keys, self.shards().await?) {
            let reply = self.read_part(part.shard, of_keys(part.keys.clone()), usize::MAX);
            reads.push(async move { (reply.await, part) });
        }
        let mut reads = stream::iter(reads).buffer_unordered(PARTS);
        while let Some((reply, part)) = reads.next().await {
            if let Err(other) = merge(&mut whole, part, reply?) {
                return Ok(other);
            }
        }
        Ok(whole)
    }

    async fn get_all(
        self,
        keys: &[Bytes],
        mut whole: Reply,
        limit: usize,
    ) -> Result<Reply, Failure> {
        // Each of those that are read at once may have its share of the limit.
        let parts = divide(keys, self.shards().await?);
        let (each, mut reads) = ((limit / parts.len().min(GETS)).min(MAX_VALUE), Vec::new());
        for part in parts {
            let reply = self.read_part(part.shard, Read::GetAll(part.keys.clone()), each);
            reads.push(async move { (reply.await, part) });
        }
        let mut reads = stream::iter(reads).buffer_unordered(GETS);
        let (mut found, mut bytes) = (Vec::new(), 0);
        while let Some((read, part)) = reads.next().await {
            let (size, reply) = match read {
                Ok(reply) => (reply.size(), Some(reply)),
                Err(Failure::ReplyTooLong(size)) => (size as usize, None),
                Err(failure) => return Err(failure),
            };
            bytes += size;
            // The rest is only counted.
            if bytes <= limit {
                found.push((part, reply, size));
            }
        }
        if bytes > limit {
            return Err(Failure::ReplyTooLong(bytes as u64));
        }
        for (part, reply, size) in found {
            let reply = match reply {
                Some(reply) => reply,
                None if size <= MAX_VALUE => {
                    let read = Read::GetAll(part.keys.clone());
                    self.read_part(part.shard, read, limit.min(MAX_VALUE))
                        .await?
                }
                // More than one answer of a server can have.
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
            if let Err(other) = merge(&mut whole, part, reply) {
                return Ok(other);
            }
        }
        Ok(whole)
    }

    async fn read_part(self, shard: ShardId, read: Read, limit: usize) -> Result<Reply, Failure> {
        let ask = |cluster: Cluster| async move {
            match cluster.read(vec![read.clone()], limit as u64).await {
                Err(Failure::TooHeavy) => cluster.read_across(read, limit as u64).await,
                replies => replies?.pop().ok_or_else(no_reply),
            }
        };
        self.call(&[shard], ask).await
    }

    /// After a failure, some keys may be deleted.
    pub(super) async fn delete_in_parts(self, keys: &[Bytes]) -> Result<Reply, Failure> {
        self.settle().await?;
        let parts = divide(keys, self.shards().await?).into_iter();
        let deletes = Vec::from_iter(parts.map(|part| self.delete_part(part.shard, part.keys)));
        let (mut deletes, mut sum) = (stream::iter(deletes).buffer_unordered(PARTS), 0);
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
            match divide(&keys, slot::SLOTS) {
                slots if slots.len() > 1 => writes.extend(slots.into_iter().map(|part| part.keys)),
                _ => return Err(Failure::Invalid(reason)),
            }
        }
        Ok(sum)
    }
}
