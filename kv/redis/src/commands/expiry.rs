//! Commands that set and report deadlines, and the lifetimes that other commands give to keys.

use super::base::arguments::{Call, Clock, Parsed, integer};
use super::base::op::{ExpireCondition, Lifetime, Op, Read, Write, read, write};
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::channels::Classes;
use crate::level::{BASELINE, GUARDED_FOLLOWING, TIMES_OF_DAY};
use crate::{Deadline, Keyspace, KeyspaceMut, Now, Reply, Stat};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("expire", -3, "write fast", (1, 1, 1), "keyspace write fast", "1.0.0", "generic", "Set a key's time to live in seconds")
        .like("K e|e|0 nx|xx|gt|lt?")
        .using(&["RW update"])
        .parsed(Level(2), |call| expire(call, Unit::EX)),
    command("expireat", -3, "write fast", (1, 1, 1), "keyspace write fast", "1.2.0", "generic", "Set the expiration for a key as a UNIX timestamp")
        .like("K t nx|xx|gt|lt?")
        .using(&["RW update"])
        .parsed(Level(3), |call| expire(call, Unit::EXAT)),
    command("expiretime", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "7.0.0", "generic", "Get the expiration Unix timestamp for a key")
        .like("8~: T; ~: K")
        .using(&["RO access"])
        .parsed(Level(2), |call| read(Read::Deadline { key: call.key(), seconds: true })),
    command("persist", 2, "write fast", (1, 1, 1), "keyspace write fast", "2.2.0", "generic", "Remove the expiration from a key")
        .like("7: K")
        .using(&["RW update"])
        .parsed(Level(2), |call| write(Write::Persist(call.key()))),
    command("pexpire", -3, "write fast", (1, 1, 1), "keyspace write fast", "2.6.0", "generic", "Set a key's time to live in milliseconds")
        .like("K j nx|xx|gt|lt?")
        .using(&["RW update"])
        .parsed(Level(2), |call| expire(call, Unit::PX)),
    command("pexpireat", -3, "write fast", (1, 1, 1), "keyspace write fast", "2.6.0", "generic", "Set the expiration for a key as a UNIX timestamp specified in milliseconds")
        .like("K w")
        .using(&["RW update"])
        .parsed(Level(3), |call| expire(call, Unit::PXAT)),
    command("pexpiretime", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "7.0.0", "generic", "Get the expiration Unix timestamp for a key in milliseconds")
        .like("~: K")
        .using(&["RO access"])
        .parsed(Level(2), |call| read(Read::Deadline { key: call.key(), seconds: false })),
    command("pttl", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "2.6.0", "generic", "Get the time to live for a key in milliseconds")
        .like("~: K")
        .using(&["RO access"]).tips("nondeterministic_output")
        .parsed(Level(2), |call| read(Read::Remaining { key: call.key(), seconds: false })),
    command("ttl", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "1.0.0", "generic", "Get the time to live for a key in seconds")
        .like("~: K")
        .using(&["RO access"]).tips("nondeterministic_output")
        .parsed(Level(2), |call| read(Read::Remaining { key: call.key(), seconds: true })),
];

fn expire(Call { name, args, clock }: Call, unit: Unit) -> Parsed<Op> {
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

/// `EXPIRE`, `PEXPIRE`.
pub(crate) fn run_expire<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    remaining_ms: i64,
    condition: ExpireCondition,
) -> Result<Reply, K::Error> {
    end_in(db, key, remaining_ms, None, condition)
}

/// `EXPIREAT`, `PEXPIREAT`.
pub(crate) fn run_expire_at<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    unix_ms: i64,
    condition: ExpireCondition,
) -> Result<Reply, K::Error> {
    let remaining_ms = unix_ms.saturating_sub(db.now().unix_ms as i64);
    end_in(db, key, remaining_ms, Some(unix_ms), condition)
}

/// `EXPIRE` and its like: the key ends in `remaining_ms`, and at `unix_ms` if that is given.
fn end_in<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    remaining_ms: i64,
    unix_ms: Option<i64>,
    condition: ExpireCondition,
) -> Result<Reply, K::Error> {
    let Some(stat) = db.stat(key)? else {
        return Ok(Reply::Integer(0));
    };
    let now = db.now();
    let new = (now.log_ms as i64).saturating_add(remaining_ms);
    // Two times of day are compared as they were given.
    let order = stat.deadline.map(|old| match (unix_ms, old.unix_ms) {
        (Some(new), Some(old)) => new.cmp(&(old as i64)),
        _ => new.cmp(&((now.log_ms + old.remaining(now)) as i64)),
    });
    let refused = (condition.absent && order.is_some())
        || (condition.present && order.is_none())
        || (condition.later && order.is_none_or(|order| order.is_le()))
        || (condition.earlier && order.is_some_and(|order| order.is_ge()));
    if refused {
        return Ok(Reply::Integer(0));
    }
    if new <= now.log_ms as i64 {
        delete(db, key)?;
    } else {
        let (log_ms, unix_ms) = (new as u64, unix_ms.map(|at| at as u64));
        set_deadline(db, key, Some(Deadline { log_ms, unix_ms }))?;
    }
    Ok(Reply::Integer(1))
}

/// `PERSIST`.
pub(crate) fn run_persist<K: KeyspaceMut>(db: &mut K, key: &Bytes) -> Result<Reply, K::Error> {
    let limited = db.stat(key)?.is_some_and(|stat| stat.deadline.is_some());
    if limited {
        set_deadline(db, key, None)?;
    }
    Ok(Reply::Integer(i64::from(limited)))
}

/// `TTL`, `PTTL`. Redis rounds to the nearest second.
pub(crate) fn run_remaining<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    seconds: bool,
) -> Result<Reply, K::Error> {
    let now = db.now();
    let stands_still = now.is_paused() && db.level() >= GUARDED_FOLLOWING;
    report(db, key, |at| match (at.remaining(now) as i64, at.unix_ms) {
        (_, Some(end)) if stands_still => Reply::Until {
            unix_ms: end as i64,
            seconds,
        },
        (ms, _) if seconds => Reply::Integer(ms.wrapping_add(500) / 1000),
        (ms, _) => Reply::Integer(ms),
    })
}

/// `EXPIRETIME`, `PEXPIRETIME`.
pub(crate) fn run_moment<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    seconds: bool,
) -> Result<Reply, K::Error> {
    let now = db.now();
    report(db, key, |at| match at.unix_ms {
        Some(unix_ms) if seconds => Reply::Integer(((unix_ms + 500) / 1000) as i64),
        Some(unix_ms) => Reply::Integer(unix_ms as i64),
        None => Reply::Moment {
            remaining_ms: at.remaining(now) as i64,
            seconds,
        },
    })
}

fn report<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    reply: impl FnOnce(Deadline) -> Reply,
) -> Result<Reply, K::Error> {
    Ok(match db.stat(key)? {
        None => Reply::Integer(-2),
        Some(stat) => stat.deadline.map_or(Reply::Integer(-1), reply),
    })
}

/// How a moment is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    seconds: bool,
    absolute: bool,
}

impl Unit {
    /// Seconds from now on.
    pub(super) const EX: Unit = Unit {
        seconds: true,
        absolute: false,
    };
    /// Milliseconds from now on.
    pub(super) const PX: Unit = Unit {
        seconds: false,
        absolute: false,
    };
    /// Seconds since 1970.
    pub(super) const EXAT: Unit = Unit {
        seconds: true,
        absolute: true,
    };
    /// Milliseconds since 1970.
    pub(super) const PXAT: Unit = Unit {
        seconds: false,
        absolute: true,
    };

    pub(super) fn of(name: &[u8]) -> Option<Unit> {
        match name {
            b"ex" => Some(Unit::EX),
            b"px" => Some(Unit::PX),
            b"exat" => Some(Unit::EXAT),
            b"pxat" => Some(Unit::PXAT),
            _ => None,
        }
    }

    /// The time of day that a number in this unit means; `None`: out of range.
    pub(super) fn moment(self, given: i64, clock: Clock) -> Option<i64> {
        Some(self.milliseconds(given, clock)? + if self.absolute { 0 } else { clock.unix_ms })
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
    pub(super) fn lifetime(self, given: &[u8], clock: Clock, name: &str) -> Parsed<Lifetime> {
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

impl Lifetime {
    pub(crate) fn names_time_of_day(self) -> bool {
        matches!(self, Lifetime::Until(_))
    }

    /// The level of an operation of level 2 that has this lifetime.
    pub(crate) fn level(self) -> Level {
        Level(if self.names_time_of_day() {
            TIMES_OF_DAY
        } else {
            BASELINE
        })
    }
}

/// A lifetime that has ended already.
pub(super) struct Over;

/// The deadline of a key from now on.
pub(super) fn deadline(
    now: Now,
    lifetime: Lifetime,
    before: Option<Stat>,
) -> Result<Option<Deadline>, Over> {
    let (remaining, unix_ms) = match lifetime {
        Lifetime::Unlimited => return Ok(None),
        Lifetime::Keep => return Ok(before.and_then(|stat| stat.deadline)),
        Lifetime::Limited(ms) => (ms, None),
        Lifetime::Until(at) => (at.saturating_sub(now.unix_ms as i64), Some(at as u64)),
    };
    if remaining <= 0 {
        return Err(Over);
    }
    let log_ms = now.log_ms.saturating_add(remaining as u64);
    Ok(Some(Deadline { log_ms, unix_ms }))
}

/// Sets a key, or deletes it when its time is over. Returns whether it is set.
pub(super) fn store<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    value: Bytes,
    lifetime: Lifetime,
    before: Option<Stat>,
) -> Result<bool, K::Error> {
    if lifetime != Lifetime::Keep {
        db.renew(key);
    }
    match deadline(db.now(), lifetime, before) {
        Ok(deadline) => db.set(key, value, deadline).map(|()| true),
        Err(Over) => delete(db, key).map(|_| false),
    }
}

/// Deletes a key, with a notification. Returns whether it existed.
pub(super) fn delete<K: KeyspaceMut>(db: &mut K, key: &Bytes) -> Result<bool, K::Error> {
    let existed = db.delete(key)?;
    if existed {
        db.notify(Classes::GENERIC, "del", key);
    }
    Ok(existed)
}

/// Changes the deadline of a key that exists, with a notification.
pub(super) fn set_deadline<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    deadline: Option<Deadline>,
) -> Result<(), K::Error> {
    db.notify(
        Classes::GENERIC,
        deadline.map_or("persist", |_| "expire"),
        key,
    );
    db.renew(key);
    db.set_deadline(key, deadline)
}
