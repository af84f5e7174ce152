//! The calls that are sent as Redis commands: each command with the type of its result. Nothing
//! else in the client knows what their replies look like.

use crate::error::{ReadError, WriteError};
use bytes::Bytes;
use kv_redis::op::{Condition, ExpireCondition, Lifetime, SetReply};
use kv_redis::{Read, Reply, Write};
use kv_wire::api::{MAX_VALUE, Op, Outcome};
use std::time::Duration;

/// What PTTL replies for a key that does not exist.
const NO_KEY: i64 = -2;
/// What PTTL replies for a key that does not expire.
const NO_LIMIT: i64 = -1;

/// How long a key has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeToLive {
    /// The key does not exist.
    Absent,
    /// The key does not expire.
    Unlimited,
    /// The key expires after this time, in whole milliseconds.
    Limited(Duration),
}

/// A command that changes nothing, with a result of type `T`.
pub struct ReadCommand<T> {
    pub read: Read,
    pub result: Decoder<T>,
}

/// The operations of one write. The reply to the last is a result of type `T`.
pub struct WriteCommand<T> {
    pub ops: Vec<Op>,
    pub result: Decoder<T>,
}

/// Finds the result in a reply. `None`: it has none.
pub struct Decoder<T>(fn(&Reply) -> Option<T>);

impl<T> Decoder<T> {
    /// The result of a read.
    pub fn of_read(self, reply: &Reply) -> Result<T, ReadError> {
        if let Reply::Error(reason) = reply {
            return Err(ReadError::Invalid(reason.clone()));
        }
        let unexpected = || format!("unexpected reply to a read: {reply:?}");
        self.0(reply).ok_or_else(|| ReadError::Unavailable(unexpected()))
    }

    /// The result of a write. `None`: a key had another version than expected, and nothing changed.
    pub fn of_write(self, mut outcomes: Vec<Outcome>) -> Result<Option<T>, WriteError> {
        let cause = |outcome: &Outcome| outcome.fails() && *outcome != Outcome::Aborted;
        let last = match outcomes.iter().position(cause) {
            Some(at) => Some(outcomes.swap_remove(at)),
            None => outcomes.pop(),
        };
        match last {
            // It says why nothing was done.
            Some(Outcome::Reply(Reply::Error(text))) => {
                let reason = text.strip_prefix("ERR ").unwrap_or(&text);
                Err(WriteError::Invalid(reason.into()))
            }
            Some(Outcome::Reply(reply)) => match self.0(&reply) {
                Some(result) => Ok(Some(result)),
                None => Err(unexpected(Outcome::Reply(reply))),
            },
            Some(Outcome::Changed) => Ok(None),
            Some(other) => Err(unexpected(other)),
            None => Err(WriteError::Unknown("an answer without an outcome".into())),
        }
    }
}

/// The error for an outcome that this kind of operation does not have.
pub fn unexpected(outcome: Outcome) -> WriteError {
    match outcome {
        Outcome::TooLarge(reason) => WriteError::Invalid(reason),
        other => WriteError::Unknown(format!(
            "unexpected outcome {other:?} (values may have up to {MAX_VALUE} bytes)"
        )),
    }
}

/// Sets a key, if it has the version in `expected`. The result is its new version.
pub fn put(
    key: Bytes,
    value: Bytes,
    ttl: Option<Duration>,
    expected: Option<Option<u64>>,
) -> WriteCommand<u64> {
    let expect = expected.map(|version| expect(&key, version));
    let set = write(Write::Set {
        key: key.clone(),
        value,
        condition: Condition::Always,
        lifetime: ttl.map_or(Lifetime::Unlimited, |ttl| {
            Lifetime::Limited(milliseconds(ttl))
        }),
        reply: SetReply::Done,
    });
    let version = read(Read::Versions(vec![key]));
    WriteCommand {
        ops: expect.into_iter().chain([set, version]).collect(),
        result: Decoder(|reply| match elements(reply)? {
            [Reply::Integer(version)] => Some(*version as u64),
            _ => None,
        }),
    }
}

/// The result is whether the key was deleted.
pub fn delete_if_version(key: Bytes, version: u64) -> WriteCommand<bool> {
    yes_or_no(vec![
        expect(&key, Some(version)),
        write(Write::Delete(vec![key])),
    ])
}

/// The result is whether the key existed.
pub fn expire(key: Bytes, ttl: Duration) -> WriteCommand<bool> {
    yes_or_no(vec![write(Write::Expire {
        key,
        remaining_ms: milliseconds(ttl),
        condition: ExpireCondition::default(),
    })])
}

/// The result is whether the key exists. PERSIST itself says only whether it had a limit.
pub fn persist(key: Bytes) -> WriteCommand<bool> {
    yes_or_no(vec![
        write(Write::Persist(key.clone())),
        read(Read::Exists(vec![key])),
    ])
}

/// The result is the sum.
pub fn increment(key: Bytes, by: i64) -> WriteCommand<i64> {
    WriteCommand {
        ops: vec![write(Write::Increment(key, by))],
        result: Decoder(integer),
    }
}

/// The result is the value and the version of a key that exists.
pub fn get_with_version(key: Bytes) -> ReadCommand<Option<(Bytes, u64)>> {
    ReadCommand {
        read: Read::GetVersion(key),
        result: Decoder(|reply| match (reply, elements(reply)) {
            (Reply::Null, _) => Some(None),
            (_, Some([Reply::Bulk(value), Reply::Integer(version)])) => {
                Some(Some((value.clone(), *version as u64)))
            }
            _ => None,
        }),
    }
}

/// The result is how long the key has left.
pub fn ttl(key: Bytes) -> ReadCommand<TimeToLive> {
    ReadCommand {
        read: Read::Remaining {
            key,
            seconds: false,
        },
        result: Decoder(|reply| {
            Some(match integer(&reply.clone().at(world::clock::unix_ms()))? {
                NO_KEY => TimeToLive::Absent,
                NO_LIMIT => TimeToLive::Unlimited,
                ms => TimeToLive::Limited(Duration::from_millis(ms.try_into().ok()?)),
            })
        }),
    }
}

fn yes_or_no(ops: Vec<Op>) -> WriteCommand<bool> {
    let result = Decoder(|reply| Some(integer(reply)? > 0));
    WriteCommand { ops, result }
}

fn integer(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Integer(number) => Some(*number),
        _ => None,
    }
}

fn elements(reply: &Reply) -> Option<&[Reply]> {
    match reply {
        Reply::Array(elements) => Some(elements),
        _ => None,
    }
}

fn expect(key: &Bytes, version: Option<u64>) -> Op {
    let key = key.clone();
    Op::Expect { key, version }
}

fn read(read: Read) -> Op {
    Op::Redis(kv_redis::Op::Read(read))
}

fn write(write: Write) -> Op {
    Op::Redis(kv_redis::Op::Write(write))
}

/// A time in milliseconds, rounded up: a key must not expire early.
fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX)
}
