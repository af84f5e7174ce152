//! RDB files: a header, entries, and an end with a checksum. Their values are those of payloads.
//! Pure: the caller moves the bytes.

use super::collections::{self, EARLY_TIMED_HASH_LISTPACK};
use super::modules::{self, MODULE};
use super::packed::BackLength;
use super::rdb::{Input, put_length, put_string};
use super::{LIBRARY, PayloadError, STRING, has_deadlines, is_disputed, read_collection};
use crate::Kind;
use crate::collection::Content;
use bytes::Bytes;

/// Bytes of the header.
pub const HEADER: usize = 9;

/// What a document is called that no key can hold here.
pub const BEYOND_JSON: &str = "JSON beyond its limits";

const SLOT_SIZES: u8 = 244;
const MODULE_DATA: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const PROPERTY: u8 = 250;
const SIZES: u8 = 251;
const DEADLINE_MS: u8 = 252;
const DEADLINE_SECONDS: u8 = 253;
const SELECT: u8 = 254;
const END: u8 = 255;

/// Who has written a file, or shall load it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Redis in a version of the format: 10 is that of 7.0, and 12 that of 7.4.
    Redis(u32),
    /// Valkey from 9 on. Earlier ones write as Redis does.
    Valkey,
}

impl Dialect {
    /// That of a file which begins with these bytes, if it is one.
    pub fn of(file: &[u8]) -> Option<Dialect> {
        let version = |name: &[u8]| {
            let digits = file.get(..HEADER)?.strip_prefix(name)?;
            digits.iter().all(u8::is_ascii_digit).then_some(())?;
            str::from_utf8(digits).ok()?.parse().ok()
        };
        (version(b"REDIS").map(Dialect::Redis)).or(version(b"VALKEY").map(|_| Dialect::Valkey))
    }

    /// The first bytes of a file.
    pub fn header(self) -> Vec<u8> {
        match self {
            Dialect::Redis(version) => format!("REDIS{version:04}").into(),
            Dialect::Valkey => b"VALKEY080".into(),
        }
    }
}

/// One piece of a file.
#[derive(Debug, PartialEq)]
pub enum Entry {
    /// A key of the selected database.
    Key(Key),
    /// The keys that follow are of this database.
    Select(u64),
    /// The source of a library of functions.
    Library(Bytes),
    /// A name and a value that describe the file.
    Property(Bytes, Bytes),
    /// What this module keeps outside of keys.
    Module(String),
    /// The names of the indexes for searches.
    Indexes(Vec<Bytes>),
    /// Something that only helps Redis to load the file.
    Hint,
    /// The last one. Its last 8 bytes may be the checksum of all before them; 0 stands for any.
    End(Option<u64>),
}

/// A key in a file.
#[derive(Debug, PartialEq)]
pub struct Key {
    /// Its name.
    pub name: Bytes,
    /// When it expires, milliseconds since 1970.
    pub deadline: Option<i64>,
    /// What it holds.
    pub value: Value,
    /// It is a stream that has remembered messages for `XADD … IDMP`.
    pub had_producers: bool,
}

/// What a key in a file holds.
#[derive(Debug, PartialEq)]
pub enum Value {
    /// A string.
    String(Bytes),
    /// A collection that commands could have made.
    Collection(Content),
    /// One without elements, which Redis skips too.
    Empty,
    /// A type of a module, by its name. Or else [`BEYOND_JSON`].
    Module(String),
}

/// Why there is no next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// More bytes are needed.
    Cut,
    /// It would take more memory than allowed.
    TooLarge,
    /// It has this type, whose length cannot be known.
    Unknown(u8),
    /// No server has written this.
    Damaged,
}

/// The entry at the start of some bytes, and its length. It may take `room` bytes in memory.
///
/// # Errors
/// The flaw, and the name of the entry's key if that was read.
pub fn entry(
    bytes: &[u8],
    dialect: Dialect,
    room: usize,
) -> Result<(Entry, usize), (Flaw, Option<Bytes>)> {
    let mut parser = Parser {
        input: Input::new(bytes, room),
        dialect,
        name: None,
        unknown: None,
    };
    parser.input.is_of_valkey = dialect == Dialect::Valkey;
    let Some(entry) = parser.entry() else {
        let flaw = match parser.unknown {
            Some(kind) => Flaw::Unknown(kind),
            None if parser.input.met.limit => Flaw::TooLarge,
            None if parser.input.met.end => Flaw::Cut,
            None => Flaw::Damaged,
        };
        return Err((flaw, parser.name));
    };
    Ok((entry, bytes.len() - parser.input.rest.len()))
}

struct Parser<'a> {
    input: Input<'a>,
    dialect: Dialect,
    name: Option<Bytes>,
    unknown: Option<u8>,
}

impl Parser<'_> {
    fn entry(&mut self) -> Option<Entry> {
        let (input, mut deadline) = (&mut self.input, None);
        let kind = loop {
            match input.byte()? {
                DEADLINE_MS => deadline = Some(i64::from_le_bytes(input.array()?)),
                DEADLINE_SECONDS => {
                    deadline = Some(1000 * i64::from(i32::from_le_bytes(input.array()?)))
                }
                IDLE_TIME => _ = input.length()?,
                FREQUENCY => _ = input.byte()?,
                kind => break kind,
            }
        };
        let mut hint = |numbers| (0..numbers).try_for_each(|_| input.length().map(drop));
        Some(match kind {
            SIZES => hint(2).map(|()| Entry::Hint)?,
            SLOT_SIZES => hint(3).map(|()| Entry::Hint)?,
            SELECT => Entry::Select(input.length()?),
            PROPERTY => Entry::Property(input.string()?, input.string()?),
            LIBRARY => Entry::Library(input.string()?),
            MODULE_DATA => match modules::read_beside(input)? {
                (_, Some(names)) => Entry::Indexes(names),
                (name, None) => Entry::Module(name),
            },
            END if matches!(self.dialect, Dialect::Redis(..5)) => Entry::End(None),
            END => Entry::End(Some(u64::from_le_bytes(input.array()?))),
            128.. => {
                self.unknown = Some(kind);
                return None;
            }
            _ => {
                let name = self.name.insert(input.string()?).clone();
                let value = self.value(kind)?;
                Entry::Key(Key {
                    name,
                    deadline,
                    value,
                    had_producers: self.input.met.producers,
                })
            }
        })
    }

    fn value(&mut self, kind: u8) -> Option<Value> {
        let is_known = collections::is_known(kind)
            && (kind != EARLY_TIMED_HASH_LISTPACK || self.dialect != Dialect::Valkey);
        match kind {
            STRING => self.input.string().map(Value::String),
            MODULE => Some(match modules::read(&mut self.input)? {
                (_, Some(document)) => Value::Collection(document),
                (name, None) if name == Kind::Json.name() => Value::Module(BEYOND_JSON.into()),
                (name, None) => Value::Module(name),
            }),
            _ if is_known => match collections::read_in_file(kind, &mut self.input)? {
                content if content.is_sound() => Some(Value::Collection(content)),
                Content::Hash(all) if all.is_empty() => Some(Value::Empty),
                Content::List(all) | Content::Set(all) if all.is_empty() => Some(Value::Empty),
                Content::SortedSet(all) if all.is_empty() => Some(Value::Empty),
                _ => None,
            },
            _ => {
                self.unknown = Some(kind);
                None
            }
        }
    }
}

/// Appends the entry that selects a database.
pub fn put_select(out: &mut Vec<u8>, database: u8) {
    out.push(SELECT);
    put_length(out, database.into());
}

/// Appends a library of functions.
pub fn put_library(out: &mut Vec<u8>, source: &[u8]) {
    out.push(LIBRARY);
    put_string(out, source);
}

/// Appends the last entry. `sum`: the [checksum](super::add_to_checksum) of all before it.
pub fn put_end(out: &mut Vec<u8>, sum: u64) {
    out.push(END);
    out.extend(super::add_to_checksum(sum, &[END]).to_le_bytes());
}

/// The latest deadline of a field that Redis 7.4 and 8 load, in the year 4199. Valkey has later
/// ones.
const LAST_FIELD_DEADLINE: u64 = (1 << 46) - 1;

/// Appends a key, from its payload as `DUMP` writes it here. Returns whether the dialect holds all
/// of it. Otherwise its fields have lost their deadlines. A [disputed](is_disputed) one is written
/// for the newest servers, unless the dialect is that of Redis 7.0.
///
/// # Errors
/// It is no such payload.
pub fn put_key(
    out: &mut Vec<u8>,
    dialect: Dialect,
    name: &[u8],
    deadline: Option<u64>,
    payload: &[u8],
) -> Result<bool, PayloadError> {
    let is_same = !has_deadlines(payload) || matches!(dialect, Dialect::Redis(12..));
    let is_tight = !matches!(dialect, Dialect::Redis(..12)) && is_disputed(payload);
    let convert = |content| match (content, dialect) {
        (Content::TimedHash(pairs, deadlines), Dialect::Valkey) => {
            collections::write_timed_for_valkey(&pairs, &deadlines)
        }
        (Content::TimedHash(pairs, mut deadlines), _) if is_same => {
            (deadlines.iter_mut()).for_each(|(_, at)| *at = LAST_FIELD_DEADLINE.min(*at));
            collections::write(&Content::TimedHash(pairs, deadlines), BackLength::Padded)
        }
        (Content::TimedHash(pairs, _), _) => {
            collections::write(&Content::Hash(pairs), BackLength::Padded)
        }
        (stream, _) => collections::write(&stream, BackLength::Tight),
    };
    let converted =
        (has_deadlines(payload) || is_tight).then(|| read_collection(payload, usize::MAX));
    let converted = converted.transpose()?.map(convert);
    let own = &payload[..payload.len().saturating_sub(10)];
    let (kind, value) = converted
        .as_deref()
        .unwrap_or(own)
        .split_first()
        .ok_or(PayloadError::Checksum)?;
    if let Some(deadline) = deadline {
        out.push(DEADLINE_MS);
        out.extend(deadline.to_le_bytes());
    }
    out.push(*kind);
    put_string(out, name);
    out.extend_from_slice(value);
    Ok(is_same || dialect == Dialect::Valkey)
}

#[cfg(test)]
mod tests {
    use super::super::write_collection;
    use super::*;

    const REDIS: Dialect = Dialect::Redis(12);

    fn value(bytes: &[u8], dialect: Dialect) -> Result<Value, Flaw> {
        match entry(bytes, dialect, 1000).map_err(|(flaw, _)| flaw)? {
            (Entry::Key(key), len) if len == bytes.len() => Ok(key.value),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_hash_keeps_its_deadlines_in_each_dialect_that_has_them() {
        let pairs = vec![("a".into(), "1".into()), ("b".into(), "2".into())];
        let timed = Content::TimedHash(pairs.clone(), vec![("b".into(), 77)]);
        for (dialect, kind, expected) in [
            (REDIS, 24, &timed),
            (Dialect::Valkey, 22, &timed),
            (Dialect::Redis(10), 4, &Content::Hash(pairs)),
        ] {
            let mut out = Vec::new();
            let is_whole = put_key(&mut out, dialect, b"k", Some(5), &write_collection(&timed));
            assert_eq!((is_whole, out[9]), (Ok(*expected == timed), kind));
            assert_eq!(
                value(&out, dialect),
                Ok(Value::Collection(expected.clone()))
            );
            assert_eq!(Dialect::of(&dialect.header()), Some(dialect));
            for len in 0..out.len() {
                assert_eq!(value(&out[..len], dialect), Err(Flaw::Cut), "{len}");
            }
        }
    }

    #[test]
    fn a_stream_is_written_as_the_server_reads_it() {
        let stream = Content::Stream(crate::collection::History {
            entries: vec![(0, vec!["f".into(), vec![b'v'; 16_378].into()])],
            ..Default::default()
        });
        for (dialect, behind) in [
            (Dialect::Redis(10), &b"v\0\xff\xff"[..]),
            (REDIS, b"v\x7f\xff"),
            (Dialect::Valkey, b"v\x7f\xff"),
        ] {
            let mut out = Vec::new();
            let payload = write_collection(&stream);
            assert_eq!(put_key(&mut out, dialect, b"k", None, &payload), Ok(true));
            assert!(out.windows(behind.len()).any(|bytes| bytes == behind));
        }
    }

    #[test]
    fn the_types_from_before_redis_4_are_read() {
        let hash = Content::Hash(vec![("f".into(), "v".into())]);
        assert_eq!(
            value(b"\x09\x01k\x08\x01\x01f\x01\x01v-\xff", REDIS),
            Ok(Value::Collection(hash))
        );
        let scored = Content::SortedSet(vec![("a".into(), 1.5), ("b".into(), f64::INFINITY)]);
        assert_eq!(
            value(b"\x03\x01k\x02\x01a\x031.5\x01b\xfe", REDIS),
            Ok(Value::Collection(scored))
        );
    }

    #[test]
    fn each_flaw_has_its_name() {
        assert_eq!(value(b"\x1c\x01k", REDIS), Err(Flaw::Unknown(28)));
        assert_eq!(value(b"\x17\x01k", Dialect::Valkey), Err(Flaw::Unknown(23)));
        assert_eq!(value(b"\x00\x01k\x7f\xff", REDIS), Err(Flaw::TooLarge));
        assert_eq!(value(b"\x02\x01k\x02\x01a\x01a", REDIS), Err(Flaw::Damaged));
        // The end of a listpack is not that of the file.
        assert_eq!(
            value(b"\x14\x01k\x08......\x85\xff", REDIS),
            Err(Flaw::Damaged)
        );
        assert_eq!(value(b"\x02\x01k\x00", REDIS), Ok(Value::Empty));
    }

    #[test]
    fn indexes_are_named_if_all_are_found() {
        // As Redis 8.8 writes it, up to the first field of each.
        let beside = |count: u8| {
            let head = b"\x81\x7e\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01\x02";
            let alpha =
                b"\x05\x06alpha\0\x02\x80\0\x08\0\x53\x02\x02\x05\x02t\0\x02\0\x02\x01\x02\0";
            let beta =
                b"\x05\x05beta\0\x02\x80\0\x08\x40\x53\x02\x01\x05\x02x\0\x02\x01\x05\x04$.x\0\0";
            let bytes = [&head[..], &[count], alpha, beta].concat();
            modules::read_beside(&mut Input::new(&bytes, 1 << 20))
                .unwrap()
                .1
        };
        assert_eq!(beside(2), Some(vec!["alpha".into(), "beta".into()]));
        assert_eq!(beside(3), None);
        // The dictionaries of the same module.
        let other = |count: u8| {
            let bytes = [
                b"\x81\xb1\xc7\x6d\xca\x97\xb4\xd0\x01\x02\x01\x02",
                &[count, 0][..],
            ]
            .concat();
            modules::read_beside(&mut Input::new(&bytes, 1 << 20))
        };
        assert_eq!(other(0), Some(("scdtype00".into(), Some(Vec::new()))));
        assert_eq!(other(1), Some(("scdtype00".into(), None)));
    }

    #[test]
    fn json_is_read_as_text_and_as_cbor() {
        let key = |rest: &[u8]| [b"\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x2c", rest].concat();
        let document = Content::Json("[1]".into());
        let mut out = Vec::new();
        put_key(&mut out, REDIS, b"k", None, &write_collection(&document)).unwrap();
        assert_eq!(out, key(b"\x03\x05\x03[1]\x00"));
        for bytes in [
            out,
            key(b"\x03\x05\x04[ 1]\x00"),
            key(b"\x04\x05\x02\x81\x01\x00"),
        ] {
            assert_eq!(
                value(&bytes, REDIS),
                Ok(Value::Collection(document.clone()))
            );
        }
        let unknown = value(&key(b"\x09\x05\x03[1]\x00"), REDIS);
        assert_eq!(unknown, Ok(Value::Module(BEYOND_JSON.into())));
    }
}
