//! Hashes.

use super::base::arguments::{integer, wrong_number};
use super::base::context::{CommandResult, Cx, bulks, each, fail, int, integer_or, tally};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::hash_lifetimes::only_fields;
use super::members;
use crate::Kind::Hash;
use crate::Reply;
use crate::number::{self, Float};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("hdel", -3, "write fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Remove fields")
        .like("78: H m+")
        .using(&["RW delete"]).executed(Level(3), delete),
    command("hexists", 3, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Tell whether a field exists")
        .like("7: H m")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| Ok(int(get(cx)?.is_some()))),
    command("hget", 3, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Return the value of a field")
        .like("7: H m")
        .using(&["RO access"]).executed(Level(3), |cx| get(cx).map(Reply::value)),
    command("hgetall", 2, "readonly", (1, 1, 1), "read hash slow", "2.0.0", "hash", "Return all fields with their values")
        .like("78: H")
        .using(&["RO access"]).tips("nondeterministic_output_order").executed(Level(3), get_all),
    command("hgetdel", -5, "write fast", (1, 1, 1), "write hash fast", "8.0.0", "hash", "Remove fields, and return their values")
        .like("8: H F")
        .using(&["RW access delete"]).returns_elements().executed(Level(4), get_and_delete),
    command("hincrby", 4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Add an integer to a field")
        .like("78: H m i")
        .using(&["RW access update"]).executed(Level(3), increment),
    command("hincrbyfloat", 4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.6.0", "hash", "Add a decimal number to a field")
        .like("7: H m f")
        .using(&["RW access update"]).executed(Level(3), increment_float),
    command("hkeys", 2, "readonly", (1, 1, 1), "read hash slow", "2.0.0", "hash", "Return all fields")
        .like("7: H")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| Ok(bulks(cx.open(Hash)?.fields()?.into_iter().map(|pair| pair.0)))),
    command("hlen", 2, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Count the fields")
        .like("78: H")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| cx.open(Hash)?.living_len().map(int)),
    command("hmget", -3, "readonly fast", (1, 1, 1), "read hash fast", "2.0.0", "hash", "Return the values of some fields")
        .like("7: H m+")
        .using(&["RO access"]).executed(Level(3), get_some),
    command("hmset", -4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "HSET that answers OK")
        .like("7: H m,m+")
        .using(&["RW update"]).executed(Level(3), |cx| set(cx).map(|_| Reply::ok())),
    command("hrandfield", -2, "readonly", (1, 1, 1), "read hash slow", "6.2.0", "hash", "Draw fields")
        .like("~: H 9999 withvalues?")
        .using(&["RO access"]).tips("nondeterministic_output").draws()
        .executed(Level(3), |cx| members::random(cx, Hash, Some("withvalues"))),
    command("hscan", -3, "readonly", (1, 1, 1), "read hash slow", "2.8.0", "hash", "Return the fields in steps")
        .like("H 0 count,i? match,1*? novalues?")
        .using(&["RO access"]).tips("nondeterministic_output")
        .revised(Level(3), |cx| members::scan(cx, Hash), &[
            members::only_names(|cx| members::scan_with(cx, Hash, true)),
            members::short_cursors(|cx| members::scan_with(cx, Hash, true)),
        ]),
    command("hset", -4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Set fields")
        .like("78: H m,m+; 7: H m,i+; 8: H m,i")
        .using(&["RW update"]).executed(Level(3), set),
    command("hsetnx", 4, "write denyoom fast", (1, 1, 1), "write hash fast", "2.0.0", "hash", "Set a field that does not exist")
        .like("78: H m m")
        .using(&["RW insert"]).executed(Level(3), set_absent),
    command("hstrlen", 3, "readonly fast", (1, 1, 1), "read hash fast", "3.2.0", "hash", "Return the length of a field's value")
        .like("7: H m")
        .using(&["RO"]).executed(Level(3), |cx| Ok(Reply::count(get(cx)?.map_or(0, |value| value.len())))),
    command("hvals", 2, "readonly", (1, 1, 1), "read hash slow", "2.0.0", "hash", "Return all values")
        .like("7: H")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| Ok(bulks(cx.open(Hash)?.fields()?.into_iter().map(|pair| pair.1)))),
];

fn get(cx: &Cx) -> CommandResult<Option<Bytes>> {
    cx.open(Hash)?.field(&cx.args[1])
}

fn get_some(cx: &Cx) -> CommandResult<Reply> {
    let hash = cx.open(Hash)?;
    each(&cx.args[1..], |field| hash.field(field).map(Reply::value))
}

fn get_all(cx: &Cx) -> CommandResult<Reply> {
    let pairs = cx.open(Hash)?.fields()?.into_iter();
    Ok(Reply::Map(
        pairs
            .map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value)))
            .collect(),
    ))
}

fn set(cx: &Cx) -> CommandResult<Reply> {
    let (pairs, []) = cx.args[1..].as_chunks() else {
        return Err(wrong_number(cx.name()));
    };
    let mut hash = cx.open(Hash)?;
    if hash.timed_len() > 0 {
        let added = tally(pairs, |[field, value]| {
            if hash.main.set(field, value)? {
                return Ok(true);
            }
            let had_expired = hash.has_expired(field)?;
            if had_expired {
                hash.notify("hexpired");
            }
            hash.set_deadline(field, None).map(|_| had_expired)
        })?;
        return hash.save_as("hset").map(|()| int(added));
    }
    let (hash, added) = hash.set_each(pairs.iter().map(|[field, value]| (field, value)))?;
    hash.save_as("hset").map(|()| int(added))
}

fn set_absent(cx: &Cx) -> CommandResult<Reply> {
    let mut hash = cx.open(Hash)?;
    hash.vacate(&cx.args[1])?;
    let slot = hash.main.slot(&cx.args[1])?;
    let added = slot.value.is_none() && hash.main.fill(slot, &cx.args[1], &cx.args[2])?;
    hash.save_changed(added.into(), "hset")
}

fn delete(cx: &Cx) -> CommandResult<Reply> {
    let mut hash = cx.open(Hash)?;
    let removed = tally(&cx.args[1..], |field| {
        Ok(hash.remove_field(field)?.is_some())
    })?;
    hash.save_changed(removed, "hdel")
}

fn get_and_delete(cx: &Cx) -> CommandResult<Reply> {
    let (mut hash, fields) = (cx.open(Hash)?, only_fields(cx)?);
    let mut removed = 0;
    let values = each(fields, |field| {
        let value = hash.remove_field(field)?;
        removed += u64::from(value.is_some());
        Ok(Reply::value(value))
    })?;
    hash.save_changed(removed, "hdel").map(|_| values)
}

/// Replaces the number in a field. An absent one has 0.
fn update<T: ToString>(
    cx: &Cx,
    change: impl FnOnce(&[u8]) -> CommandResult<T>,
) -> CommandResult<T> {
    let mut hash = cx.open(Hash)?;
    hash.vacate(&cx.args[1])?;
    let slot = hash.main.slot(&cx.args[1])?;
    let number = change(slot.value.as_deref().unwrap_or(b"0"))?;
    hash.main
        .fill(slot, &cx.args[1], number.to_string().as_bytes())?;
    hash.save_as(cx.name()).map(|()| number)
}

fn increment(cx: &Cx) -> CommandResult<Reply> {
    let by = integer(&cx.args[2])?;
    let add = |before: &[u8]| {
        let sum = integer_or(before, "hash value is not an integer")?.checked_add(by);
        sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))
    };
    update(cx, add).map(Reply::Integer)
}

fn increment_float(cx: &Cx) -> CommandResult<Reply> {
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

#[cfg(test)]
mod tests {
    use crate::Reply;
    use crate::memory::Memory;
    use crate::testing::run;

    #[test]
    fn hgetdel_returns_each_value_once_and_deletes_an_empty_hash() {
        let db = &mut Memory::default();
        run(db, "hset h a 1 b 2");
        assert!(matches!(run(db, "hgetdel h fields 2 a"), Reply::Error(_)));
        let values = [Reply::bulk("1"), Reply::Null, Reply::bulk("2")];
        assert_eq!(
            run(db, "hgetdel h fields 3 a a b"),
            Reply::Array(values.into())
        );
        assert_eq!(run(db, "exists h"), Reply::Integer(0));
    }

    #[test]
    fn a_scan_leaves_the_values_out_wherever_it_is_told_to() {
        let db = &mut Memory::default();
        run(db, "hset h novalues 1");
        let page = |words: &[&'static str]| {
            let words = words.iter().map(|word| Reply::bulk(*word)).collect();
            Reply::Array(vec![Reply::bulk("0"), Reply::Array(words)])
        };
        for options in ["novalues", "count 5 novalues", "novalues match n*"] {
            assert_eq!(
                run(db, &format!("hscan h 0 {options}")),
                page(&["novalues"])
            );
        }
        assert_eq!(
            run(db, "hscan h 0 match novalues"),
            page(&["novalues", "1"])
        );
    }
}
