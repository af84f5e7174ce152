//! Commands on values that are numbers.

use super::base::arguments::{Call, Parsed, integer, not_an_integer};
use super::base::op::{Op, Write, write};
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::channels::Classes;
use crate::number::Float;
use crate::{KeyspaceMut, Reply, number};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("decr", 2, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Decrement the integer value of a key by one")
        .like("T")
        .using(&["RW access update"])
        .parsed(Level(2), |call| write(Write::Increment(call.key(), -1))),
    command("decrby", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Decrement the integer value of a key by the given number")
        .like("T i")
        .using(&["RW access update"])
        .parsed(Level(2), decrement),
    command("incr", 2, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Increment the integer value of a key by one")
        .like("T")
        .using(&["RW access update"])
        .parsed(Level(2), |call| write(Write::Increment(call.key(), 1))),
    command("incrby", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Increment the integer value of a key by the given amount")
        .like("T i")
        .using(&["RW access update"])
        .parsed(Level(2), |call| write(Write::Increment(call.key(), integer(&call.args[1])?))),
    command("incrbyfloat", 3, "write denyoom fast", (1, 1, 1), "write string fast", "2.6.0", "string", "Increment the float value of a key by the given amount")
        .like("T f")
        .using(&["RW access update"])
        .parsed(Level(2), |call| write(Write::IncrementFloat(call.key(), call.args[1].clone()))),
];

fn decrement(call: Call) -> Parsed<Op> {
    let by = integer(&call.args[1])?.checked_neg();
    let by = by.ok_or_else(|| Reply::error("decrement would overflow"))?;
    write(Write::Increment(call.key(), by))
}

/// `INCR`, `DECR`, `INCRBY`, `DECRBY`.
pub(crate) fn run_increment<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    by: i64,
) -> Result<Reply, K::Error> {
    let stat = db.stat(key)?;
    let before = match stat {
        // The longest number has 20 characters.
        Some(stat) if stat.len <= 20 => number::integer(&db.read(key, 0..stat.len)?),
        Some(_) => None,
        None => Some(0),
    };
    let Some(before) = before else {
        return Ok(not_an_integer());
    };
    let Some(sum) = before.checked_add(by) else {
        return Ok(Reply::error("increment or decrement would overflow"));
    };
    let text = Bytes::copy_from_slice(itoa::Buffer::new().format(sum).as_bytes());
    db.set(key, text, stat.and_then(|stat| stat.deadline))?;
    db.notify(Classes::STRING, "incrby", key);
    Ok(Reply::Integer(sum))
}

/// `INCRBYFLOAT`.
pub(crate) fn run_increment_float<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    by: &Bytes,
) -> Result<Reply, K::Error> {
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
    db.notify(Classes::STRING, "incrbyfloat", key);
    Ok(Reply::Bulk(sum))
}
