//! Commands on keys, whatever they hold.

mod payloads;

pub use payloads::RestoreCollection;
pub(crate) use payloads::{run_dump, run_restore};

use super::base::arguments::{Call, Options, Parsed, syntax};
use super::base::op::{Op, Read, Write, read, write};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::{FamilyWrite, expiry};
use crate::channels::Classes;
use crate::collection::{self, db::writing};
use crate::level::EXTENDED_VALUES;
use crate::{Keyspace, KeyspaceMut, Kind, MAX_VALUE, Reply, Stat, database};
use bytes::Bytes;
use payloads::restore;
use serde::{Deserialize, Serialize};

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("copy", -3, "write denyoom", (1, 2, 1), "keyspace write slow", "6.2.0", "generic", "Copy a key")
        .like("7: L L; 78: H H replace; K K db,9? replace?")
        .using(&["RO access", "OW update"])
        .parsed(Level(2), copy),
    command("del", -2, "write", (1, -1, 1), "keyspace write slow", "1.0.0", "generic", "Delete a key")
        .like("7: K; 8: H|T|X; K K K?")
        .using(&["RM delete"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| write(Write::Delete(call.args.to_vec()))),
    command("dump", 2, "readonly", (1, 1, 1), "keyspace read slow", "2.6.0", "generic", "Return a serialized version of the value stored at the specified key")
        .like("N|O|P")
        .using(&["RO access"]).tips("nondeterministic_output")
        .parsed(Level(2), |call| read(Read::Dump(call.key()))),
    command("exists", -2, "readonly fast", (1, -1, 1), "keyspace read fast", "1.0.0", "generic", "Determine if a key exists")
        .like("7: K; 7: K; 8: H; K K K?")
        .using(&["RO"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| read(Read::Exists(call.args.to_vec()))),
    command("move", 3, "write fast", (1, 1, 1), "keyspace write fast", "1.0.0", "generic", "Move a key to another database")
        .like("K 9")
        .using(&["RW access update"]).parsed(Level(3), move_key),
    command("rename", 3, "write", (1, 2, 1), "keyspace write slow", "1.0.0", "generic", "Rename a key")
        .like("7: L L; K K")
        .using(&["RW access delete", "OW update"])
        .parsed(Level(2), |call| write(Write::Rename { from: call.key(), to: call.args[1].clone(), absent: false })),
    command("renamenx", 3, "write fast", (1, 2, 1), "keyspace write fast", "1.0.0", "generic", "Rename a key, only if the new key does not exist")
        .like("7: L L; K K")
        .using(&["RW access delete", "OW insert"])
        .parsed(Level(2), |call| write(Write::Rename { from: call.key(), to: call.args[1].clone(), absent: true })),
    command("restore", -4, "write denyoom", (1, 1, 1), "keyspace write slow dangerous", "2.6.0", "generic", "Create a key using the provided serialized value, previously obtained using DUMP")
        .like("K 0|j b replace?")
        .using(&["OW update"])
        .parsed(Level(5), restore),
    command("restore-asking", -4, "write denyoom asking", (1, 1, 1), "keyspace write slow dangerous", "3.0.0", "server", "RESTORE, as a node of Redis Cluster sends it for MIGRATE")
        .like("K 0|j b replace?")
        .using(&["OW update"])
        .parsed(Level(5), restore),
    command("touch", -2, "readonly fast", (1, -1, 1), "keyspace read fast", "3.2.1", "generic", "Alters the last access time of a key(s). Returns the number of existing keys specified")
        .like("K K K?")
        .using(&["RO"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| read(Read::Exists(call.args.to_vec()))),
    command("type", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "1.0.0", "generic", "Determine the type stored at key")
        .like("7: K; 7: K; 8: H")
        .using(&["RO"])
        .parsed(Level(2), |call| read(Read::Type(call.key()))),
    command("unlink", -2, "write fast", (1, -1, 1), "keyspace write fast", "4.0.0", "generic", "Delete a key asynchronously in another thread. Otherwise it is just as DEL, but non blocking")
        .like("K K K?")
        .using(&["RM delete"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| write(Write::Delete(call.args.to_vec()))),
];

/// The writes of this family that travel in [`Write::Family`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Writes {
    /// See [`Move`].
    Move(Move),
    /// See [`RestoreCollection`].
    RestoreCollection(RestoreCollection),
    /// The same for an encoding that is [newer](crate::dump::is_newer). Level 4.
    RestoreNewer(RestoreCollection),
    /// The same for a JSON document. Level 5.
    RestoreJson(RestoreCollection),
}

impl From<Move> for Op {
    fn from(write: Move) -> Op {
        Op::Write(Write::Family(FamilyWrite::Keys(Writes::Move(write))))
    }
}

impl From<RestoreCollection> for Op {
    fn from(mut write: RestoreCollection) -> Op {
        write.payload = crate::dump::for_log(write.payload);
        let write = match crate::dump::level(&write.payload) {
            ..EXTENDED_VALUES => Writes::RestoreCollection(write),
            EXTENDED_VALUES => Writes::RestoreNewer(write),
            _ => Writes::RestoreJson(write),
        };
        Op::Write(Write::Family(FamilyWrite::Keys(write)))
    }
}

/// `EXISTS`, `TOUCH`.
pub(crate) fn run_exists<K: Keyspace>(db: &mut K, keys: &[Bytes]) -> Result<Reply, K::Error> {
    let mut exist = 0;
    for key in keys {
        exist += usize::from(db.stat(key)?.is_some());
    }
    Ok(Reply::count(exist))
}

/// `TYPE`.
pub(crate) fn run_type<K: Keyspace>(db: &mut K, key: &Bytes) -> Result<Reply, K::Error> {
    let kind = db.stat(key)?.map_or("none", |stat| stat.kind.name());
    Ok(Reply::Simple(kind.into()))
}

/// `DEL`, `UNLINK`.
pub(crate) fn run_delete<K: KeyspaceMut>(db: &mut K, keys: &[Bytes]) -> Result<Reply, K::Error> {
    let mut deleted = 0;
    for key in keys {
        deleted += usize::from(expiry::delete(db, key)?);
    }
    Ok(Reply::count(deleted))
}

/// `RENAME`, `RENAMENX`.
pub(crate) fn run_rename<K: KeyspaceMut>(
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
    if let Some(refusal) = transfer(db, from, stat, to, false)? {
        return Ok(refusal);
    }
    db.notify(Classes::GENERIC, "rename_from", from);
    db.notify(Classes::GENERIC, "rename_to", to);
    Ok(done)
}

/// Gives a key the value and the deadline of another, which it `keeps` or deletes. Returns the
/// error if that cannot be done.
fn transfer<K: KeyspaceMut>(
    db: &mut K,
    from: &Bytes,
    stat: Stat,
    to: &Bytes,
    keeps: bool,
) -> Result<Option<Reply>, K::Error> {
    let has_pages = stat.kind != Kind::String || stat.len > MAX_VALUE;
    let is_moved = !keeps && has_pages && db.relink(from, to)?;
    if !is_moved && stat.kind == Kind::String {
        let value = db.read(from, 0..stat.len)?;
        db.set(to, value, stat.deadline)?;
    } else if !is_moved {
        let (level, capacity) = (db.level(), db.capacity());
        let copied = writing(db, |db| {
            collection::copy(db, from, to, stat, level, capacity).map(|()| Reply::Null)
        })?;
        if let Reply::Error(text) = &copied {
            db.give_up(text.trim_start_matches("ERR "))?;
            return Ok(Some(copied));
        }
        db.set_deadline(to, stat.deadline)?;
    }
    db.renew(to);
    if !keeps {
        db.delete(from)?;
    }
    Ok(None)
}

/// Exchanges what two keys hold, with their deadlines.
///
/// # Errors
/// Those of the keyspace.
pub fn swap<K: KeyspaceMut>(db: &mut K, keys: [&Bytes; 2]) -> Result<(), K::Error> {
    let mut held = Vec::new();
    for key in keys {
        held.push(match db.stat(key)? {
            Some(stat) => Some((run_dump(db, key)?, stat.deadline)),
            None => None,
        });
    }
    for (key, held) in keys.into_iter().zip(held.into_iter().rev()) {
        db.delete(key)?;
        let Some((payload, deadline)) = held else {
            continue;
        };
        if let Reply::Error(why) = payloads::store_payload(db, key, &payload)? {
            db.give_up(&why)?;
        }
        db.renew(key);
        db.set_deadline(key, deadline)?;
    }
    Ok(())
}

/// The key with the same name in the database that an argument selects.
fn elsewhere(key: &Bytes, number: &Bytes) -> Parsed<Bytes> {
    Ok(database::key(
        database::parse(number)?,
        &key.slice_ref(database::name(key)),
    ))
}

fn same_key() -> Reply {
    Reply::error("source and destination objects are the same")
}

fn move_key(call: Call) -> Parsed<Op> {
    let (from, to) = (call.key(), elsewhere(&call.args[0], &call.args[1])?);
    (from != to)
        .then(|| Move { from, to }.into())
        .ok_or_else(same_key)
}

/// `MOVE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub(crate) from: Bytes,
    pub(crate) to: Bytes,
}

impl Move {
    pub(crate) fn execute<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        let Move { from, to } = self;
        let (Some(stat), None) = (db.stat(from)?, db.stat(to)?) else {
            return Ok(Reply::Integer(0));
        };
        if let Some(refusal) = transfer(db, from, stat, to, false)? {
            return Ok(refusal);
        }
        db.notify(Classes::GENERIC, "move_from", from);
        db.notify(Classes::GENERIC, "move_to", to);
        Ok(Reply::Integer(1))
    }
}

fn copy(Call { args, .. }: Call) -> Parsed<Op> {
    let mut options = Options { rest: &args[2..] };
    let (mut replace, mut to) = (false, args[1].clone());
    while let Some(option) = options.next() {
        match &option[..] {
            b"replace" => replace = true,
            b"db" if !options.rest.is_empty() => to = elsewhere(&args[1], options.value()?)?,
            _ => return syntax(),
        }
    }
    if args[0] == to {
        return Err(same_key());
    }
    Ok(Op::Write(Write::Copy {
        from: args[0].clone(),
        to,
        replace,
    }))
}

/// `COPY`.
pub(crate) fn run_copy_key<K: KeyspaceMut>(
    db: &mut K,
    from: &Bytes,
    to: &Bytes,
    replace: bool,
) -> Result<Reply, K::Error> {
    let Some(stat) = db.stat(from)? else {
        return Ok(Reply::Integer(0));
    };
    if !replace && db.stat(to)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    if let Some(refusal) = transfer(db, from, stat, to, true)? {
        return Ok(refusal);
    }
    db.notify(Classes::GENERIC, "copy_to", to);
    Ok(Reply::Integer(1))
}

/// Wrong arguments of a command that Redis looks at only when the key exists.
pub(crate) fn run_refused<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    absent: Option<i64>,
    error: &str,
) -> Result<Reply, K::Error> {
    Ok(match db.stat(key)? {
        Some(_) => Reply::Error(error.to_owned()),
        None => absent.map_or(Reply::Null, Reply::Integer),
    })
}
