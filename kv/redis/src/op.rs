//! Commands on keys, parsed: what the log and the wire between servers carry. Variants are only
//! ever appended, and fields never change; golden bytes are in the tests of the store.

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
    /// `EXISTS`, `TOUCH`: how many of the keys exist.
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
    /// `OBJECT REFCOUNT`, `IDLETIME`, `MEMORY USAGE`: a number for a key that exists.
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
    /// of them that have a deadline. It names no key, and is the only command of its read.
    Sizes,
}

/// A command on keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// It changes nothing.
    Read(Read),
    /// It may change something.
    Write(Write),
}

impl Write {
    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        match self {
            Write::SetAll(pairs) | Write::SetAllAbsent(pairs) => {
                pairs.iter().map(|(key, _)| key).collect()
            }
            Write::Delete(keys) => keys.iter().collect(),
            Write::Flush => Vec::new(),
            Write::Rename { from, to, .. } | Write::Copy { from, to, .. } => vec![from, to],
            Write::BitOp(_, to, from) | Write::PfMerge(to, from) => {
                std::iter::once(to).chain(from).collect()
            }
            Write::Set { key, .. }
            | Write::Expire { key, .. }
            | Write::ExpireAt { key, .. }
            | Write::Restore { key, .. }
            | Write::Append(key, _)
            | Write::SetRange(key, ..)
            | Write::Increment(key, _)
            | Write::IncrementFloat(key, _)
            | Write::GetDelete(key)
            | Write::GetExpire(key, _)
            | Write::DeleteEqual(key, _)
            | Write::Persist(key)
            | Write::SetBit(key, ..)
            | Write::BitField(key, _)
            | Write::PfAdd(key, _) => vec![key],
        }
    }

    /// Bytes of its keys and values.
    fn bytes(&self) -> usize {
        let keys: usize = self.keys().iter().map(|key| key.len()).sum();
        let values = match self {
            Write::Set {
                value, condition, ..
            } => {
                value.len()
                    + match condition {
                        Condition::Equal(value) | Condition::Unequal(value) => value.len(),
                        Condition::Always | Condition::Absent | Condition::Present => 0,
                    }
            }
            Write::SetAll(pairs) | Write::SetAllAbsent(pairs) => {
                pairs.iter().map(|(_, value)| value.len()).sum()
            }
            Write::Append(_, value)
            | Write::SetRange(_, _, value)
            | Write::IncrementFloat(_, value)
            | Write::DeleteEqual(_, value)
            | Write::Restore { value, .. } => value.len(),
            Write::PfAdd(_, elements) => elements.iter().map(Bytes::len).sum(),
            Write::BitField(_, operations) => size_of_val(operations.as_slice()),
            Write::Increment(..)
            | Write::GetDelete(_)
            | Write::GetExpire(..)
            | Write::Delete(_)
            | Write::Rename { .. }
            | Write::Copy { .. }
            | Write::Expire { .. }
            | Write::ExpireAt { .. }
            | Write::Flush
            | Write::Persist(_)
            | Write::SetBit(..)
            | Write::BitOp(..)
            | Write::PfMerge(..) => 0,
        };
        keys + values
    }

    /// Whether its reply may carry a value, which may be long.
    pub fn returns_value(&self) -> bool {
        matches!(
            self,
            Write::GetDelete(_)
                | Write::GetExpire(..)
                | Write::Set {
                    reply: SetReply::Before,
                    ..
                }
        )
    }

    /// Whether it may make the state grow. What does not is still served when a disk is nearly
    /// full.
    fn grows(&self) -> bool {
        !matches!(
            self,
            Write::GetDelete(_)
                | Write::Delete(_)
                | Write::DeleteEqual(..)
                | Write::GetExpire(..)
                | Write::Expire { .. }
                | Write::ExpireAt { .. }
                | Write::Flush
                | Write::Persist(_)
        )
    }
}

impl Read {
    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        match self {
            Read::GetAll(keys)
            | Read::Exists(keys)
            | Read::PfCount(keys)
            | Read::Versions(keys)
            | Read::Watch(keys) => keys.iter().collect(),
            Read::Sizes => Vec::new(),
            Read::CommonSubsequence { keys, .. } => vec![&keys.0, &keys.1],
            Read::Get(key)
            | Read::Length(key)
            | Read::GetRange(key, ..)
            | Read::Type(key)
            | Read::Remaining { key, .. }
            | Read::Deadline { key, .. }
            | Read::GetVersion(key)
            | Read::Dump(key)
            | Read::GetBit(key, _)
            | Read::BitCount(key, _)
            | Read::BitPosition(key, ..)
            | Read::BitField(key, _)
            | Read::Encoding(key)
            | Read::Constant(key, _)
            | Read::Refused { key, .. }
            | Read::Memory(key) => vec![key],
        }
    }
}

impl Op {
    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        match self {
            Op::Read(read) => read.keys(),
            Op::Write(write) => write.keys(),
        }
    }

    /// Bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        match self {
            Op::Read(read) => read.keys().iter().map(|key| key.len()).sum(),
            Op::Write(write) => write.bytes(),
        }
    }

    /// Whether it may make the state grow. What does not is still served when a disk is nearly
    /// full.
    pub fn grows(&self) -> bool {
        matches!(self, Op::Write(write) if write.grows())
    }
}
