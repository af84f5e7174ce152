//! What an import does to one key. To do it twice is the same as to do it once, so an import can be
//! repeated.

use bytes::Bytes;
pub(crate) use kv_admin::foreign::MAX_CONTENT;
use kv_client::api::{MAX_STRING, Op, check_key};
use kv_redis::collection::Content;
use kv_redis::commands::keys::RestoreCollection;
use kv_redis::op::{Condition, ExpireCondition, Lifetime, SetReply};
use kv_redis::{Write, database, dump};

/// A time of day below this (March 1973) is a mistake: seconds, or a lifetime.
const EARLIEST_MS: i64 = 100_000_000_000;
/// The longest lifetime. Its sum with the time of day fits into 64 bits.
const LONGEST_MS: i64 = i64::MAX / 2;
/// Longest payload of a collection in a file, bytes. Its line of JSON is within the limit.
pub(crate) const MAX_PAYLOAD: usize = MAX_STRING;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// Where it begins in its file, from 1. 0 for a key of a server, or of one of its files.
    pub line: u64,
    pub key: Bytes,
    pub change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Set(Bytes, Lifetime),
    /// A collection, as `DUMP` returns it.
    Restore(Bytes, Lifetime),
    /// A new lifetime for a key that exists.
    Expire(Lifetime),
    Delete,
}

impl Change {
    /// That of a payload of any kind.
    pub fn of_payload(payload: Bytes, lifetime: Lifetime) -> Result<Change, String> {
        match dump::read(&payload, MAX_STRING) {
            Ok(value) => Ok(Change::Set(value.into(), lifetime)),
            Err(_) => content(&payload).map(|_| Change::Restore(payload, lifetime)),
        }
    }
}

pub(super) fn content(payload: &[u8]) -> Result<Content, String> {
    let unreadable = |_| "expected what DUMP of Redis 4.0 to 8.8 returns".to_owned();
    dump::read_collection(payload, MAX_CONTENT).map_err(unreadable)
}

/// The database with this number.
pub(super) fn database(number: i64) -> Result<u8, String> {
    let known = u8::try_from(number)
        .ok()
        .filter(|number| *number < database::COUNT);
    known.ok_or_else(|| {
        format!(
            "database {number}: Holdfast has 0 to {}",
            database::COUNT - 1
        )
    })
}

impl Record {
    /// The same in a database.
    pub fn within(self, number: u8) -> Record {
        Record {
            key: database::key(number, &self.key),
            ..self
        }
    }

    /// One without a line. The error is the kind under which the key is left out.
    pub fn of_server(number: u64, name: &Bytes, change: Change) -> Result<Record, String> {
        let own = i64::try_from(number)
            .ok()
            .and_then(|number| database(number).ok());
        let key = database::key(own.ok_or_else(|| format!("database {number}"))?, name);
        check_key(&key).map_err(|_| "long key")?;
        Record::new(0, key, change).map_err(|_| "long value".into())
    }

    /// The error names the limit that the key or the value exceeds.
    pub fn new(line: u64, key: Bytes, change: Change) -> Result<Record, String> {
        check_key(&key)?;
        if let Change::Set(value, _) = &change {
            check_length(value.len())?;
        }
        Ok(Record { line, key, change })
    }

    pub fn bytes(&self) -> usize {
        match &self.change {
            Change::Set(value, _) | Change::Restore(value, _) => self.key.len() + value.len(),
            Change::Expire(_) | Change::Delete => self.key.len(),
        }
    }

    pub fn op(&self) -> Op {
        let (key, condition) = (self.key.clone(), ExpireCondition::default());
        let write = match self.change.clone() {
            Change::Set(value, Lifetime::Unlimited) => return Op::Put { key, value },
            Change::Restore(payload, lifetime) => {
                return Op::Redis(
                    RestoreCollection {
                        key,
                        payload,
                        lifetime,
                        replace: true,
                    }
                    .into(),
                );
            }
            Change::Delete => return Op::Delete { key },
            Change::Set(value, lifetime) => Write::Set {
                key,
                value,
                condition: Condition::Always,
                lifetime,
                reply: SetReply::Number,
            },
            Change::Expire(Lifetime::Limited(remaining_ms)) => Write::Expire {
                key,
                remaining_ms,
                condition,
            },
            Change::Expire(Lifetime::Until(unix_ms)) => Write::ExpireAt {
                key,
                unix_ms,
                condition,
            },
            Change::Expire(Lifetime::Unlimited | Lifetime::Keep) => Write::Persist(key),
        };
        Op::Redis(kv_redis::Op::Write(write))
    }
}

pub(super) fn check_length(value: usize) -> Result<(), String> {
    match value {
        0..=MAX_STRING => Ok(()),
        _ => Err(format!(
            "a value of {value} bytes: the limit is {MAX_STRING}"
        )),
    }
}

/// A deadline. One in the wrong unit is refused, because its key would vanish.
pub(super) fn until(unix_ms: i64) -> Result<Lifetime, String> {
    match unix_ms {
        EARLIEST_MS.. => Ok(Lifetime::Until(unix_ms)),
        _ => Err(format!(
            "{unix_ms} is not a deadline: expected milliseconds since 1970, such as 1893456000000"
        )),
    }
}

/// A lifetime from the moment of the write.
pub(super) fn limited(ms: i64) -> Result<Lifetime, String> {
    match ms {
        1..=LONGEST_MS => Ok(Lifetime::Limited(ms)),
        _ => Err(format!(
            "{ms} ms is not a lifetime: expected 1 to {LONGEST_MS}"
        )),
    }
}
