//! From an [`Op`] to the operation of its family, which knows its keys, its properties and what it
//! does.

use crate::channels::Message;
use crate::commands::base::operation::{
    Level, Properties, ReadOperation, ReadVisitor, WriteOperation, WriteVisitor,
};
use crate::commands::{
    FamilyWrite, all_keys, bitfields, bits, counters, expiry, hyperloglog, keys, objects, pubsub,
    strings, substrings, transactions,
};
use crate::op::{Op, Read, Write};
use crate::{Keyspace, KeyspaceMut, Protocol, Reply, Words};
use bytes::Bytes;

/// The keys of an operation.
pub type KeyList<'a> = smallvec::SmallVec<[&'a Bytes; 2]>;

impl Op {
    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        self.key_list().into_vec()
    }

    /// The same, without an allocation if they are few.
    pub fn key_list(&self) -> KeyList<'_> {
        match self {
            Op::Read(read) => read.key_list(),
            Op::Write(write) => write.key_list(),
        }
    }

    /// The message that it publishes.
    pub fn message(&self) -> Option<&Message> {
        match self {
            Op::Write(Write::Family(FamilyWrite::Pubsub(pubsub::Writes::Message(sent)))) => {
                Some(sent)
            }
            _ => None,
        }
    }

    /// Its request, if it is a command on collections.
    pub fn words(&self) -> Option<&Words> {
        match self {
            Op::Read(Read::Words(words)) | Op::Write(Write::Words(words)) => Some(words),
            _ => None,
        }
    }

    /// The same for a client that speaks this protocol. `seed` decides what it draws, if it does.
    pub fn for_client(mut self, protocol: Protocol, seed: impl FnOnce() -> u64) -> Op {
        if let Op::Read(Read::Words(words)) | Op::Write(Write::Words(words)) = &mut self {
            words.set_client(protocol, seed);
        }
        self
    }

    /// The same with the corrected results of all levels up to one that the cluster has reached.
    /// Its own level rises to that of the last correction.
    pub fn corrected(mut self, reached: u32) -> Op {
        if let Op::Read(Read::Words(words)) | Op::Write(Write::Words(words)) = &mut self {
            words.correct(Level(reached));
        }
        self
    }

    /// Bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        let keys: usize = self.key_list().iter().map(|key| key.len()).sum();
        match self {
            Op::Read(Read::Words(words)) => keys + words.properties().value_bytes,
            Op::Read(_) => keys,
            Op::Write(write) => keys + write.visit(Describe).value_bytes,
        }
    }

    /// Whether it may make the state grow. What does not is still served when a disk is nearly
    /// full.
    pub fn grows(&self) -> bool {
        matches!(self, Op::Write(write) if write.visit(Describe).grows)
    }

    /// Whether it [grows](Op::grows) the state only in passing, or in one place by what it frees in
    /// another. Redis takes these commands at `maxmemory`.
    pub fn only_moves(&self) -> bool {
        use crate::commands::keys::Writes::Move;
        let renames = matches!(
            self,
            Op::Write(Write::Rename { .. } | Write::Family(FamilyWrite::Keys(Move(_))))
        );
        renames || self.message().is_some()
    }

    /// The lowest level at which it may be in a log.
    pub fn level(&self) -> u32 {
        match self {
            Op::Read(read) => read.visit(Describe).0,
            Op::Write(write) => write.visit(Describe).level.0,
        }
    }

    /// Carries it out.
    pub fn execute<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self {
            Op::Read(read) => read.execute(db),
            Op::Write(write) => write.execute(db),
        }
    }
}

impl Write {
    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        self.key_list().into_vec()
    }

    /// The same, without an allocation if they are few.
    pub fn key_list(&self) -> KeyList<'_> {
        self.visit(Keys)
    }

    /// Whether it empties a shard. It names no key then.
    pub fn is_flush(&self) -> bool {
        matches!(self, Write::Flush | Write::FlushDatabase(_))
    }

    /// Whether its reply may carry a value, which may be long.
    pub fn returns_value(&self) -> bool {
        self.visit(Describe).returns_value
    }

    /// Whether it names a time of day, so that its keyspace must know the present one.
    pub fn names_time_of_day(&self) -> bool {
        self.visit(Describe).names_time_of_day
    }

    /// Carries it out.
    pub fn execute<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self.refusal(db)? {
            Some(refusal) => Ok(refusal),
            None => self.visit(Execute(db)),
        }
    }

    fn visit<'a, V: WriteVisitor<'a>>(&'a self, visitor: V) -> V::Output {
        match self {
            Write::Set {
                key,
                value,
                condition,
                lifetime,
                reply,
            } => visitor.visit(strings::Set {
                key,
                value,
                condition,
                lifetime: *lifetime,
                reply: *reply,
            }),
            Write::SetAll(pairs) => visitor.visit(strings::SetAll { pairs }),
            Write::SetAllAbsent(pairs) => visitor.visit(strings::SetAllAbsent { pairs }),
            Write::Append(key, value) => visitor.visit(substrings::Append { key, value }),
            Write::SetRange(key, offset, bytes) => visitor.visit(substrings::SetRange {
                key,
                offset: *offset,
                bytes,
            }),
            Write::Increment(key, by) => visitor.visit(counters::Increment { key, by: *by }),
            Write::IncrementFloat(key, by) => visitor.visit(counters::IncrementFloat { key, by }),
            Write::GetDelete(key) => visitor.visit(strings::GetDelete { key }),
            Write::GetExpire(key, lifetime) => visitor.visit(strings::GetExpire {
                key,
                lifetime: *lifetime,
            }),
            Write::Delete(keys) => visitor.visit(keys::Delete { keys }),
            Write::DeleteEqual(key, value) => visitor.visit(strings::DeleteEqual { key, value }),
            Write::Rename { from, to, absent } => visitor.visit(keys::Rename {
                from,
                to,
                absent: *absent,
            }),
            Write::Copy { from, to, replace } => visitor.visit(keys::CopyKey {
                from,
                to,
                replace: *replace,
            }),
            Write::Expire {
                key,
                remaining_ms,
                condition,
            } => visitor.visit(expiry::Expire {
                key,
                remaining_ms: *remaining_ms,
                condition: *condition,
            }),
            Write::Persist(key) => visitor.visit(expiry::Persist { key }),
            Write::Restore {
                key,
                value,
                lifetime,
                replace,
            } => visitor.visit(keys::Restore {
                key,
                value,
                lifetime: *lifetime,
                replace: *replace,
            }),
            Write::SetBit(key, offset, bit) => visitor.visit(bits::SetBit {
                key,
                offset: *offset,
                bit: *bit,
            }),
            Write::BitOp(operation, to, from) => visitor.visit(bits::BitOp {
                operation: *operation,
                to,
                from,
            }),
            Write::BitField(key, operations) => {
                visitor.visit(bitfields::ChangeFields { key, operations })
            }
            Write::PfAdd(key, elements) => visitor.visit(hyperloglog::PfAdd { key, elements }),
            Write::PfMerge(to, from) => visitor.visit(hyperloglog::PfMerge { to, from }),
            Write::ExpireAt {
                key,
                unix_ms,
                condition,
            } => visitor.visit(expiry::ExpireAt {
                key,
                unix_ms: *unix_ms,
                condition: *condition,
            }),
            Write::Words(words) => visitor.visit(words),
            Write::Flush | Write::FlushDatabase(_) => visitor.visit(all_keys::Flush),
            Write::Family(operation) => operation.visit(visitor),
        }
    }
}

impl Read {
    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        self.key_list().into_vec()
    }

    /// The same, without an allocation if they are few.
    pub fn key_list(&self) -> KeyList<'_> {
        self.visit(Keys)
    }

    /// Carries it out.
    pub fn execute<K: Keyspace>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self.refusal(db)? {
            Some(refusal) => Ok(refusal),
            None => self.visit(Execute(db)),
        }
    }

    fn visit<'a, V: ReadVisitor<'a>>(&'a self, visitor: V) -> V::Output {
        match self {
            Read::Get(key) => visitor.visit(strings::Get { key }),
            Read::GetAll(keys) => visitor.visit(strings::GetAll { keys }),
            Read::Length(key) => visitor.visit(substrings::Length { key }),
            Read::GetRange(key, start, end) => visitor.visit(substrings::GetRange {
                key,
                start: *start,
                end: *end,
            }),
            Read::Exists(keys) => visitor.visit(keys::Exists { keys }),
            Read::Type(key) => visitor.visit(keys::Type { key }),
            Read::Remaining { key, seconds } => visitor.visit(expiry::Remaining {
                key,
                seconds: *seconds,
            }),
            Read::Deadline { key, seconds } => visitor.visit(expiry::Moment {
                key,
                seconds: *seconds,
            }),
            Read::GetVersion(key) => visitor.visit(strings::GetVersion { key }),
            Read::Dump(key) => visitor.visit(keys::Dump { key }),
            Read::GetBit(key, offset) => visitor.visit(bits::GetBit {
                key,
                offset: *offset,
            }),
            Read::BitCount(key, span) => visitor.visit(bits::BitCount { key, span: *span }),
            Read::BitPosition(key, bit, span) => visitor.visit(bits::BitPosition {
                key,
                bit: *bit,
                span: *span,
            }),
            Read::BitField(key, fields) => visitor.visit(bitfields::ReadFields { key, fields }),
            Read::PfCount(keys) => visitor.visit(hyperloglog::PfCount { keys }),
            Read::CommonSubsequence { keys, options } => {
                visitor.visit(substrings::CommonSubsequence { keys, options })
            }
            Read::Encoding(key) => visitor.visit(objects::Encoding { key }),
            Read::Constant(key, number) => visitor.visit(objects::Constant {
                key,
                number: *number,
            }),
            Read::Memory(key) => visitor.visit(objects::Memory { key }),
            Read::Refused { key, absent, error } => visitor.visit(keys::Refused {
                key,
                absent: *absent,
                error,
            }),
            Read::Versions(keys) => visitor.visit(transactions::Versions { keys }),
            Read::Watch(keys) => visitor.visit(transactions::Watch { keys }),
            Read::Words(words) => visitor.visit(words),
            Read::Sizes => visitor.visit(all_keys::Sizes),
            Read::Family(operation) => operation.visit(visitor),
        }
    }
}

/// Asks for the keys.
struct Keys;
/// Asks for the level of a read, or the properties of a write.
struct Describe;
/// Carries an operation out in this keyspace.
struct Execute<'db, K>(&'db mut K);

impl<'a> ReadVisitor<'a> for Keys {
    type Output = KeyList<'a>;

    fn visit(self, operation: impl ReadOperation<'a>) -> Self::Output {
        operation.keys().into_iter().collect()
    }
}

impl<'a> WriteVisitor<'a> for Keys {
    type Output = KeyList<'a>;

    fn visit(self, operation: impl WriteOperation<'a>) -> Self::Output {
        operation.keys().into_iter().collect()
    }
}

impl<'a> ReadVisitor<'a> for Describe {
    type Output = Level;

    fn visit(self, operation: impl ReadOperation<'a>) -> Self::Output {
        operation.level()
    }
}

impl<'a> WriteVisitor<'a> for Describe {
    type Output = Properties;

    fn visit(self, operation: impl WriteOperation<'a>) -> Self::Output {
        operation.properties()
    }
}

impl<'a, K: Keyspace> ReadVisitor<'a> for Execute<'_, K> {
    type Output = Result<Reply, K::Error>;

    fn visit(self, operation: impl ReadOperation<'a>) -> Self::Output {
        operation.execute(self.0)
    }
}

impl<'a, K: KeyspaceMut> WriteVisitor<'a> for Execute<'_, K> {
    type Output = Result<Reply, K::Error>;

    fn visit(self, operation: impl WriteOperation<'a>) -> Self::Output {
        operation.execute(self.0)
    }
}
