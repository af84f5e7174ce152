//! Commands that read, set or delete whole values.

use super::base::arguments::{Call, Options, Parsed, syntax, wrong_number};
use super::base::op::{Condition, Lifetime, Op, Read, SetReply, Write, if_present, read, write};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::conditional::has_digest;
use super::expiry::{Over, Unit, deadline, delete, set_deadline, store};
use crate::channels::Classes;
use crate::level::REPEATED_DEADLINES;
use crate::{Keyspace, KeyspaceMut, Reply, Stat};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("delifeq", 3, "write fast", (1, 1, 1), "write string fast", "", "string", "Delete a key if it has this value")
        .like("T m")
        .using(&["RW access delete"])
        .parsed(Level(2), |call| write(Write::DeleteEqual(call.key(), call.args[1].clone()))),
    command("get", 2, "readonly fast", (1, 1, 1), "read string fast", "1.0.0", "string", "Get the value of a key")
        .like("7: K; 8: T")
        .using(&["RO access"])
        .parsed(Level(2), |call| read(Read::Get(call.key()))),
    command("getdel", 2, "write fast", (1, 1, 1), "write string fast", "6.2.0", "string", "Get the value of a key and delete the key")
        .like("T")
        .using(&["RW access delete"])
        .parsed(Level(2), |call| write(Write::GetDelete(call.key()))),
    command("getex", -2, "write fast", (1, 1, 1), "write string fast", "6.2.0", "string", "Get the value of a key and optionally set its expiration")
        .like("T ex,e|px,j|exat,t|persist?")
        .using(&["RW access update"])
        .parsed(Level(3), get_and_expire),
    command("getset", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Set the string value of a key and return its old value")
        .like("T m")
        .using(&["RW access update"])
        .parsed(Level(2), |call| plain_set(call, Condition::Always, SetReply::Before)),
    command("getv", 2, "readonly fast", (1, 1, 1), "read string fast", "", "string", "Get the value of a key and the number of its last change")
        .like("~: T")
        .using(&["RO access"])
        .parsed(Level(2), |call| read(Read::GetVersion(call.key()))),
    command("mget", -2, "readonly fast", (1, -1, 1), "read string fast", "1.0.0", "string", "Get the values of all the given keys")
        .like("7: K; T T T? K?")
        .using(&["RO access"]).tips("request_policy:multi_shard")
        .parsed(Level(2), |call| read(Read::GetAll(call.args.to_vec()))),
    command("mset", -3, "write denyoom", (1, -1, 2), "write string slow", "1.0.1", "string", "Set multiple keys to multiple values")
        .like("T,m T,m? K,m?")
        .using(&["OW update"]).tips("request_policy:multi_shard response_policy:all_succeeded")
        .parsed(Level(2), |call| write(Write::SetAll(pairs(call)?))),
    command("msetnx", -3, "write denyoom", (1, -1, 2), "write string slow", "1.0.1", "string", "Set multiple keys to multiple values, only if none of the keys exist")
        .like("T,m T,m? K,m?")
        .using(&["OW insert"]).tips("request_policy:multi_shard response_policy:agg_min")
        .parsed(Level(2), |call| write(Write::SetAllAbsent(pairs(call)?))),
    command("psetex", 4, "write denyoom", (1, 1, 1), "write string slow", "2.6.0", "string", "Set the value and expiration in milliseconds of a key")
        .like("T j m")
        .using(&["OW update"])
        .parsed(Level(2), |call| set_with_lifetime(call, Unit::PX)),
    command("set", -3, "write denyoom", (1, 1, 1), "write string slow", "1.0.0", "string", "Set the string value of a key")
        .like("8: T m ifeq,m|ifne,m|ifdeq,0123456789abcdef|ifdne,0123456789abcdef? get?; 8: T m ifdeq 1; T|U m|i; T|K m nx|xx? get? ex,e|px,j|exat,t|pxat,w|keepttl?")
        .using(&["RW access update variable_flags"])
        .without(3, &["get"], "OW update")
        .parsed(Level(4), set),
    command("setex", 4, "write denyoom", (1, 1, 1), "write string slow", "2.0.0", "string", "Set the value and expiration of a key")
        .like("T e m")
        .using(&["OW update"])
        .parsed(Level(2), |call| set_with_lifetime(call, Unit::EX)),
    command("setnx", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Set the value of a key, only if the key does not exist")
        .like("T m")
        .using(&["OW insert"])
        .parsed(Level(2), |call| plain_set(call, Condition::Absent, SetReply::Number)),
];

/// `GET`.
pub(crate) fn run_get<K: Keyspace>(db: &mut K, key: &Bytes) -> Result<Reply, K::Error> {
    Ok(Reply::value(db.get(key)?))
}

/// `GETV`.
pub(crate) fn run_get_version<K: Keyspace>(db: &mut K, key: &Bytes) -> Result<Reply, K::Error> {
    Ok(match db.stat(key)? {
        Some(stat) => Reply::Array(vec![
            Reply::Bulk(db.read(key, 0..stat.len)?),
            Reply::Integer(stat.version as i64),
        ]),
        None => Reply::Null,
    })
}

/// `MGET`.
pub(crate) fn run_get_all<K: Keyspace>(db: &mut K, keys: &[Bytes]) -> Result<Reply, K::Error> {
    let values = keys.iter().map(|key| match db.stat(key)? {
        Some(stat) if stat.kind == crate::Kind::String => {
            db.read(key, 0..stat.len).map(Reply::Bulk)
        }
        _ => Ok(Reply::Null),
    });
    Ok(Reply::Array(values.collect::<Result<_, _>>()?))
}

fn set(Call { args, clock, .. }: Call) -> Parsed<Op> {
    let mut options = Options { rest: &args[2..] };
    let (mut condition, mut reply) = (Condition::Always, SetReply::Done);
    let mut lifetime: Option<(Unit, &Bytes)> = None;
    let mut keep = false;
    while let Some(option) = options.next() {
        let free = condition == Condition::Always;
        match &option[..] {
            b"nx" if free || condition == Condition::Absent => condition = Condition::Absent,
            b"xx" if free || condition == Condition::Present => condition = Condition::Present,
            b"ifeq" if free => condition = Condition::Equal(options.value()?.clone()),
            b"ifne" if free => condition = Condition::Unequal(options.value()?.clone()),
            b"ifdeq" | b"ifdne" if free => {
                condition = Condition::Digest(options.value()?.clone(), option == b"ifdeq")
            }
            b"get" => reply = SetReply::Before,
            b"keepttl" if lifetime.is_none() => keep = true,
            option => match Unit::of(option) {
                Some(unit) if !keep && lifetime.is_none_or(|(before, _)| before == unit) => {
                    lifetime = Some((unit, options.value()?));
                }
                _ => return syntax(),
            },
        }
    }
    Ok(Op::Write(Write::Set {
        key: args[0].clone(),
        value: args[1].clone(),
        condition,
        lifetime: match lifetime {
            Some((unit, given)) => unit.lifetime(given, clock, "set")?,
            None if keep => Lifetime::Keep,
            None => Lifetime::Unlimited,
        },
        reply,
    }))
}

fn plain_set(call: Call, condition: Condition, reply: SetReply) -> Parsed<Op> {
    write(Write::Set {
        key: call.key(),
        value: call.args[1].clone(),
        condition,
        lifetime: Lifetime::Unlimited,
        reply,
    })
}

fn set_with_lifetime(call: Call, unit: Unit) -> Parsed<Op> {
    write(Write::Set {
        key: call.key(),
        value: call.args[2].clone(),
        condition: Condition::Always,
        lifetime: unit.lifetime(&call.args[1], call.clock, call.name)?,
        reply: SetReply::Done,
    })
}

/// `SET`, `SETNX`, `SETEX`, `PSETEX`, `GETSET`.
pub(crate) fn run_set<K: KeyspaceMut>(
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
        Condition::Digest(given, is_wanted) => {
            match db.get(key)?.map(|own| has_digest(&own, given)) {
                Some(Err(error)) => return Ok(error),
                found => (found == Some(Ok(true))) == *is_wanted,
            }
        }
    };
    let before = match (reply, stat) {
        (SetReply::Before, Some(stat)) => Some(db.read(key, 0..stat.len)?),
        _ => None,
    };
    if holds {
        let exists = store(db, key, value.clone(), lifetime, stat)?;
        if exists {
            db.notify(Classes::STRING, "set", key);
        }
        if exists && matches!(lifetime, Lifetime::Limited(_) | Lifetime::Until(_)) {
            db.notify(Classes::GENERIC, "expire", key);
        }
    }
    Ok(match reply {
        SetReply::Before => Reply::value(before),
        SetReply::Number => Reply::Integer(i64::from(holds)),
        SetReply::Done if holds => Reply::ok(),
        SetReply::Done => Reply::Null,
    })
}

fn pairs(call: Call) -> Parsed<Vec<(Bytes, Bytes)>> {
    let (pairs, []) = call.args.as_chunks() else {
        return Err(wrong_number(call.name));
    };
    Ok(pairs
        .iter()
        .map(|[key, value]| (key.clone(), value.clone()))
        .collect())
}

/// `MSET`.
pub(crate) fn run_set_all<K: KeyspaceMut>(
    db: &mut K,
    pairs: &[(Bytes, Bytes)],
) -> Result<Reply, K::Error> {
    for (key, value) in pairs {
        db.set(key, value.clone(), None)?;
        db.notify(Classes::STRING, "set", key);
    }
    Ok(Reply::ok())
}

/// `MSETNX`.
pub(crate) fn run_set_all_absent<K: KeyspaceMut>(
    db: &mut K,
    pairs: &[(Bytes, Bytes)],
) -> Result<Reply, K::Error> {
    for (key, _) in pairs {
        if db.stat(key)?.is_some() {
            return Ok(Reply::Integer(0));
        }
    }
    for (key, value) in pairs {
        db.set(key, value.clone(), None)?;
        db.notify(Classes::STRING, "set", key);
    }
    Ok(Reply::Integer(1))
}

/// `GETDEL`.
pub(crate) fn run_get_delete<K: KeyspaceMut>(db: &mut K, key: &Bytes) -> Result<Reply, K::Error> {
    let value = db.get(key)?;
    delete(db, key)?;
    Ok(Reply::value(value))
}

fn get_and_expire(Call { args, clock, .. }: Call) -> Parsed<Op> {
    let key = args[0].clone();
    let mut options = Options { rest: &args[1..] };
    let mut lifetime: Option<(Unit, &Bytes)> = None;
    let mut persist = false;
    while let Some(option) = options.next() {
        match Unit::of(&option) {
            Some(unit) if !persist && lifetime.is_none_or(|(before, _)| before == unit) => {
                lifetime = Some((unit, options.value()?));
            }
            None if option == b"persist" && lifetime.is_none() => persist = true,
            _ => return syntax(),
        }
    }
    Ok(match lifetime {
        Some((unit, given)) => match unit.lifetime(given, clock, "getex") {
            Ok(lifetime) => Op::Write(Write::GetExpire(key, lifetime)),
            Err(error) => if_present(args, error),
        },
        None if persist => Op::Write(Write::GetExpire(key, Lifetime::Unlimited)),
        None => Op::Read(Read::Get(key)),
    })
}

/// `GETEX` with a lifetime.
pub(crate) fn run_get_expire<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    lifetime: Lifetime,
) -> Result<Reply, K::Error> {
    let Some(stat) = db.stat(key)? else {
        return Ok(Reply::Null);
    };
    let value = db.read(key, 0..stat.len)?;
    match deadline(db.now(), lifetime, Some(stat)) {
        Ok(deadline) if deadline != stat.deadline => set_deadline(db, key, deadline)?,
        // For Redis the same deadline is a change too. On a copy of the key it may also count from
        // an earlier moment.
        Ok(Some(same))
            if lifetime != Lifetime::Keep && (db.is_copy() || db.level() >= REPEATED_DEADLINES) =>
        {
            set_deadline(db, key, Some(same))?
        }
        Ok(_) => {}
        Err(Over) => drop(delete(db, key)?),
    }
    Ok(Reply::Bulk(value))
}

/// `DELIFEQ`.
pub(crate) fn run_delete_equal<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    value: &Bytes,
) -> Result<Reply, K::Error> {
    let stat = db.stat(key)?;
    let equal = equals(db, key, stat, value)?;
    Ok(Reply::Integer(i64::from(equal && delete(db, key)?)))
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

#[cfg(test)]
mod tests {
    use crate::Reply;
    use crate::memory::Memory;
    use crate::testing::{encoded, run};

    #[test]
    fn getex_announces_a_deadline_that_its_key_already_has() {
        let db = &mut Memory::default();
        run(db, "set k v exat 4000000000");
        db.notified = Some(Vec::new());
        assert_eq!(run(db, "getex k exat 4000000000"), Reply::bulk("v"));
        assert!(matches!(db.notified.as_deref(), Some([(_, "expire", _)])));
    }

    #[test]
    fn getdel_returns_the_value_once() {
        let db = &mut Memory::default();
        assert_eq!(run(db, "set k v"), Reply::ok());
        assert_eq!(run(db, "getdel k"), Reply::bulk("v"));
        assert_eq!(run(db, "getdel k"), Reply::Null);
        assert_eq!(encoded("getdel k"), "0107016b");
    }
}
