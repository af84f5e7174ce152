//! Commands on keys. On the proxy port the keys may be anywhere. Below feature level 3, and above
//! the limits of a transaction, MGET and EXISTS are carried out in parts, one for each shard.

use super::room::Room;
use super::store::{Kind, PARTS, Store, Unread, are_spread, divide};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::{StreamExt, stream};
use kv_client::Client;
use kv_client::api::{MAX_VALUE, Op, Outcome};
use kv_client::capacity::are_many;
use kv_client::execute::HEAVY;
use kv_redis::{Read, Reply, Write};
use std::sync::Arc;

/// Parts of one MGET that are read at once.
const GETS: usize = 16;

/// Carries out a command that changes nothing.
pub(super) async fn read(
    store: &Store,
    read: Read,
    read_only: bool,
    room: &Arc<Room>,
) -> Result<Reply, Unread> {
    let split = store.kind() == Kind::Proxy && read.key_list().len() > 1;
    let mut refusal = None;
    let is_large = store.level() >= 4 && are_many(read.key_list().len());
    if split && (is_large || are_spread(read.key_list())) {
        // Boxed, or the future of every read would be larger.
        match Box::pin(store.read_across(&read, room)).await? {
            Ok(reply) => return Ok(reply),
            Err(never) => refusal = Some(never),
        }
    }
    match (read, refusal) {
        (Read::GetAll(keys), _) if split => get_all(store, keys, room.own).await,
        (Read::Exists(keys), _) if split => exists(store, keys).await,
        (_, Some(refusal)) => Ok(refusal),
        (read, None) => store.read(read, read_only, room.own).await,
    }
}

/// The versions of keys that are watched from now on. They need not be of one moment.
pub(super) async fn watch(store: &Store, keys: &[Bytes], read_only: bool) -> Result<Reply, Unread> {
    if store.kind() == Kind::Cluster {
        return store
            .read(Read::Watch(keys.to_vec()), read_only, usize::MAX)
            .await;
    }
    let reads = divide(keys, store.shards().await?)
        .into_iter()
        .map(|part| async move {
            (
                read_part(store, part.shard, Read::Watch(part.keys), usize::MAX).await,
                part.places,
            )
        });
    let mut reads = stream::iter(reads).buffer_unordered(PARTS);
    let mut all = vec![Reply::Null; keys.len()];
    while let Some((reply, places)) = reads.next().await {
        match reply? {
            Reply::Array(versions) => places
                .into_iter()
                .zip(versions)
                .for_each(|(place, version)| all[place] = version),
            other => return Ok(other),
        }
    }
    Ok(Reply::Array(all))
}

/// Carries out a command that may change keys.
pub(super) async fn write(store: &Store, write: Write) -> Reply {
    let outcomes = store.write(vec![Op::Redis(kv_redis::Op::Write(write))]);
    outcomes.await.map_or_else(|error| error, only_reply)
}

fn no_reply() -> Reply {
    Reply::error("the server gave no reply to this command")
}

pub(super) fn only_reply(mut outcomes: Vec<Outcome>) -> Reply {
    outcomes.pop().map_or_else(no_reply, Store::reply)
}

/// Reads keys of one shard. `limit`: most bytes of the reply.
async fn read_part(
    store: &Store,
    shard: ShardId,
    read: Read,
    limit: usize,
) -> Result<Reply, Unread> {
    let reads = vec![read.clone()];
    let ask = |client: Client| async move { client.read_within(reads, limit as u64).await };
    match store.carry(shard, ask).await {
        Ok(Ok(mut replies)) => Ok(replies.pop().unwrap_or_else(no_reply)),
        Ok(Err(bytes)) => Err(Unread::Long(bytes as usize)),
        Err(error) if error == Reply::error(HEAVY) => {
            Ok(Box::pin(store.read_across(&read, &Room::new(limit, None))).await??)
        }
        Err(error) => Err(error.into()),
    }
}

async fn exists(store: &Store, keys: Vec<Bytes>) -> Result<Reply, Unread> {
    let parts = divide(&keys, store.shards().await?).into_iter();
    let reads = parts.map(|part| read_part(store, part.shard, Read::Exists(part.keys), usize::MAX));
    let (mut reads, mut sum) = (stream::iter(reads).buffer_unordered(PARTS), 0);
    while let Some(reply) = reads.next().await {
        match reply? {
            Reply::Integer(number) => sum += number,
            other => return Ok(other),
        }
    }
    Ok(Reply::Integer(sum))
}

/// Values of keys anywhere.
async fn get_all(store: &Store, keys: Vec<Bytes>, limit: usize) -> Result<Reply, Unread> {
    // Each of those that are read at once may have its share of the limit.
    let parts = divide(&keys, store.shards().await?);
    let each = (limit / parts.len().min(GETS)).min(MAX_VALUE);
    let reads = parts.into_iter().map(|part| async move {
        let read = read_part(store, part.shard, Read::GetAll(part.keys.clone()), each);
        (read.await, part)
    });
    let mut reads = stream::iter(reads).buffer_unordered(GETS);
    let (mut found, mut bytes) = (Vec::new(), 0);
    while let Some((read, part)) = reads.next().await {
        let (reply, size) = match read {
            Ok(reply) => (Some(reply.clone()), reply.size()),
            Err(Unread::Long(size)) => (None, size),
            Err(error) => return Err(error),
        };
        bytes += size;
        // The rest is only counted.
        if bytes <= limit {
            found.push((part, reply, size));
        }
    }
    if bytes > limit {
        return Err(Unread::Long(bytes));
    }
    let mut all = vec![Reply::Null; keys.len()];
    for (part, reply, size) in found {
        let reply = match reply {
            Some(reply) => reply,
            None if size <= MAX_VALUE => {
                read_part(
                    store,
                    part.shard,
                    Read::GetAll(part.keys),
                    limit.min(MAX_VALUE),
                )
                .await?
            }
            // More than one answer of a server can have.
            None => {
                let mut values = Vec::new();
                for key in part.keys {
                    values.push(read_part(store, part.shard, Read::Get(key), limit).await?);
                }
                Reply::Array(values)
            }
        };
        let Reply::Array(values) = reply else {
            return Ok(reply);
        };
        for (place, value) in part.places.into_iter().zip(values) {
            all[place] = value;
        }
    }
    Ok(Reply::Array(all))
}
