//! Commands on keys, whatever they hold.

use super::base::arguments::{Call, Options, Parsed, integer, read, syntax, write};
use super::base::op::{Lifetime, Op, Read, Write};
use super::base::operation::{Level, Properties, ReadOperation, WriteOperation, operations};
use super::base::row::{Command, command};
use super::expiry::store;
use crate::channels::Classes;
use crate::{Keyspace, KeyspaceMut, MAX_VALUE, Reply, dump};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("copy", -3, "write denyoom", (1, 2, 1), "keyspace write slow", "6.2.0", "generic", "Copy a key")
        .using(&["RO access", "OW update"])
        .parsed(Level(2), copy),
    command("del", -2, "write", (1, -1, 1), "keyspace write slow", "1.0.0", "generic", "Delete a key")
        .using(&["RM delete"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| write(Write::Delete(call.args.to_vec()))),
    command("dump", 2, "readonly", (1, 1, 1), "keyspace read slow", "2.6.0", "generic", "Return a serialized version of the value stored at the specified key")
        .using(&["RO access"]).tips("nondeterministic_output")
        .parsed(Level(2), |call| read(Read::Dump(call.key()))),
    command("exists", -2, "readonly fast", (1, -1, 1), "keyspace read fast", "1.0.0", "generic", "Determine if a key exists")
        .using(&["RO"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| read(Read::Exists(call.args.to_vec()))),
    command("rename", 3, "write", (1, 2, 1), "keyspace write slow", "1.0.0", "generic", "Rename a key")
        .using(&["RW access delete", "OW update"])
        .parsed(Level(2), |call| write(Write::Rename { from: call.key(), to: call.args[1].clone(), absent: false })),
    command("renamenx", 3, "write fast", (1, 2, 1), "keyspace write fast", "1.0.0", "generic", "Rename a key, only if the new key does not exist")
        .using(&["RW access delete", "OW insert"])
        .parsed(Level(2), |call| write(Write::Rename { from: call.key(), to: call.args[1].clone(), absent: true })),
    command("restore", -4, "write denyoom", (1, 1, 1), "keyspace write slow dangerous", "2.6.0", "generic", "Create a key using the provided serialized value, previously obtained using DUMP")
        .using(&["OW update"])
        .parsed(Level(3), restore),
    command("restore-asking", -4, "write denyoom asking", (1, 1, 1), "keyspace write slow dangerous", "3.0.0", "server", "RESTORE, as a node of Redis Cluster sends it for MIGRATE")
        .using(&["OW update"])
        .parsed(Level(3), restore),
    command("touch", -2, "readonly fast", (1, -1, 1), "keyspace read fast", "3.2.1", "generic", "Alters the last access time of a key(s). Returns the number of existing keys specified")
        .using(&["RO"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| read(Read::Exists(call.args.to_vec()))),
    command("type", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "1.0.0", "generic", "Determine the type stored at key")
        .using(&["RO"])
        .parsed(Level(2), |call| read(Read::Type(call.key()))),
    command("unlink", -2, "write fast", (1, -1, 1), "keyspace write fast", "4.0.0", "generic", "Delete a key asynchronously in another thread. Otherwise it is just as DEL, but non blocking")
        .using(&["RM delete"]).tips("request_policy:multi_shard response_policy:agg_sum")
        .parsed(Level(2), |call| write(Write::Delete(call.args.to_vec()))),
];

operations! {
    reads: [],
    writes: [],
}

/// `EXISTS`, `TOUCH`.
pub(crate) struct Exists<'a> {
    pub(crate) keys: &'a [Bytes],
}

impl<'a> ReadOperation<'a> for Exists<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        self.keys
    }

    fn level(self) -> Level {
        Level(2)
    }

    fn execute<K: Keyspace>(self, db: &mut K) -> Result<Reply, K::Error> {
        let mut exist = 0;
        for key in self.keys {
            exist += usize::from(db.stat(key)?.is_some());
        }
        Ok(Reply::count(exist))
    }
}

/// `TYPE`.
pub(crate) struct Type<'a> {
    pub(crate) key: &'a Bytes,
}

impl<'a> ReadOperation<'a> for Type<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        [self.key]
    }

    fn level(self) -> Level {
        Level(2)
    }

    fn execute<K: Keyspace>(self, db: &mut K) -> Result<Reply, K::Error> {
        let exists = db.stat(self.key)?.is_some();
        Ok(Reply::Simple(if exists { "string" } else { "none" }.into()))
    }
}

/// `DEL`, `UNLINK`.
pub(crate) struct Delete<'a> {
    pub(crate) keys: &'a [Bytes],
}

impl<'a> WriteOperation<'a> for Delete<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        self.keys
    }

    fn properties(self) -> Properties {
        Properties {
            level: Level(2),
            grows: false,
            returns_value: false,
            names_time_of_day: false,
            value_bytes: 0,
        }
    }

    fn execute<K: KeyspaceMut>(self, db: &mut K) -> Result<Reply, K::Error> {
        let mut deleted = 0;
        for key in self.keys {
            deleted += usize::from(super::expiry::delete(db, key)?);
        }
        Ok(Reply::count(deleted))
    }
}

/// `RENAME`, `RENAMENX`.
pub(crate) struct Rename<'a> {
    pub(crate) from: &'a Bytes,
    pub(crate) to: &'a Bytes,
    pub(crate) absent: bool,
}

impl<'a> WriteOperation<'a> for Rename<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        [self.from, self.to]
    }

    fn properties(self) -> Properties {
        Properties {
            level: Level(2),
            grows: true,
            returns_value: false,
            names_time_of_day: false,
            value_bytes: 0,
        }
    }

    fn execute<K: KeyspaceMut>(self, db: &mut K) -> Result<Reply, K::Error> {
        let Self { from, to, absent } = self;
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
        db.notify(Classes::GENERIC, "rename_from", from);
        db.notify(Classes::GENERIC, "rename_to", to);
        Ok(done)
    }
}

fn copy(Call { args, .. }: Call) -> Parsed<Op> {
    let mut options = Options { rest: &args[2..] };
    let mut replace = false;
    while let Some(option) = options.next() {
        match &option[..] {
            b"replace" => replace = true,
            b"db" if !options.rest.is_empty() => {
                if integer(options.value()?)? != 0 {
                    return Err(Reply::error("DB index is out of range"));
                }
            }
            _ => return syntax(),
        }
    }
    if args[0] == args[1] {
        return Err(Reply::error("source and destination objects are the same"));
    }
    Ok(Op::Write(Write::Copy {
        from: args[0].clone(),
        to: args[1].clone(),
        replace,
    }))
}

/// `COPY`.
pub(crate) struct CopyKey<'a> {
    pub(crate) from: &'a Bytes,
    pub(crate) to: &'a Bytes,
    pub(crate) replace: bool,
}

impl<'a> WriteOperation<'a> for CopyKey<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        [self.from, self.to]
    }

    fn properties(self) -> Properties {
        Properties {
            level: Level(2),
            grows: true,
            returns_value: false,
            names_time_of_day: false,
            value_bytes: 0,
        }
    }

    fn execute<K: KeyspaceMut>(self, db: &mut K) -> Result<Reply, K::Error> {
        let Self { from, to, replace } = self;
        let Some(stat) = db.stat(from)? else {
            return Ok(Reply::Integer(0));
        };
        if !replace && db.stat(to)?.is_some() {
            return Ok(Reply::Integer(0));
        }
        let value = db.read(from, 0..stat.len)?;
        db.set(to, value, stat.deadline)?;
        db.notify(Classes::GENERIC, "copy_to", to);
        Ok(Reply::Integer(1))
    }
}

/// `DUMP`.
pub(crate) struct Dump<'a> {
    pub(crate) key: &'a Bytes,
}

impl<'a> ReadOperation<'a> for Dump<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        [self.key]
    }

    fn level(self) -> Level {
        Level(2)
    }

    fn execute<K: Keyspace>(self, db: &mut K) -> Result<Reply, K::Error> {
        Ok(Reply::value(
            db.get(self.key)?.map(|value| dump::write(&value)),
        ))
    }
}

fn restore(Call { args, .. }: Call) -> Parsed<Op> {
    let mut options = Options { rest: &args[3..] };
    let (mut replace, mut absolute) = (false, false);
    while let Some(option) = options.next() {
        match &option[..] {
            b"replace" => replace = true,
            b"absttl" => absolute = true,
            // Neither is kept: keys are never evicted.
            b"idletime" if !options.rest.is_empty() => {
                if integer(options.value()?)? < 0 {
                    return Err(Reply::error("Invalid IDLETIME value, must be >= 0"));
                }
            }
            b"freq" if !options.rest.is_empty() => {
                if !(0..=255).contains(&integer(options.value()?)?) {
                    return Err(Reply::error("Invalid FREQ value, must be >= 0 and <= 255"));
                }
            }
            _ => return syntax(),
        }
    }
    let lifetime = match integer(&args[1])? {
        ..0 => return Err(Reply::error("Invalid TTL value, must be >= 0")),
        0 => Lifetime::Unlimited,
        ms if absolute => Lifetime::Until(ms),
        ms => Lifetime::Limited(ms),
    };
    let value = dump::read(&args[2], MAX_VALUE).map_err(|error| match error {
        dump::PayloadError::Checksum => Reply::error("DUMP payload version or checksum are wrong"),
        dump::PayloadError::Value => Reply::error("Bad data format"),
    })?;
    Ok(Op::Write(Write::Restore {
        key: args[0].clone(),
        value: value.into(),
        lifetime,
        replace,
    }))
}

/// `RESTORE`.
pub(crate) struct Restore<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) value: &'a Bytes,
    pub(crate) lifetime: Lifetime,
    pub(crate) replace: bool,
}

impl<'a> WriteOperation<'a> for Restore<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        [self.key]
    }

    fn properties(self) -> Properties {
        Properties {
            level: self.lifetime.level(),
            grows: true,
            returns_value: false,
            names_time_of_day: self.lifetime.names_time_of_day(),
            value_bytes: self.value.len(),
        }
    }

    fn execute<K: KeyspaceMut>(self, db: &mut K) -> Result<Reply, K::Error> {
        let Self {
            key,
            value,
            lifetime,
            replace,
        } = self;
        let before = db.stat(key)?;
        if before.is_some() && !replace {
            return Ok(Reply::Error(
                "BUSYKEY Target key name already exists.".into(),
            ));
        }
        if store(db, key, value.clone(), lifetime, before)? {
            db.notify(Classes::GENERIC, "restore", key);
        }
        Ok(Reply::ok())
    }
}

/// Wrong arguments of a command that Redis looks at only when the key exists.
pub(crate) struct Refused<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) absent: Option<i64>,
    pub(crate) error: &'a str,
}

impl<'a> ReadOperation<'a> for Refused<'a> {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        [self.key]
    }

    fn level(self) -> Level {
        Level(2)
    }

    fn execute<K: Keyspace>(self, db: &mut K) -> Result<Reply, K::Error> {
        let Self { key, absent, error } = self;
        Ok(match db.stat(key)? {
            Some(_) => Reply::Error(error.to_owned()),
            None => absent.map_or(Reply::Null, Reply::Integer),
        })
    }
}
