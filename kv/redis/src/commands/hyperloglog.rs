//! Commands on sets that are counted and not kept. [`crate::hyperloglog`] has their format.

use super::base::op::{Read, Write, read, write};
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::channels::Classes;
use crate::hyperloglog::{Packed, Registers};
use crate::level::WHOLE_HYPERLOGLOGS;
use crate::{Keyspace, KeyspaceMut, Reply};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("pfadd", -2, "write denyoom fast", (1, 1, 1), "write hyperloglog fast", "2.8.9", "hyperloglog", "Adds the specified elements to the specified HyperLogLog")
        .like("P m+")
        .using(&["RW insert"])
        .parsed(Level(2), |call| write(Write::PfAdd(call.key(), call.args[1..].to_vec()))),
    command("pfcount", -2, "readonly", (1, -1, 1), "read hyperloglog slow", "2.8.9", "hyperloglog", "Return the approximated cardinality of the set(s) observed by the HyperLogLog at key(s)")
        .like("P P?")
        .using(&["RW access"])
        .parsed(Level(2), |call| read(Read::PfCount(call.args.to_vec()))),
    command("pfmerge", -2, "write denyoom", (1, -1, 1), "write hyperloglog slow", "2.8.9", "hyperloglog", "Merge N different HyperLogLogs into a single one")
        .like("P P? P?")
        .using(&["RW access insert", "RO access"])
        .parsed(Level(2), |call| write(Write::PfMerge(call.key(), call.args[1..].to_vec()))),
];

/// `PFADD`.
pub(crate) fn run_pf_add<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    elements: &[Bytes],
) -> Result<Reply, K::Error> {
    let before = db.get(key)?;
    let changed = match Packed::of(before.as_deref(), db.level()) {
        Ok(packed) => packed.with(elements),
        Err(error) => return Ok(error),
    };
    let value = match (changed, before) {
        (Some(changed), _) => changed,
        (None, Some(_)) => return Ok(Reply::Integer(0)),
        (None, None) => Registers::default().to_bytes(),
    };
    store(db, key, value).map(|()| Reply::Integer(1))
}

/// `PFMERGE`.
pub(crate) fn run_pf_merge<K: KeyspaceMut>(
    db: &mut K,
    to: &Bytes,
    from: &[Bytes],
) -> Result<Reply, K::Error> {
    match union(db, std::iter::once(to).chain(from))? {
        Ok(registers) => store(db, to, registers.to_bytes()).map(|()| Reply::ok()),
        Err(error) => Ok(error),
    }
}

/// `PFCOUNT`.
pub(crate) fn run_pf_count<K: Keyspace>(db: &mut K, keys: &[Bytes]) -> Result<Reply, K::Error> {
    let count = match keys {
        [key] => Packed::of(db.get(key)?.as_deref(), db.level()).map(Packed::count),
        _ => union(db, keys.iter())?.map(|registers| registers.count()),
    };
    Ok(count.map_or_else(|error| error, |count| Reply::Integer(count as i64)))
}

/// The union of the sets under some keys, or the error if one of them holds something else.
fn union<'a, K: Keyspace>(
    db: &mut K,
    keys: impl Iterator<Item = &'a Bytes>,
) -> Result<Result<Registers, Reply>, K::Error> {
    let mut union = Registers::default();
    for key in keys {
        match Packed::of(db.get(key)?.as_deref(), db.level()) {
            Ok(packed) => union.merge(packed),
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Ok(union))
}

/// Replaces the value of a key, which keeps its deadline.
fn store<K: KeyspaceMut>(db: &mut K, key: &Bytes, value: Bytes) -> Result<(), K::Error> {
    db.notify(Classes::STRING, "pfadd", key);
    if db.level() < WHOLE_HYPERLOGLOGS {
        return db.write(key, 0, &value);
    }
    let deadline = db.stat(key)?.and_then(|stat| stat.deadline);
    db.set(key, value, deadline)
}
