//! Hashes.

use super::base::arguments::{integer, wrong_number};
use super::base::context::{Cx, Run, bulks, each, fail, int, integer_or, tally};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::members;
use crate::Kind::Hash;
use crate::Reply;
use crate::number::{self, Float};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("hdel", -3, "write fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Remove fields")
        .using(&["RW delete"]).executed(Level(3), delete),
    command("hexists", 3, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Tell whether a field exists")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| Ok(int(get(cx)?.is_some()))),
    command("hget", 3, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Return the value of a field")
        .using(&["RO access"]).executed(Level(3), |cx| get(cx).map(Reply::value)),
    command("hgetall", 2, "readonly", (1, 1, 1), "read hash slow", "2.0.0", "hash", "Return all fields with their values")
        .using(&["RO access"]).tips("nondeterministic_output_order").executed(Level(3), get_all),
    command("hincrby", 4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Add an integer to a field")
        .using(&["RW access update"]).executed(Level(3), increment),
    command("hincrbyfloat", 4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.6.0", "hash", "Add a decimal number to a field")
        .using(&["RW access update"]).executed(Level(3), increment_float),
    command("hkeys", 2, "readonly", (1, 1, 1), "read hash slow", "2.0.0", "hash", "Return all fields")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| cx.open(Hash)?.main.names().map(bulks)),
    command("hlen", 2, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Count the fields")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| Ok(int(cx.open(Hash)?.len()))),
    command("hmget", -3, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Return the values of some fields")
        .using(&["RO access"]).executed(Level(3), get_some),
    command("hmset", -4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "HSET that answers OK")
        .using(&["RW update"]).executed(Level(3), |cx| set(cx).map(|_| Reply::ok())),
    command("hrandfield", -2, "readonly", (1, 1, 1), "read hash slow", "6.2.0", "hash", "Draw fields")
        .using(&["RO access"]).tips("nondeterministic_output").draws()
        .executed(Level(3), |cx| members::random(cx, Hash, Some("withvalues"))),
    command("hscan", -3, "readonly", (1, 1, 1), "read hash slow", "2.8.0", "hash", "Return the fields in steps")
        .using(&["RO access"]).tips("nondeterministic_output").executed(Level(3), |cx| members::scan(cx, Hash)),
    command("hset", -4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Set fields")
        .using(&["RW update"]).executed(Level(3), set),
    command("hsetnx", 4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Set a field that does not exist")
        .using(&["RW insert"]).executed(Level(3), set_absent),
    command("hstrlen", 3, "readonly fast", (1, 1, 1), "read hash fast", "3.2.0", "hash", "Return the length of a field's value")
        .using(&["RO"]).executed(Level(3), |cx| Ok(Reply::count(get(cx)?.map_or(0, |value| value.len())))),
    command("hvals", 2, "readonly", (1, 1, 1), "read hash slow", "2.0.0", "hash", "Return all values")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| Ok(bulks(cx.open(Hash)?.main.pairs()?.into_iter().map(|pair| pair.1)))),
];

fn get(cx: &Cx) -> Run<Option<Bytes>> {
    cx.open(Hash)?.main.value(&cx.args[1])
}

fn get_some(cx: &Cx) -> Run<Reply> {
    let hash = cx.open(Hash)?;
    each(&cx.args[1..], |field| {
        hash.main.value(field).map(Reply::value)
    })
}

fn get_all(cx: &Cx) -> Run<Reply> {
    let pairs = cx.open(Hash)?.main.pairs()?.into_iter();
    Ok(Reply::Map(
        pairs
            .map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value)))
            .collect(),
    ))
}

fn set(cx: &Cx) -> Run<Reply> {
    let (pairs, []) = cx.args[1..].as_chunks() else {
        return Err(wrong_number(cx.name()));
    };
    let pairs = pairs.iter().map(|[field, value]| (field, value));
    let (hash, added) = cx.open(Hash)?.set_each(pairs)?;
    hash.save_as("hset").map(|()| int(added))
}

fn set_absent(cx: &Cx) -> Run<Reply> {
    let mut hash = cx.open(Hash)?;
    let slot = hash.main.slot(&cx.args[1])?;
    let added = slot.value.is_none() && hash.main.fill(slot, &cx.args[1], &cx.args[2])?;
    hash.save_changed(added.into(), "hset")
}

fn delete(cx: &Cx) -> Run<Reply> {
    let mut hash = cx.open(Hash)?;
    let removed = tally(&cx.args[1..], |field| Ok(hash.main.unset(field)?.is_some()))?;
    hash.save_changed(removed, "hdel")
}

/// Replaces the number in a field. An absent one has 0.
fn update<T: ToString>(cx: &Cx, change: impl FnOnce(&[u8]) -> Run<T>) -> Run<T> {
    let mut hash = cx.open(Hash)?;
    let slot = hash.main.slot(&cx.args[1])?;
    let number = change(slot.value.as_deref().unwrap_or(b"0"))?;
    hash.main
        .fill(slot, &cx.args[1], number.to_string().as_bytes())?;
    hash.save_as(cx.name()).map(|()| number)
}

fn increment(cx: &Cx) -> Run<Reply> {
    let by = integer(&cx.args[2])?;
    let add = |before: &[u8]| {
        let sum = integer_or(before, "hash value is not an integer")?.checked_add(by);
        sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))
    };
    update(cx, add).map(Reply::Integer)
}

fn increment_float(cx: &Cx) -> Run<Reply> {
    let by = match number::float(&cx.args[2]) {
        Some(Float::Finite(by)) => by,
        Some(_) => return fail("value is NaN or Infinity"),
        None => return fail("value is not a valid float"),
    };
    let add = |before: &[u8]| {
        let sum = match number::float(before) {
            Some(Float::Finite(before)) => before.plus(&by),
            Some(_) => None,
            None => return fail("hash value is not a float"),
        };
        sum.map(|sum| sum.to_string())
            .ok_or_else(|| Reply::error("increment would produce NaN or Infinity"))
    };
    update(cx, add).map(Reply::bulk)
}
