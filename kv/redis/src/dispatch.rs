//! What each operation is and does, in three matches: its keys, its properties, and its function.

use crate::channels::Message;
use crate::commands::base::operation::{Level, Properties};
use crate::commands::keys::Writes::Move;
use crate::commands::{
    FamilyWrite, Held, all_keys, bitfields, bits, counters, expiry, hyperloglog, keys, objects,
    pubsub, strings, substrings, transactions,
};
use crate::op::BitOperation::{And, Not, Or, Xor};
use crate::op::{Condition, Lifetime, Op, Read, SetReply, Write};
use crate::{Keyspace, KeyspaceMut, Protocol, Reply, Words, level};
use bytes::Bytes;
use std::iter::once;

/// The keys of an operation.
pub type KeyList<'a> = smallvec::SmallVec<&'a Bytes, 2>;

impl Op {
    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        self.key_list().into_vec()
    }

    /// The same, without an allocation if they are few.
    #[inline]
    pub fn key_list(&self) -> KeyList<'_> {
        match self {
            Op::Write(Write::Set { key, .. }) => KeyList::from([key]),
            Op::Read(read) => read.key_list(),
            Op::Write(write) => write.key_list(),
        }
    }

    /// The message that it publishes.
    #[inline]
    pub fn message(&self) -> Option<&Message> {
        match self {
            Op::Write(Write::Family(FamilyWrite::Pubsub(pubsub::Writes::Message(sent)))) => {
                Some(sent)
            }
            _ => None,
        }
    }

    /// Its request, if it is a command on collections.
    #[inline]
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

    /// For a write of a stream: the same, but it notes this time of day unless its shard's is
    /// later.
    pub fn noting(mut self, unix_ms: u64) -> Op {
        if let Op::Write(Write::Words(words)) = &mut self {
            words.set_time(unix_ms);
        }
        self
    }

    /// The same with the corrected results of all levels up to one that the cluster has reached.
    /// Its own level rises to that of the last correction.
    pub fn corrected(mut self, reached: u32) -> Op {
        if let Op::Read(Read::Words(words)) | Op::Write(Write::Words(words)) = &mut self {
            words.correct(Level(reached));
        } else if let Op::Write(Write::Family(FamilyWrite::Pubsub(pubsub::Writes::Message(sent)))) =
            &mut self
            && reached >= level::ORDERED_CHANNELS
            && !sent.sharded
            && let Some(channel) = crate::channels::ordered(&sent.channel)
        {
            sent.channel = channel;
        }
        self
    }

    /// Bytes of its keys and values.
    #[inline]
    pub fn bytes(&self) -> usize {
        match self {
            Op::Write(Write::Set {
                key,
                value,
                condition: Condition::Always,
                ..
            }) => key.len() + value.len(),
            _ => self.bytes_of_any(),
        }
    }

    fn bytes_of_any(&self) -> usize {
        let keys: usize = self.key_list().iter().map(|key| key.len()).sum();
        match self {
            Op::Read(Read::Words(words)) => keys + words.properties().value_bytes,
            Op::Read(_) => keys,
            Op::Write(write) => keys + write.properties().value_bytes,
        }
    }

    /// Whether it may make the state grow. What does not is still served when a disk is nearly
    /// full.
    pub fn grows(&self) -> bool {
        matches!(self, Op::Write(write) if write.properties().grows)
    }

    /// Whether it [grows](Op::grows) the state only in passing, or in one place by what it frees in
    /// another. Redis takes these commands at `maxmemory`.
    pub fn only_moves(&self) -> bool {
        let renames = matches!(
            self,
            Op::Write(Write::Rename { .. } | Write::Family(FamilyWrite::Keys(Move(_))))
        );
        renames || self.message().is_some()
    }

    /// The lowest level at which it may be in a log.
    pub fn level(&self) -> u32 {
        match self {
            Op::Read(read) => read.level().0,
            Op::Write(write) => write.properties().level.0,
        }
    }

    /// Carries it out.
    pub fn execute<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self {
            Op::Read(read) => read.execute(db),
            Op::Write(write) => write.execute_with_pop_events(db),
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
        match self {
            Write::Set { key, .. }
            | Write::Append(key, _)
            | Write::SetRange(key, ..)
            | Write::Increment(key, _)
            | Write::IncrementFloat(key, _)
            | Write::GetDelete(key)
            | Write::GetExpire(key, _)
            | Write::DeleteEqual(key, _)
            | Write::Expire { key, .. }
            | Write::ExpireAt { key, .. }
            | Write::Persist(key)
            | Write::Restore { key, .. }
            | Write::SetBit(key, ..)
            | Write::BitField(key, _)
            | Write::PfAdd(key, _) => KeyList::from([key]),
            Write::SetAll(pairs) | Write::SetAllAbsent(pairs) => {
                pairs.iter().map(|(key, _)| key).collect()
            }
            Write::Delete(keys) => keys.iter().collect(),
            Write::Rename { from, to, .. } | Write::Copy { from, to, .. } => {
                KeyList::from([from, to])
            }
            Write::BitOp(_, to, from) | Write::PfMerge(to, from) => once(to).chain(from).collect(),
            Write::Flush | Write::FlushDatabase(_) => KeyList::new(),
            Write::Words(words) => words.collect_keys(),
            Write::Family(family) => match family.held() {
                Held::Move(write) => KeyList::from([&write.from, &write.to]),
                Held::Restore(write, _) => KeyList::from([&write.key]),
                Held::Message(message) => KeyList::from([&message.channel]),
            },
        }
    }

    /// Whether it empties a shard. It names no key then.
    pub fn is_flush(&self) -> bool {
        matches!(self, Write::Flush | Write::FlushDatabase(_))
    }

    /// Whether its reply may carry a value, which may be long.
    pub fn returns_value(&self) -> bool {
        self.properties().returns_value
    }

    /// Whether it copies or combines stored values, so that its size says nothing of its work.
    pub fn copies(&self) -> bool {
        match self {
            Write::Copy { .. } | Write::Rename { .. } | Write::BitOp(..) | Write::PfMerge(..) => {
                true
            }
            Write::Family(family) => matches!(family, FamilyWrite::Keys(Move(_))),
            Write::Words(words) => words.signature().copies,
            _ => false,
        }
    }

    /// Whether it names a time of day, so that its keyspace must know the present one.
    pub fn names_time_of_day(&self) -> bool {
        self.properties().names_time_of_day
    }

    /// Carries it out.
    pub fn execute<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self.refusal(db)? {
            Some(refusal) => Ok(refusal),
            None => self.run(db),
        }
    }

    fn properties(&self) -> Properties {
        let of_level = |level, grows, value_bytes| Properties {
            level: Level(level),
            grows,
            returns_value: false,
            names_time_of_day: false,
            value_bytes,
        };
        let growing = |value_bytes| of_level(level::BASELINE, true, value_bytes);
        let not_growing = |value_bytes| of_level(level::BASELINE, false, value_bytes);
        let living = |lifetime: &Lifetime, others| Properties {
            level: lifetime.level(),
            names_time_of_day: lifetime.names_time_of_day(),
            ..others
        };
        let returning = |returns_value, others| Properties {
            returns_value,
            ..others
        };
        match self {
            Write::Set {
                value,
                condition,
                lifetime,
                reply,
                ..
            } => {
                let compared = match condition {
                    Condition::Equal(value)
                    | Condition::Unequal(value)
                    | Condition::Digest(value, _) => value.len(),
                    Condition::Always | Condition::Absent | Condition::Present => 0,
                };
                let mut set = living(lifetime, growing(value.len() + compared));
                if matches!(condition, Condition::Digest(..)) {
                    set.level = Level(level::FURTHER_OPTIONS);
                }
                returning(*reply == SetReply::Before, set)
            }
            Write::SetAll(pairs) | Write::SetAllAbsent(pairs) => {
                growing(pairs.iter().map(|(_, value)| value.len()).sum())
            }
            Write::Append(_, value)
            | Write::SetRange(_, _, value)
            | Write::IncrementFloat(_, value) => growing(value.len()),
            Write::Increment(..)
            | Write::Rename { .. }
            | Write::Copy { .. }
            | Write::SetBit(..)
            | Write::BitOp(And | Or | Xor | Not, ..)
            | Write::PfMerge(..) => growing(0),
            Write::BitOp(..) => of_level(level::FURTHER_OPTIONS, true, 0),
            Write::BitField(_, operations) => growing(size_of_val(&operations[..])),
            Write::PfAdd(_, elements) => growing(elements.iter().map(Bytes::len).sum()),
            Write::Restore {
                value, lifetime, ..
            } => living(lifetime, growing(value.len())),
            Write::GetDelete(_) => returning(true, not_growing(0)),
            Write::GetExpire(_, lifetime) => returning(true, living(lifetime, not_growing(0))),
            Write::Delete(_) | Write::Expire { .. } | Write::Persist(_) => not_growing(0),
            Write::DeleteEqual(_, value) => not_growing(value.len()),
            Write::ExpireAt { .. } => Properties {
                names_time_of_day: true,
                ..of_level(level::TIMES_OF_DAY, false, 0)
            },
            Write::Flush | Write::FlushDatabase(_) => of_level(level::BULK_DELETES, false, 0),
            Write::Words(words) => words.properties(),
            Write::Family(family) => match family.held() {
                Held::Move(_) => of_level(level::DATABASES, true, 0),
                Held::Restore(write, level) => Properties {
                    names_time_of_day: level == level::EXTENDED_VALUES
                        || write.lifetime.names_time_of_day(),
                    ..of_level(level, true, write.payload.len())
                },
                Held::Message(message) => of_level(level::FEEDS, true, message.payload.len()),
            },
        }
    }

    fn run<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self {
            Write::Set {
                key,
                value,
                condition,
                lifetime,
                reply,
            } => strings::run_set(db, key, value, condition, *lifetime, *reply),
            Write::SetAll(pairs) => strings::run_set_all(db, pairs),
            Write::SetAllAbsent(pairs) => strings::run_set_all_absent(db, pairs),
            Write::Append(key, value) => substrings::run_append(db, key, value),
            Write::SetRange(key, offset, bytes) => {
                substrings::run_set_range(db, key, *offset, bytes)
            }
            Write::Increment(key, by) => counters::run_increment(db, key, *by),
            Write::IncrementFloat(key, by) => counters::run_increment_float(db, key, by),
            Write::GetDelete(key) => strings::run_get_delete(db, key),
            Write::GetExpire(key, lifetime) => strings::run_get_expire(db, key, *lifetime),
            Write::Delete(keys) => keys::run_delete(db, keys),
            Write::DeleteEqual(key, value) => strings::run_delete_equal(db, key, value),
            Write::Rename { from, to, absent } => keys::run_rename(db, from, to, *absent),
            Write::Copy { from, to, replace } => keys::run_copy_key(db, from, to, *replace),
            Write::Expire {
                key,
                remaining_ms,
                condition,
            } => expiry::run_expire(db, key, *remaining_ms, *condition),
            Write::Persist(key) => expiry::run_persist(db, key),
            Write::Restore {
                key,
                value,
                lifetime,
                replace,
            } => keys::run_restore(db, key, value, *lifetime, *replace),
            Write::SetBit(key, offset, bit) => bits::run_set_bit(db, key, *offset, *bit),
            Write::BitOp(operation, to, from) => bits::run_bit_op(db, *operation, to, from),
            Write::BitField(key, operations) => bitfields::run_change_fields(db, key, operations),
            Write::PfAdd(key, elements) => hyperloglog::run_pf_add(db, key, elements),
            Write::PfMerge(to, from) => hyperloglog::run_pf_merge(db, to, from),
            Write::ExpireAt {
                key,
                unix_ms,
                condition,
            } => expiry::run_expire_at(db, key, *unix_ms, *condition),
            Write::Words(words) => words.write(db),
            Write::Flush | Write::FlushDatabase(_) => all_keys::run_flush(db),
            Write::Family(family) => match family.held() {
                Held::Move(write) => write.execute(db),
                Held::Restore(write, level) => write.execute(db, level),
                Held::Message(message) => Ok(Reply::Integer(db.publish(message) as i64)),
            },
        }
    }
}

impl Read {
    /// Whether its reply is short, whatever its keys hold.
    pub fn is_short(&self) -> bool {
        match self {
            Read::Length(_)
            | Read::Exists(_)
            | Read::Touch(_)
            | Read::Type(_)
            | Read::Remaining { .. }
            | Read::Deadline { .. }
            | Read::GetBit(..)
            | Read::BitCount(..)
            | Read::PfCount(_) => true,
            Read::Words(words) => words.signature().returns_a_number,
            _ => false,
        }
    }

    /// Its keys, in the order of its arguments.
    pub fn keys(&self) -> Vec<&Bytes> {
        self.key_list().into_vec()
    }

    /// The same, without an allocation if they are few.
    pub fn key_list(&self) -> KeyList<'_> {
        match self {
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
            | Read::Memory(key)
            | Read::Refused { key, .. } => KeyList::from([key]),
            Read::GetAll(keys)
            | Read::Exists(keys)
            | Read::Touch(keys)
            | Read::PfCount(keys)
            | Read::Versions(keys)
            | Read::Watch(keys) => keys.iter().collect(),
            Read::CommonSubsequence { keys, .. } => KeyList::from([&keys.0, &keys.1]),
            Read::Words(words) => words.collect_keys(),
            Read::Sizes => KeyList::new(),
            Read::Family(vacant) => match *vacant {},
        }
    }

    /// Carries it out.
    pub fn execute<K: Keyspace>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self.refusal(db)? {
            Some(refusal) => Ok(refusal),
            None => self.run(db),
        }
    }

    /// The lowest level at which it may be in a log, where a transaction puts it.
    fn level(&self) -> Level {
        match self {
            Read::Words(words) => words.properties().level,
            Read::Sizes => Level(level::DATABASES),
            Read::Watch(_) => Level(level::ABSENT_VERSIONS),
            Read::Touch(_) => Level(level::TOUCHES),
            _ => Level(level::BASELINE),
        }
    }

    fn run<K: Keyspace>(&self, db: &mut K) -> Result<Reply, K::Error> {
        match self {
            Read::Get(key) => strings::run_get(db, key),
            Read::GetAll(keys) => strings::run_get_all(db, keys),
            Read::Length(key) => substrings::run_length(db, key),
            Read::GetRange(key, start, end) => substrings::run_get_range(db, key, *start, *end),
            Read::Exists(keys) | Read::Touch(keys) => keys::run_exists(db, keys),
            Read::Type(key) => keys::run_type(db, key),
            Read::Remaining { key, seconds } => expiry::run_remaining(db, key, *seconds),
            Read::Deadline { key, seconds } => expiry::run_moment(db, key, *seconds),
            Read::GetVersion(key) => strings::run_get_version(db, key),
            Read::Dump(key) => keys::run_dump(db, key),
            Read::GetBit(key, offset) => bits::run_get_bit(db, key, *offset),
            Read::BitCount(key, span) => bits::run_bit_count(db, key, *span),
            Read::BitPosition(key, bit, span) => bits::run_bit_position(db, key, *bit, *span),
            Read::BitField(key, fields) => bitfields::run_read_fields(db, key, fields),
            Read::PfCount(keys) => hyperloglog::run_pf_count(db, keys),
            Read::CommonSubsequence { keys, options } => {
                substrings::run_common_subsequence(db, keys, options)
            }
            Read::Encoding(key) => objects::run_encoding(db, key),
            Read::Constant(key, number) => objects::run_constant(db, key, *number),
            Read::Memory(key) => objects::run_memory(db, key),
            Read::Refused { key, absent, error } => keys::run_refused(db, key, *absent, error),
            Read::Versions(keys) => transactions::run_versions(db, keys),
            Read::Watch(keys) => transactions::run_watch(db, keys),
            Read::Words(words) => words.read(db),
            Read::Sizes => all_keys::run_sizes(db),
            Read::Family(vacant) => match *vacant {},
        }
    }
}
