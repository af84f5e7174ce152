//! Commands that set and report deadlines.

use crate::op::{ExpireCondition, Lifetime};
use crate::{Deadline, Keyspace, KeyspaceMut, Now, Reply, Stat};
use bytes::Bytes;

/// A lifetime that has ended already.
pub(crate) struct Over;

/// The deadline of a key from now on.
pub(crate) fn deadline(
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

/// `EXPIRE` and its like: the key ends in `remaining_ms`, and at `unix_ms` if that is given.
pub(crate) fn expire<K: KeyspaceMut>(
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
        db.delete(key)?;
    } else {
        let (log_ms, unix_ms) = (new as u64, unix_ms.map(|at| at as u64));
        db.set_deadline(key, Some(Deadline { log_ms, unix_ms }))?;
    }
    Ok(Reply::Integer(1))
}

/// `TTL` and `PTTL`. Redis rounds to the nearest second.
pub(crate) fn remaining<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    seconds: bool,
) -> Result<Reply, K::Error> {
    let now = db.now();
    report(db, key, |at| match at.remaining(now) as i64 {
        ms if seconds => Reply::Integer(ms.wrapping_add(500) / 1000),
        ms => Reply::Integer(ms),
    })
}

/// `EXPIRETIME` and `PEXPIRETIME`.
pub(crate) fn moment<K: Keyspace>(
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
