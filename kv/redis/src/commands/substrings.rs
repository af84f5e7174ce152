//! Commands on the length and on parts of a value.

use super::base::arguments::{Call, Options, Parsed, integer, syntax};
use super::base::op::{Op, Read, Write, read, write};
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::channels::Classes;
use crate::limits::{range, too_long};
use crate::{Keyspace, KeyspaceMut, Reply, lcs};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("append", 3, "write denyoom fast", (1, 1, 1), "write string fast", "2.0.0", "string", "Append a value to a key")
        .like("T m")
        .using(&["RW insert"])
        .parsed(Level(2), |call| write(Write::Append(call.key(), call.args[1].clone()))),
    command("getrange", 4, "readonly", (1, 1, 1), "read string slow", "2.4.0", "string", "Get a substring of the string stored at a key")
        .like("T i i")
        .using(&["RO access"])
        .parsed(Level(2), get_range),
    command("lcs", -3, "readonly", (1, 2, 1), "read string slow", "7.0.0", "string", "Find longest common substring")
        .like("U U len|idx?")
        .using(&["RO access"])
        .parsed(Level(2), common_subsequence),
    command("setrange", 4, "write denyoom", (1, 1, 1), "write string slow", "2.2.0", "string", "Overwrite part of a string at key starting at the specified offset")
        .like("T 0|3|300|20000 m")
        .using(&["RW update"])
        .parsed(Level(2), set_range),
    command("strlen", 2, "readonly fast", (1, 1, 1), "read string fast", "2.2.0", "string", "Get the length of the value stored in a key")
        .like("7: K; T")
        .using(&["RO"])
        .parsed(Level(2), |call| read(Read::Length(call.key()))),
    command("substr", 4, "readonly", (1, 1, 1), "read string slow", "1.0.0", "string", "Get a substring of the string stored at a key")
        .like("T i i")
        .using(&["RO access"])
        .parsed(Level(2), get_range),
];

/// `STRLEN`.
pub(crate) fn run_length<K: Keyspace>(db: &mut K, key: &Bytes) -> Result<Reply, K::Error> {
    Ok(Reply::count(db.stat(key)?.map_or(0, |stat| stat.len)))
}

/// `APPEND`.
pub(crate) fn run_append<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    value: &Bytes,
) -> Result<Reply, K::Error> {
    let len = db.stat(key)?.map_or(0, |stat| stat.len);
    if let Some(refusal) = too_long(db, (len + value.len()) as u64) {
        return Ok(refusal);
    }
    db.write(key, len, value)?;
    db.notify(Classes::STRING, "append", key);
    Ok(Reply::count(len + value.len()))
}

fn get_range(Call { args, .. }: Call) -> Parsed<Op> {
    let (start, end) = (integer(&args[1])?, integer(&args[2])?);
    Ok(Op::Read(Read::GetRange(args[0].clone(), start, end)))
}

/// `GETRANGE`, `SUBSTR`.
pub(crate) fn run_get_range<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    start: i64,
    end: i64,
) -> Result<Reply, K::Error> {
    let len = db.stat(key)?.map_or(0, |stat| stat.len);
    Ok(match range(start, end, len) {
        Some((first, last)) => Reply::Bulk(db.read(key, first..last + 1)?),
        None => Reply::Bulk(Bytes::new()),
    })
}

fn set_range(Call { args, .. }: Call) -> Parsed<Op> {
    let offset =
        u64::try_from(integer(&args[1])?).map_err(|_| Reply::error("offset is out of range"))?;
    Ok(Op::Write(Write::SetRange(
        args[0].clone(),
        offset,
        args[2].clone(),
    )))
}

/// `SETRANGE`.
pub(crate) fn run_set_range<K: KeyspaceMut>(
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
    if let Some(refusal) = too_long(db, end) {
        return Ok(refusal);
    }
    db.write(key, offset as usize, bytes)?;
    db.notify(Classes::STRING, "setrange", key);
    Ok(Reply::count(len.max(end as usize)))
}

fn common_subsequence(Call { args, .. }: Call) -> Parsed<Op> {
    let mut options = Options { rest: &args[2..] };
    let mut wanted = lcs::Options::default();
    while let Some(option) = options.next() {
        match &option[..] {
            b"len" => wanted.length = true,
            b"idx" => wanted.indices = true,
            b"withmatchlen" => wanted.lengths = true,
            b"minmatchlen" if !options.rest.is_empty() => {
                wanted.least = integer(options.value()?)?.max(0) as u64;
            }
            _ => return syntax(),
        }
    }
    if wanted.length && wanted.indices {
        return Err(Reply::error(
            "If you want both the length and indexes, please just use IDX.",
        ));
    }
    Ok(Op::Read(Read::CommonSubsequence {
        keys: (args[0].clone(), args[1].clone()),
        options: wanted,
    }))
}

/// `LCS`.
pub(crate) fn run_common_subsequence<K: Keyspace>(
    db: &mut K,
    keys: &(Bytes, Bytes),
    options: &lcs::Options,
) -> Result<Reply, K::Error> {
    let (one, other) = (db.get(&keys.0)?, db.get(&keys.1)?);
    Ok(lcs::reply(
        &one.unwrap_or_default(),
        &other.unwrap_or_default(),
        options,
        db.level(),
    ))
}
