//! From the arguments of a request to a command on keys. Errors are replies, in Redis's words.

mod bits;

use crate::op::{Condition, ExpireCondition, Lifetime, Op, Read, SetReply, Write};
use crate::{MAX_VALUE, Reply, dump, lcs, number};
use bits::{
    bit_count, bit_field, bit_offset, bit_op, bit_position, if_present, read_bit_field, set_bit,
};
use bytes::Bytes;

type Parsed<T> = Result<T, Reply>;

fn syntax<T>() -> Parsed<T> {
    Err(Reply::error("syntax error"))
}

fn wrong_number<T>(name: &str) -> Parsed<T> {
    Err(Reply::error(format_args!(
        "wrong number of arguments for '{name}' command"
    )))
}

/// An integer, or the usual error.
fn integer(text: &[u8]) -> Parsed<i64> {
    number::integer(text).ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// Where a request stands in time: a lifetime must end at a time of day that has a number.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Milliseconds since 1970.
    pub unix_ms: i64,
}

/// How a moment is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Unit {
    seconds: bool,
    absolute: bool,
}

impl Unit {
    fn of(name: &[u8]) -> Option<Unit> {
        let unit = |seconds, absolute| Some(Unit { seconds, absolute });
        match name {
            b"ex" => unit(true, false),
            b"px" => unit(false, false),
            b"exat" => unit(true, true),
            b"pxat" => unit(false, true),
            _ => None,
        }
    }

    /// Milliseconds from now on, or since 1970; `None`: out of range.
    fn milliseconds(self, given: i64, clock: Clock) -> Option<i64> {
        let ms = if self.seconds {
            given.checked_mul(1000)?
        } else {
            given
        };
        // Redis refuses what overflows when it is added to the time of day.
        (self.absolute || clock.unix_ms.checked_add(ms).is_some()).then_some(ms)
    }

    /// The lifetime that an option or an argument gives to a value; it must be above 0.
    fn lifetime(self, given: &[u8], clock: Clock, name: &str) -> Parsed<Lifetime> {
        let given = integer(given)?;
        let ms = self.milliseconds(given, clock).filter(|ms| *ms > 0);
        let invalid = || Reply::error(format_args!("invalid expire time in '{name}' command"));
        let ms = ms.ok_or_else(invalid)?;
        Ok(if self.absolute {
            Lifetime::Until(ms)
        } else {
            Lifetime::Limited(ms)
        })
    }
}

/// Arguments behind the name, and options in lower case.
struct Options<'a> {
    rest: &'a [Bytes],
}

impl<'a> Options<'a> {
    fn next(&mut self) -> Option<Vec<u8>> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        // No option is longer; a value in its place is not copied.
        Some(first[..first.len().min(16)].to_ascii_lowercase())
    }

    /// The value of an option.
    fn value(&mut self) -> Parsed<&'a Bytes> {
        let Some((first, rest)) = self.rest.split_first() else {
            return syntax();
        };
        self.rest = rest;
        Ok(first)
    }
}

/// The command on keys that a request is. `None`: it is none, but one that a server answers itself.
///
/// `name` is in lower case, and the number of arguments is right by the table of commands.
///
/// # Errors
/// The reply that says what is wrong with the arguments.
pub fn op(name: &str, arguments: &[Bytes], clock: Clock) -> Option<Parsed<Op>> {
    let args = &arguments[1..];
    let key = || args[0].clone();
    let write = |write: Write| Some(Ok(Op::Write(write)));
    let read = |read: Read| Some(Ok(Op::Read(read)));
    match name {
        "get" => read(Read::Get(key())),
        "getv" => read(Read::GetVersion(key())),
        "mget" => read(Read::GetAll(args.to_vec())),
        "strlen" => read(Read::Length(key())),
        "exists" | "touch" => read(Read::Exists(args.to_vec())),
        "type" => read(Read::Type(key())),
        "dump" => read(Read::Dump(key())),
        "pfcount" => read(Read::PfCount(args.to_vec())),
        "ttl" | "pttl" => read(Read::Remaining {
            key: key(),
            seconds: name == "ttl",
        }),
        "expiretime" | "pexpiretime" => read(Read::Deadline {
            key: key(),
            seconds: name == "expiretime",
        }),
        "append" => write(Write::Append(key(), args[1].clone())),
        "getdel" => write(Write::GetDelete(key())),
        "del" | "unlink" => write(Write::Delete(args.to_vec())),
        "delifeq" => write(Write::DeleteEqual(key(), args[1].clone())),
        "persist" => write(Write::Persist(key())),
        "incrbyfloat" => write(Write::IncrementFloat(key(), args[1].clone())),
        "pfadd" => write(Write::PfAdd(key(), args[1..].to_vec())),
        "pfmerge" => write(Write::PfMerge(key(), args[1..].to_vec())),
        "rename" | "renamenx" => write(Write::Rename {
            from: key(),
            to: args[1].clone(),
            absent: name == "renamenx",
        }),
        "incr" => write(Write::Increment(key(), 1)),
        "decr" => write(Write::Increment(key(), -1)),
        _ => {
            let parsed = match name {
                "set" => set(args, clock),
                "setnx" | "getset" => Ok(plain_set(args, name == "setnx")),
                "setex" | "psetex" => set_with_lifetime(name, args, clock),
                "getex" => get_and_expire(args, clock),
                "getrange" | "substr" => get_range(args),
                "setrange" => set_range(args),
                "incrby" | "decrby" => increment(args, name == "decrby"),
                "mset" | "msetnx" => set_all(name, args),
                "lcs" => common_subsequence(args),
                "copy" => copy(args),
                "expire" | "pexpire" | "expireat" | "pexpireat" => expire(name, args, clock),
                "restore" | "restore-asking" => restore(args),
                "getbit" => bit_offset(&args[1], false).map(|at| Op::Read(Read::GetBit(key(), at))),
                "setbit" => set_bit(args),
                "bitcount" => {
                    Ok(bit_count(args).unwrap_or_else(|error| if_present(args, Some(0), error)))
                }
                "bitpos" => bit_position(args),
                "bitop" => bit_op(args),
                "bitfield" => bit_field(args),
                "bitfield_ro" => read_bit_field(args),
                _ => return None,
            };
            Some(parsed)
        }
    }
}

fn plain_set(args: &[Bytes], absent: bool) -> Op {
    let (condition, reply) = match absent {
        true => (Condition::Absent, SetReply::Number),
        false => (Condition::Always, SetReply::Before),
    };
    Op::Write(Write::Set {
        key: args[0].clone(),
        value: args[1].clone(),
        condition,
        lifetime: Lifetime::Unlimited,
        reply,
    })
}

fn set_with_lifetime(name: &str, args: &[Bytes], clock: Clock) -> Parsed<Op> {
    let unit = Unit {
        seconds: name == "setex",
        absolute: false,
    };
    Ok(Op::Write(Write::Set {
        key: args[0].clone(),
        value: args[2].clone(),
        condition: Condition::Always,
        lifetime: unit.lifetime(&args[1], clock, name)?,
        reply: SetReply::Done,
    }))
}

fn set(args: &[Bytes], clock: Clock) -> Parsed<Op> {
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

fn get_and_expire(args: &[Bytes], clock: Clock) -> Parsed<Op> {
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
            Err(error) => if_present(args, None, error),
        },
        None if persist => Op::Write(Write::GetExpire(key, Lifetime::Unlimited)),
        None => Op::Read(Read::Get(key)),
    })
}

fn get_range(args: &[Bytes]) -> Parsed<Op> {
    let (start, end) = (integer(&args[1])?, integer(&args[2])?);
    Ok(Op::Read(Read::GetRange(args[0].clone(), start, end)))
}

fn set_range(args: &[Bytes]) -> Parsed<Op> {
    let offset =
        u64::try_from(integer(&args[1])?).map_err(|_| Reply::error("offset is out of range"))?;
    Ok(Op::Write(Write::SetRange(
        args[0].clone(),
        offset,
        args[2].clone(),
    )))
}

fn increment(args: &[Bytes], down: bool) -> Parsed<Op> {
    let by = integer(&args[1])?;
    let by = match down {
        true => by
            .checked_neg()
            .ok_or_else(|| Reply::error("decrement would overflow"))?,
        false => by,
    };
    Ok(Op::Write(Write::Increment(args[0].clone(), by)))
}

fn set_all(name: &str, args: &[Bytes]) -> Parsed<Op> {
    let pairs = args.chunks_exact(2);
    if !pairs.remainder().is_empty() {
        return wrong_number(name);
    }
    let pairs = pairs
        .map(|pair| (pair[0].clone(), pair[1].clone()))
        .collect();
    Ok(Op::Write(match name {
        "mset" => Write::SetAll(pairs),
        _ => Write::SetAllAbsent(pairs),
    }))
}

fn common_subsequence(args: &[Bytes]) -> Parsed<Op> {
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

fn copy(args: &[Bytes]) -> Parsed<Op> {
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

fn expire(name: &str, args: &[Bytes], clock: Clock) -> Parsed<Op> {
    let mut condition = ExpireCondition::default();
    for option in &args[2..] {
        match &option.to_ascii_lowercase()[..] {
            b"nx" => condition.absent = true,
            b"xx" => condition.present = true,
            b"gt" => condition.later = true,
            b"lt" => condition.earlier = true,
            _ => {
                // As C prints a string: it ends with a zero.
                let text = option.split(|byte| *byte == 0).next().unwrap_or_default();
                let option = String::from_utf8_lossy(text);
                return Err(Reply::error(format_args!("Unsupported option {option}")));
            }
        }
    }
    if condition.absent && (condition.present || condition.later || condition.earlier) {
        return Err(Reply::error(
            "NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if condition.later && condition.earlier {
        return Err(Reply::error(
            "GT and LT options at the same time are not compatible",
        ));
    }
    let unit = Unit {
        seconds: !name.starts_with('p'),
        absolute: name.ends_with("at"),
    };
    let invalid = || Reply::error(format_args!("invalid expire time in '{name}' command"));
    let ms = unit.milliseconds(integer(&args[1])?, clock);
    let (key, ms) = (args[0].clone(), ms.ok_or_else(invalid)?);
    Ok(Op::Write(if unit.absolute {
        Write::ExpireAt {
            key,
            unix_ms: ms,
            condition,
        }
    } else {
        Write::Expire {
            key,
            remaining_ms: ms,
            condition,
        }
    }))
}

fn restore(args: &[Bytes]) -> Parsed<Op> {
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
