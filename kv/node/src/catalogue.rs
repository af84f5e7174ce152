//! The catalogue of indexes: a hash of the hidden database, from names to encoded definitions.

use bytes::Bytes;
use kv_engine::{Cluster, Failure};
use kv_redis::parse::{self, Clock};
use kv_redis::{Op, Read, Reply, database};
use std::collections::BTreeMap;

pub(crate) fn key() -> Bytes {
    database::key(database::CODE, &database::INDEXES.into())
}

/// A command on it.
pub(crate) fn op(name: &'static str, args: &[&Bytes]) -> Op {
    let request = [name.into(), key()]
        .into_iter()
        .chain(args.iter().copied().cloned());
    let op = parse::op(name, &Vec::from_iter(request), Clock { unix_ms: 0 });
    op.and_then(Result::ok).expect("a valid command on keys")
}

/// One that reads it, as a group takes it.
pub(crate) fn reading(op: Op) -> Read {
    let Op::Read(read) = op else {
        unreachable!("it is given reads");
    };
    read
}

/// The reply to a command that reads it.
pub(crate) async fn read(cluster: &Cluster, op: Op) -> Result<Reply, Failure> {
    let mut replies = cluster.read(vec![reading(op)], u64::MAX).await?;
    Ok(replies.pop().unwrap_or(Reply::Null))
}

/// All that it has.
pub(crate) async fn all(cluster: &Cluster) -> Result<BTreeMap<Bytes, Bytes>, Failure> {
    pairs(read(cluster, op("hgetall", &[])).await?)
        .ok_or_else(|| Failure::Invalid("the catalogue of indexes is no hash".into()))
}

/// Gives an index another definition, unless it has been dropped or created anew meanwhile.
pub(crate) async fn replace(
    cluster: &Cluster,
    name: &Bytes,
    old: &Bytes,
    new: &Bytes,
) -> Result<(), Failure> {
    let reads = vec![Read::Versions(vec![key()]), reading(op("hget", &[name]))];
    if let [Reply::Array(versions), Reply::Bulk(stored)] = &cluster.read(reads, u64::MAX).await?[..]
        && let [Reply::Integer(version)] = versions[..]
        && stored == old
    {
        let (key, version) = (key(), Some(version as u64));
        let shard = kv_wire::slot::shard(&key, cluster.shards().await?);
        let set = kv_wire::Op::Redis(op("hset", &[name, new]));
        let ops = vec![kv_wire::Op::Expect { key, version }, set];
        cluster.write_in(shard, ops).await?;
    }
    Ok(())
}

/// Extracts the names and encoded definitions from the reply to `HGETALL`. `None` if the reply is
/// not a map.
pub(crate) fn pairs(reply: Reply) -> Option<BTreeMap<Bytes, Bytes>> {
    let Reply::Map(pairs) = reply else {
        return None;
    };
    let pair = |pair| match pair {
        (Reply::Bulk(name), Reply::Bulk(encoded)) => Some((name, encoded)),
        _ => None,
    };
    Some(pairs.into_iter().filter_map(pair).collect())
}
