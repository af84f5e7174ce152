//! Commands on keys, those that concern many shards included.

use super::door::Door;
use super::errors::not_an_integer;
use super::store::{Flow, Kind, Store, Unread, shard_of};
use bytes::Bytes;
use futures_util::StreamExt;
use kv_client::api::{MAX_BATCH, Op};
use kv_client::slot;
use kv_redis::{Read, Reply, Write, glob, number};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Keys that SCAN looks at when the client names no number.
const SCAN_COUNT: i64 = 10;
/// Keys of one MGET that are read at once.
const GETS: usize = 16;
/// Keys looked at in one step of KEYS and FLUSHALL.
const STEP: u32 = 1000;
/// Bytes of the keys that KEYS returns.
const MAX_KEYS_BYTES: usize = 8 << 20;
/// Longest pattern, bytes: matching takes up to its length times that of a key.
const MAX_PATTERN: usize = 1 << 10;

/// Carries out a command that changes nothing. On the proxy port the keys of some commands may be
/// anywhere. `limit`: most bytes of the reply.
pub(super) async fn read(
    store: &Store,
    read: Read,
    read_only: bool,
    limit: usize,
) -> Result<Reply, Unread> {
    let split = store.kind() == Kind::Proxy && read.keys().len() > 1;
    match read {
        Read::GetAll(keys) if split => get_all(store, keys, limit).await,
        Read::Exists(keys) if split => {
            let parts = by_shard(store, keys).await?;
            sum(store, parts.into_iter().map(Read::Exists)).await
        }
        read => store.read(read, read_only, limit).await,
    }
}

/// Carries out a command that may change keys.
pub(super) async fn write(store: &Store, write: Write, flow: &Arc<Flow>) -> Reply {
    if let Write::Delete(keys) = &write
        && store.kind() == Kind::Proxy
        && keys.len() > 1
    {
        return delete(store, keys.clone(), flow).await;
    }
    run(store, write, flow).await.unwrap_or_else(|error| error)
}

async fn run(store: &Store, write: Write, flow: &Arc<Flow>) -> Result<Reply, Reply> {
    let op = Op::Redis(kv_redis::Op::Write(write));
    let mut outcomes = store.write(vec![op], flow).await?;
    let missing = || Reply::error("the server gave no reply to this command");
    Ok(outcomes.pop().map_or_else(missing, Store::reply))
}

/// Keys of one slot each, so that every command on them can be carried out.
async fn by_shard(store: &Store, keys: Vec<Bytes>) -> Result<Vec<Vec<Bytes>>, Reply> {
    store.shards().await?;
    let mut slots: BTreeMap<u32, Vec<Bytes>> = BTreeMap::new();
    for key in keys {
        slots.entry(slot::slot(&key)).or_default().push(key);
    }
    Ok(slots.into_values().collect())
}

async fn sum(store: &Store, parts: impl Iterator<Item = Read>) -> Result<Reply, Unread> {
    let mut sum = 0;
    for part in parts {
        match store.read(part, false, usize::MAX).await? {
            Reply::Integer(number) => sum += number,
            other => return Ok(other),
        }
    }
    Ok(Reply::Integer(sum))
}

/// Values of keys anywhere.
async fn get_all(store: &Store, keys: Vec<Bytes>, limit: usize) -> Result<Reply, Unread> {
    // Each of those that are read at once may have its part of the limit.
    let each = limit / GETS;
    let reads = keys.into_iter().map(|key| async move {
        match store.read(Read::Get(key.clone()), false, each).await {
            Err(Unread::Long(bytes)) => Ok((Err(key), bytes)),
            Err(Unread::Error(error)) => Err(error),
            Ok(reply) => Ok((Ok(reply.clone()), reply.size())),
        }
    });
    let mut reads = futures_util::stream::iter(reads).buffered(GETS);
    let (mut replies, mut bytes) = (Vec::new(), 0);
    while let Some(read) = reads.next().await {
        let (reply, size) = read?;
        bytes += size;
        // The rest is only counted.
        if bytes <= limit {
            replies.push(reply);
        }
    }
    if bytes > limit {
        return Err(Unread::Long(bytes));
    }
    let mut all = Vec::with_capacity(replies.len());
    for reply in replies {
        all.push(match reply {
            Ok(reply) => reply,
            Err(key) => store.read(Read::Get(key), false, limit).await?,
        });
    }
    Ok(Reply::Array(all))
}

async fn delete(store: &Store, keys: Vec<Bytes>, flow: &Arc<Flow>) -> Reply {
    let parts = match by_shard(store, keys).await {
        Ok(parts) => parts,
        Err(error) => return error,
    };
    let mut deleted = 0;
    for part in parts {
        match run(store, Write::Delete(part), flow).await {
            Ok(Reply::Integer(number)) => deleted += number,
            Ok(other) | Err(other) => return other,
        }
    }
    Reply::Integer(deleted)
}

/// Commands on all keys.
pub(super) async fn answer(door: &Arc<Door>, store: &Store, name: &str, args: &[Bytes]) -> Reply {
    let result = match name {
        "scan" => scan(store, args).await,
        "keys" => keys(store, &args[0]).await,
        "dbsize" => size(door).await.map(|size| Reply::Integer(size as i64)),
        "randomkey" => random_key(store).await,
        "flushall" | "flushdb" => match args {
            [] => flush(store).await,
            [mode] if mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async") => {
                flush(store).await
            }
            _ => Err(Reply::error("syntax error")),
        },
        _ => Err(Reply::error(format_args!("'{name}' is not supported"))),
    };
    result.unwrap_or_else(|error| error)
}

/// The shards whose keys a port lists: on the cluster port those of this group.
async fn listed(store: &Store) -> Result<Vec<u32>, Reply> {
    let shards = store.shards().await?;
    Ok(match store.kind() {
        Kind::Proxy => (0..shards).collect(),
        Kind::Cluster => store.own_shards().await,
    })
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]. The cursor is a place in the order of all
/// keys: hash slot, then a hash of the key.
async fn scan(store: &Store, args: &[Bytes]) -> Result<Reply, Reply> {
    let invalid = || Reply::error("invalid cursor");
    let cursor = number::integer(&args[0]).and_then(|c| u64::try_from(c).ok());
    let mut cursor = cursor.ok_or_else(invalid)?;
    let (mut pattern, mut count, mut of_kind) = (None, SCAN_COUNT, true);
    for option in args[1..].chunks(2) {
        match (&option[0].to_ascii_lowercase()[..], option.get(1)) {
            (b"match", Some(given)) => pattern = Some(check_pattern(given)?),
            (b"count", Some(given)) => {
                count = number::integer(given).ok_or_else(not_an_integer)?;
                if count < 1 {
                    return Err(Reply::error("syntax error"));
                }
            }
            (b"type", Some(given)) => of_kind = given.eq_ignore_ascii_case(b"string"),
            _ => return Err(Reply::error("syntax error")),
        }
    }
    let total = store.shards().await?;
    let shards = listed(store).await?;
    let shard = shard_of((cursor >> 32) as u32, total);
    let mut rest = shards.iter().copied().filter(|listed| *listed >= shard);
    let mut found = Vec::new();
    let mut next = 0;
    if let Some(first) = rest.next() {
        if first != shard {
            cursor = u64::from(slot::slots(first, total).0) << 32;
        }
        let count = count.min(i64::from(STEP)) as u32;
        let (keys, behind) = store.scan(first, cursor, count).await?;
        found = keys;
        next = match (behind, rest.next()) {
            (Some(behind), _) => behind,
            (None, Some(second)) => u64::from(slot::slots(second, total).0) << 32,
            (None, None) => 0,
        };
    }
    found.retain(|key| of_kind && pattern.is_none_or(|p| glob::matches(p, key, false)));
    let keys = found.into_iter().map(Reply::Bulk).collect();
    Ok(Reply::Array(vec![
        Reply::bulk(next.to_string()),
        Reply::Array(keys),
    ]))
}

fn check_pattern(pattern: &Bytes) -> Result<&Bytes, Reply> {
    match pattern.len() {
        0..=MAX_PATTERN => Ok(pattern),
        len => Err(Reply::error(format_args!(
            "a pattern of {len} bytes: the limit is {MAX_PATTERN}"
        ))),
    }
}

/// Calls `take` with all keys, in bounded steps.
async fn for_all<T>(
    store: &Store,
    mut take: impl FnMut(Vec<Bytes>) -> Result<Option<T>, Reply>,
) -> Result<Option<T>, Reply> {
    let total = store.shards().await?;
    for shard in listed(store).await? {
        let mut cursor = Some(u64::from(slot::slots(shard, total).0) << 32);
        while let Some(from) = cursor {
            let (keys, next) = store.scan(shard, from, STEP).await?;
            if let Some(done) = take(keys)? {
                return Ok(Some(done));
            }
            cursor = next;
            tokio::task::yield_now().await;
        }
    }
    Ok(None)
}

async fn keys(store: &Store, pattern: &Bytes) -> Result<Reply, Reply> {
    let pattern = check_pattern(pattern)?;
    let (mut found, mut bytes) = (Vec::new(), 0);
    for_all::<()>(store, |keys| {
        for key in keys
            .into_iter()
            .filter(|key| glob::matches(pattern, key, false))
        {
            bytes += key.len() + size_of::<Reply>();
            if bytes > MAX_KEYS_BYTES {
                return Err(Reply::error("too many keys for one reply: use SCAN"));
            }
            found.push(Reply::Bulk(key));
        }
        Ok(None)
    })
    .await?;
    Ok(Reply::Array(found))
}

/// Some keys of a slot.
pub(super) async fn of_slot(store: &Store, slot: u32, count: usize) -> Result<Vec<Bytes>, Reply> {
    let shard = shard_of(slot, store.shards().await?);
    let (mut found, mut cursor) = (Vec::new(), Some(u64::from(slot) << 32));
    while let Some(from) = cursor.filter(|from| (from >> 32) as u32 == slot)
        && found.len() < count
    {
        let (keys, next) = store.scan(shard, from, STEP).await?;
        found.extend(keys.into_iter().filter(|key| slot::slot(key) == slot));
        cursor = next;
    }
    found.truncate(count);
    Ok(found)
}

/// Number of keys. Those that have expired count until they are deleted.
pub(super) async fn size(door: &Arc<Door>) -> Result<u64, Reply> {
    match door.kind {
        Kind::Cluster => Ok(door.store.own_keys().await),
        Kind::Proxy => Ok(door.topology.keys().await),
    }
}

async fn random_key(store: &Store) -> Result<Reply, Reply> {
    let total = store.shards().await?;
    let mut shards = listed(store).await?;
    if shards.is_empty() {
        return Ok(Reply::Null);
    }
    let drawn = world::random::random_u64();
    let start = drawn as usize % shards.len();
    shards.rotate_left(start);
    for shard in shards {
        let (first, last) = slot::slots(shard, total);
        let slots = u64::from(last - first + 1);
        let place = (u64::from(first) + (drawn >> 32) % slots) << 32 | (drawn & 0xffff_ffff);
        // From a random place on, then from the beginning.
        for from in [place, u64::from(first) << 32] {
            let (keys, _) = store.scan(shard, from, 1).await?;
            if let Some(key) = keys.into_iter().next() {
                return Ok(Reply::Bulk(key));
            }
        }
    }
    Ok(Reply::Null)
}

/// Deletes all keys that are there, in bounded steps. Keys set meanwhile may stay.
async fn flush(store: &Store) -> Result<Reply, Reply> {
    let total = store.shards().await?;
    let flow = Arc::new(Flow::default());
    for shard in listed(store).await? {
        let mut cursor = Some(u64::from(slot::slots(shard, total).0) << 32);
        while let Some(from) = cursor {
            let (keys, next) = store.scan(shard, from, STEP).await?;
            for keys in by_shard(store, keys).await? {
                for keys in keys.chunks(MAX_BATCH) {
                    run(store, Write::Delete(keys.to_vec()), &flow).await?;
                }
            }
            cursor = next;
        }
    }
    Ok(Reply::ok())
}
