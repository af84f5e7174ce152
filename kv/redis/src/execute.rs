//! What each command does to a keyspace. Total: whatever the keys hold, there is a reply.

use crate::expiry::{self, Over, deadline};
use crate::limits::{range, too_long};
use crate::number::{self, Float};
use crate::op::{Condition, Lifetime, Op, Read, SetReply, Write};
use crate::{Keyspace, KeyspaceMut, MAX_VALUE, Reply, Stat, bits, dump, hyperloglog, lcs};
use bytes::Bytes;

const NOT_AN_INTEGER: &str = "value is not an integer or out of range";
/// The store carries out such a command itself.
const OF_A_SHARD: &str = "a command on a whole shard cannot be combined with others";

/// Sets a key, or deletes it when its time is over.
fn store<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    value: Bytes,
    lifetime: Lifetime,
    before: Option<Stat>,
) -> Result<(), K::Error> {
    match deadline(db.now(), lifetime, before) {
        Ok(deadline) => db.set(key, value, deadline),
        Err(Over) => db.delete(key).map(drop),
    }
}

/// Whether the value of a key is this one. A value of another length is not read.
fn equals<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    stat: Option<Stat>,
    value: &Bytes,
) -> Result<bool, K::Error> {
    match stat {
        Some(stat) if stat.len == value.len() => Ok(db.read(key, 0..stat.len)? == *value),
        _ => Ok(false),
    }
}

impl Op {
    /// Carries it out.
    pub fn execute<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self {
            Op::Read(read) => read.execute(db),
            Op::Write(write) => write.execute(db),
        }
    }
}

impl Write {
    /// Carries it out.
    pub fn execute<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        Ok(match self {
            Write::Set {
                key,
                value,
                condition,
                lifetime,
                reply,
            } => set(db, key, value, condition, *lifetime, *reply)?,
            Write::SetAll(pairs) => {
                for (key, value) in pairs {
                    db.set(key, value.clone(), None)?;
                }
                Reply::ok()
            }
            Write::SetAllAbsent(pairs) => {
                for (key, _) in pairs {
                    if db.stat(key)?.is_some() {
                        return Ok(Reply::Integer(0));
                    }
                }
                for (key, value) in pairs {
                    db.set(key, value.clone(), None)?;
                }
                Reply::Integer(1)
            }
            Write::Append(key, value) => {
                let len = db.stat(key)?.map_or(0, |stat| stat.len);
                if len + value.len() > MAX_VALUE {
                    return Ok(too_long());
                }
                db.write(key, len, value)?;
                Reply::count(len + value.len())
            }
            Write::SetRange(key, offset, bytes) => set_range(db, key, *offset, bytes)?,
            Write::Increment(key, by) => increment(db, key, *by)?,
            Write::IncrementFloat(key, by) => increment_float(db, key, by)?,
            Write::GetDelete(key) => {
                let value = db.get(key)?;
                db.delete(key)?;
                Reply::value(value)
            }
            Write::GetExpire(key, lifetime) => {
                let Some(stat) = db.stat(key)? else {
                    return Ok(Reply::Null);
                };
                let value = db.read(key, 0..stat.len)?;
                match deadline(db.now(), *lifetime, Some(stat)) {
                    Ok(deadline) if deadline != stat.deadline => db.set_deadline(key, deadline)?,
                    Ok(_) => {}
                    Err(Over) => drop(db.delete(key)?),
                }
                Reply::Bulk(value)
            }
            Write::Delete(keys) => {
                let mut deleted = 0;
                for key in keys {
                    deleted += usize::from(db.delete(key)?);
                }
                Reply::count(deleted)
            }
            Write::DeleteEqual(key, value) => {
                let stat = db.stat(key)?;
                let equal = equals(db, key, stat, value)?;
                Reply::Integer(i64::from(equal && db.delete(key)?))
            }
            Write::Rename { from, to, absent } => rename(db, from, to, *absent)?,
            Write::Copy { from, to, replace } => {
                let Some(stat) = db.stat(from)? else {
                    return Ok(Reply::Integer(0));
                };
                if !replace && db.stat(to)?.is_some() {
                    return Ok(Reply::Integer(0));
                }
                let value = db.read(from, 0..stat.len)?;
                db.set(to, value, stat.deadline)?;
                Reply::Integer(1)
            }
            Write::Expire {
                key,
                remaining_ms,
                condition,
            } => expiry::expire(db, key, *remaining_ms, None, *condition)?,
            Write::ExpireAt {
                key,
                unix_ms,
                condition,
            } => {
                let remaining_ms = unix_ms.saturating_sub(db.now().unix_ms as i64);
                expiry::expire(db, key, remaining_ms, Some(*unix_ms), *condition)?
            }
            Write::Persist(key) => {
                let limited = db.stat(key)?.is_some_and(|stat| stat.deadline.is_some());
                if limited {
                    db.set_deadline(key, None)?;
                }
                Reply::Integer(i64::from(limited))
            }
            Write::Restore {
                key,
                value,
                lifetime,
                replace,
            } => {
                let before = db.stat(key)?;
                if before.is_some() && !replace {
                    return Ok(Reply::Error(
                        "BUSYKEY Target key name already exists.".into(),
                    ));
                }
                store(db, key, value.clone(), *lifetime, before)?;
                Reply::ok()
            }
            Write::SetBit(key, offset, bit) => bits::set(db, key, *offset, *bit)?,
            Write::BitOp(operation, to, from) => bits::combine(db, *operation, to, from)?,
            Write::BitField(key, operations) => bits::fields(db, key, operations)?,
            Write::PfAdd(key, elements) => hyperloglog::add(db, key, elements)?,
            Write::PfMerge(to, from) => hyperloglog::merge(db, to, from)?,
            Write::Flush => Reply::error(OF_A_SHARD),
        })
    }
}

impl Read {
    /// Carries it out.
    pub fn execute<K: Keyspace>(&self, db: &mut K) -> Result<Reply, K::Error> {
        Ok(match self {
            Read::Get(key) => Reply::value(db.get(key)?),
            Read::GetAll(keys) => {
                let values = keys.iter().map(|key| db.get(key).map(Reply::value));
                Reply::Array(values.collect::<Result<_, _>>()?)
            }
            Read::Length(key) => Reply::count(db.stat(key)?.map_or(0, |stat| stat.len)),
            Read::GetRange(key, start, end) => {
                let len = db.stat(key)?.map_or(0, |stat| stat.len);
                match range(*start, *end, len) {
                    Some((first, last)) => Reply::Bulk(db.read(key, first..last + 1)?),
                    None => Reply::Bulk(Bytes::new()),
                }
            }
            Read::Exists(keys) => {
                let mut exist = 0;
                for key in keys {
                    exist += usize::from(db.stat(key)?.is_some());
                }
                Reply::count(exist)
            }
            Read::Type(key) => Reply::Simple(
                if db.stat(key)?.is_some() {
                    "string"
                } else {
                    "none"
                }
                .into(),
            ),
            Read::Remaining { key, seconds } => expiry::remaining(db, key, *seconds)?,
            Read::Deadline { key, seconds } => expiry::moment(db, key, *seconds)?,
            Read::GetVersion(key) => match db.stat(key)? {
                Some(stat) => Reply::Array(vec![
                    Reply::Bulk(db.read(key, 0..stat.len)?),
                    Reply::Integer(stat.version as i64),
                ]),
                None => Reply::Null,
            },
            Read::Dump(key) => Reply::value(db.get(key)?.map(|value| dump::write(&value))),
            Read::GetBit(key, offset) => bits::get(db, key, *offset)?,
            Read::BitCount(key, span) => bits::count(db, key, *span)?,
            Read::BitPosition(key, bit, span) => bits::position(db, key, *bit, *span)?,
            Read::BitField(key, fields) => bits::read_fields(db, key, fields)?,
            Read::PfCount(keys) => hyperloglog::count(db, keys)?,
            Read::CommonSubsequence { keys, options } => {
                let (one, other) = (db.get(&keys.0)?, db.get(&keys.1)?);
                lcs::reply(
                    &one.unwrap_or_default(),
                    &other.unwrap_or_default(),
                    options,
                )
            }
            Read::Encoding(key) => match db.stat(key)? {
                None => Reply::Null,
                Some(stat)
                    if stat.len <= 20 && number::integer(&db.read(key, 0..stat.len)?).is_some() =>
                {
                    Reply::bulk("int")
                }
                Some(stat) => Reply::bulk(if stat.len <= 44 { "embstr" } else { "raw" }),
            },
            Read::Constant(key, number) => match db.stat(key)? {
                Some(_) => Reply::Integer(*number),
                None => Reply::Null,
            },
            Read::Refused { key, absent, error } => match db.stat(key)? {
                Some(_) => Reply::Error(error.clone()),
                None => absent.map_or(Reply::Null, Reply::Integer),
            },
            Read::Versions(keys) | Read::Watch(keys) => {
                let mut versions = Vec::with_capacity(keys.len());
                for key in keys {
                    let version = match db.stat(key)? {
                        None if matches!(self, Read::Watch(_)) => db.absence(key)?,
                        stat => stat.map(|stat| stat.version),
                    };
                    versions.push(version.map_or(Reply::Null, |v| Reply::Integer(v as i64)));
                }
                Reply::Array(versions)
            }
            Read::Sizes => Reply::error(OF_A_SHARD),
            Read::Memory(key) => match db.stat(key)? {
                Some(stat) => Reply::count(key.len() + stat.len + KEY_BYTES),
                None => Reply::Null,
            },
        })
    }
}

/// Bytes that the store keeps of a key besides itself and its value, about.
const KEY_BYTES: usize = 64;

fn set<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    value: &Bytes,
    condition: &Condition,
    lifetime: Lifetime,
    reply: SetReply,
) -> Result<Reply, K::Error> {
    let needs_stat =
        reply == SetReply::Before || lifetime == Lifetime::Keep || *condition != Condition::Always;
    let stat = if needs_stat { db.stat(key)? } else { None };
    let holds = match condition {
        Condition::Always => true,
        Condition::Absent => stat.is_none(),
        Condition::Present => stat.is_some(),
        Condition::Equal(expected) => equals(db, key, stat, expected)?,
        Condition::Unequal(unexpected) => !equals(db, key, stat, unexpected)?,
    };
    let before = match (reply, stat) {
        (SetReply::Before, Some(stat)) => Some(db.read(key, 0..stat.len)?),
        _ => None,
    };
    if holds {
        store(db, key, value.clone(), lifetime, stat)?;
    }
    Ok(match reply {
        SetReply::Before => Reply::value(before),
        SetReply::Number => Reply::Integer(i64::from(holds)),
        SetReply::Done if holds => Reply::ok(),
        SetReply::Done => Reply::Null,
    })
}

fn set_range<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    offset: u64,
    bytes: &Bytes,
) -> Result<Reply, K::Error> {
    let len = db.stat(key)?.map_or(0, |stat| stat.len);
    if bytes.is_empty() {
        return Ok(Reply::count(len));
    }
    let end = offset.saturating_add(bytes.len() as u64);
    if end > MAX_VALUE as u64 {
        return Ok(too_long());
    }
    db.write(key, offset as usize, bytes)?;
    Ok(Reply::count(len.max(end as usize)))
}

fn increment<K: KeyspaceMut>(db: &mut K, key: &Bytes, by: i64) -> Result<Reply, K::Error> {
    let stat = db.stat(key)?;
    let before = match stat {
        // The longest number has 20 characters.
        Some(stat) if stat.len <= 20 => number::integer(&db.read(key, 0..stat.len)?),
        Some(_) => None,
        None => Some(0),
    };
    let Some(before) = before else {
        return Ok(Reply::error(NOT_AN_INTEGER));
    };
    let Some(sum) = before.checked_add(by) else {
        return Ok(Reply::error("increment or decrement would overflow"));
    };
    db.set(
        key,
        sum.to_string().into(),
        stat.and_then(|stat| stat.deadline),
    )?;
    Ok(Reply::Integer(sum))
}

fn increment_float<K: KeyspaceMut>(db: &mut K, key: &Bytes, by: &Bytes) -> Result<Reply, K::Error> {
    let stat = db.stat(key)?;
    let before = match stat {
        Some(stat) => db.read(key, 0..stat.len)?,
        None => Bytes::from_static(b"0"),
    };
    let (Some(before), Some(by)) = (number::float(&before), number::float(by)) else {
        return Ok(Reply::error("value is not a valid float"));
    };
    let sum = match (before, by) {
        (Float::Finite(before), Float::Finite(by)) => before.plus(&by),
        _ => None,
    };
    let Some(sum) = sum else {
        return Ok(Reply::error("increment would produce NaN or Infinity"));
    };
    let sum = Bytes::from(sum.to_string());
    db.set(key, sum.clone(), stat.and_then(|stat| stat.deadline))?;
    Ok(Reply::Bulk(sum))
}

fn rename<K: KeyspaceMut>(
    db: &mut K,
    from: &Bytes,
    to: &Bytes,
    absent: bool,
) -> Result<Reply, K::Error> {
    let Some(stat) = db.stat(from)? else {
        return Ok(Reply::error("no such key"));
    };
    let done = if absent {
        Reply::Integer(1)
    } else {
        Reply::ok()
    };
    if from == to {
        return Ok(if absent { Reply::Integer(0) } else { done });
    }
    if absent && db.stat(to)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    let value = db.read(from, 0..stat.len)?;
    db.delete(from)?;
    db.set(to, value, stat.deadline)?;
    Ok(done)
}
