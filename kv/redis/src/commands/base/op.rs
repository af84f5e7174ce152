//! Commands on keys, parsed: what the log and the wire between servers carry. Variants are only
//! ever appended, and fields never change; golden bytes are in the tests of the store.
//!
//! The list of typed operations is closed. A new command travels as its [`Words`].

use super::super::{FamilyRead, FamilyWrite};
use super::arguments::Parsed;
use super::words::Words;
use crate::Reply;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// When a `SET` takes effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Always.
    Always,
    /// `NX`: the key does not exist.
    Absent,
    /// `XX`: it does.
    Present,
    /// `IFEQ`: it has this value.
    Equal(Bytes),
    /// `IFNE`: it has another value, or does not exist.
    Unequal(Bytes),
    /// `IFDEQ`: its value has this digest. False, `IFDNE`: it has not, or does not exist. Level 4.
    Digest(Bytes, bool),
}

/// How long a key lives from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// Until it is deleted.
    Unlimited,
    /// As long as before.
    Keep,
    /// A number of milliseconds of log time. Zero or less: it is deleted at once.
    Limited(i64),
    /// Until a time of day, in milliseconds since 1970. One that has come: it is deleted at once.
    Until(i64),
}

/// What a `SET` returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetReply {
    /// `OK`, or nothing when its condition failed.
    Done,
    /// 1, or 0 when its condition failed (`SETNX`).
    Number,
    /// The value before (`GET`, `GETSET`).
    Before,
}

/// When `EXPIRE` takes effect. A key without a deadline counts as one that lives forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireCondition {
    /// `NX`: it has no deadline.
    pub absent: bool,
    /// `XX`: it has one.
    pub present: bool,
    /// `GT`: the new one is later.
    pub later: bool,
    /// `LT`: the new one is earlier.
    pub earlier: bool,
}

/// How bits are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BitOperation {
    /// Both.
    And,
    /// Any.
    Or,
    /// An odd number.
    Xor,
    /// The opposite of the only one.
    Not,
    /// The first and no other. This and the following are of level 4.
    Diff,
    /// Another, and not the first.
    Diff1,
    /// The first and another.
    AndOr,
    /// Exactly one.
    One,
}

/// What `BITFIELD` does when a number does not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overflow {
    /// It begins again at the other end.
    #[default]
    Wrap,
    /// It stays at the end.
    Saturate,
    /// Nothing is changed.
    Fail,
}

/// A number of some bits at some place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// It may be negative.
    pub signed: bool,
    /// Bits, from 1 to 64 (63 without a sign).
    pub bits: u8,
    /// Its first bit.
    pub offset: u64,
}

/// A part of a `BITFIELD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldOperation {
    /// Reads a number.
    Get(Field),
    /// Sets it and returns the one before.
    Set(Field, i64, Overflow),
    /// Adds to it and returns the sum.
    Increment(Field, i64, Overflow),
}

/// A command that may change keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// `SET`, `SETNX`, `SETEX`, `PSETEX`, `GETSET`.
    Set {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Bytes,
        /// When.
        condition: Condition,
        /// For how long.
        lifetime: Lifetime,
        /// What is returned.
        reply: SetReply,
    },
    /// `MSET`.
    SetAll(Vec<(Bytes, Bytes)>),
    /// `MSETNX`.
    SetAllAbsent(Vec<(Bytes, Bytes)>),
    /// `APPEND`.
    Append(Bytes, Bytes),
    /// `SETRANGE`: key, offset, bytes.
    SetRange(Bytes, u64, Bytes),
    /// `INCR`, `DECR`, `INCRBY`, `DECRBY`.
    Increment(Bytes, i64),
    /// `INCRBYFLOAT`: key, a number as text.
    IncrementFloat(Bytes, Bytes),
    /// `GETDEL`.
    GetDelete(Bytes),
    /// `GETEX` with a lifetime.
    GetExpire(Bytes, Lifetime),
    /// `DEL`, `UNLINK`.
    Delete(Vec<Bytes>),
    /// `DELIFEQ`.
    DeleteEqual(Bytes, Bytes),
    /// `RENAME`, `RENAMENX`.
    Rename {
        /// The key.
        from: Bytes,
        /// Its new name.
        to: Bytes,
        /// Only if no key has that name.
        absent: bool,
    },
    /// `COPY`.
    Copy {
        /// The key.
        from: Bytes,
        /// The name of the copy.
        to: Bytes,
        /// Also if a key has that name.
        replace: bool,
    },
    /// `EXPIRE`, `PEXPIRE`.
    Expire {
        /// The key.
        key: Bytes,
        /// Milliseconds from now on.
        remaining_ms: i64,
        /// When.
        condition: ExpireCondition,
    },
    /// `PERSIST`.
    Persist(Bytes),
    /// `RESTORE`.
    Restore {
        /// The key.
        key: Bytes,
        /// Its value, taken out of the payload.
        value: Bytes,
        /// For how long.
        lifetime: Lifetime,
        /// Also if it exists.
        replace: bool,
    },
    /// `SETBIT`: key, offset, bit.
    SetBit(Bytes, u64, bool),
    /// `BITOP`: how, the key of the result, the others.
    BitOp(BitOperation, Bytes, Vec<Bytes>),
    /// `BITFIELD`.
    BitField(Bytes, Vec<FieldOperation>),
    /// `PFADD`.
    PfAdd(Bytes, Vec<Bytes>),
    /// `PFMERGE`: the key of the result, the others.
    PfMerge(Bytes, Vec<Bytes>),
    /// `EXPIREAT`, `PEXPIREAT`.
    ExpireAt {
        /// The key.
        key: Bytes,
        /// The time of day, milliseconds since 1970.
        unix_ms: i64,
        /// When.
        condition: ExpireCondition,
    },
    /// `FLUSHALL` in one shard. It names no key, and is the only operation of its write.
    Flush,
    /// `MOVE`, `RESTORE` of a collection, or `PUBLISH`.
    Family(FamilyWrite),
    /// A command on collections.
    Words(Words),
    /// [`Write::Flush`], if all keys of the shard are of this database. Otherwise the reply is 0.
    FlushDatabase(u8),
}

/// A part of a value, in bytes or in bits, ends included; negative numbers count from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The first.
    pub start: i64,
    /// The last. `None`: the end of the value, which for `BITPOS` is not the same as -1.
    pub end: Option<i64>,
    /// Counted in bits.
    pub bits: bool,
}

/// A command that changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    /// `GET`.
    Get(Bytes),
    /// `MGET`.
    GetAll(Vec<Bytes>),
    /// `STRLEN`.
    Length(Bytes),
    /// `GETRANGE`, `SUBSTR`.
    GetRange(Bytes, i64, i64),
    /// `EXISTS`, and `TOUCH` below level 6: how many of the keys exist.
    Exists(Vec<Bytes>),
    /// `TYPE`.
    Type(Bytes),
    /// `TTL`, `PTTL`.
    Remaining {
        /// The key.
        key: Bytes,
        /// In seconds, else in milliseconds.
        seconds: bool,
    },
    /// `EXPIRETIME`, `PEXPIRETIME`.
    Deadline {
        /// The key.
        key: Bytes,
        /// In seconds, else in milliseconds.
        seconds: bool,
    },
    /// `GETV`: value and version.
    GetVersion(Bytes),
    /// `DUMP`.
    Dump(Bytes),
    /// `GETBIT`.
    GetBit(Bytes, u64),
    /// `BITCOUNT`.
    BitCount(Bytes, Option<Span>),
    /// `BITPOS`: key, bit, where.
    BitPosition(Bytes, bool, Option<Span>),
    /// `BITFIELD_RO`.
    BitField(Bytes, Vec<Field>),
    /// `PFCOUNT`.
    PfCount(Vec<Bytes>),
    /// `LCS`.
    CommonSubsequence {
        /// The keys.
        keys: (Bytes, Bytes),
        /// What is returned.
        options: crate::lcs::Options,
    },
    /// `OBJECT ENCODING`.
    Encoding(Bytes),
    /// `OBJECT REFCOUNT`: a number for a key that exists.
    Constant(Bytes, i64),
    /// `MEMORY USAGE`.
    Memory(Bytes),
    /// Wrong arguments of a command that Redis looks at only when the key exists.
    Refused {
        /// The key.
        key: Bytes,
        /// The reply when it does not exist; `None`: no value.
        absent: Option<i64>,
        /// The error when it does.
        error: String,
    },
    /// The version of each key, or no value.
    Versions(Vec<Bytes>),
    /// `WATCH`: the same, but an absent key may have a version too, which is negative.
    Watch(Vec<Bytes>),
    /// `DBSIZE`: three numbers for each shard that the group serves: the shard, its keys, and those
    /// of them that have a deadline. It names no key, and is the only command of its read. A second
    /// reply has the databases besides 0 that have keys, each before its three numbers.
    Sizes,
    /// Keeps its number.
    Family(FamilyRead),
    /// A command on collections.
    Words(Words),
    /// `TOUCH`: like [`Read::Exists`], but it counts as a use of the keys for eviction. Level 6.
    Touch(Vec<Bytes>),
}

/// A command on keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// It changes nothing.
    Read(Read),
    /// It may change something.
    Write(Write),
}

impl From<Words> for Op {
    fn from(words: Words) -> Op {
        match words.signature().writes {
            true => Op::Write(Write::Words(words)),
            false => Op::Read(Read::Words(words)),
        }
    }
}

pub(crate) fn read(read: Read) -> Parsed<Op> {
    Ok(Op::Read(read))
}

pub(crate) fn write(write: Write) -> Parsed<Op> {
    Ok(Op::Write(write))
}

/// An error that Redis finds only when the key exists.
pub(crate) fn if_present(args: &[Bytes], error: Reply) -> Op {
    let Reply::Error(error) = error else {
        unreachable!("parsing fails with an error");
    };
    Op::Read(Read::Refused {
        key: args[0].clone(),
        absent: None,
        error,
    })
}
