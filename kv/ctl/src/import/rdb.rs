//! An RDB file as a source. Memory holds one key at a time.

use super::queue::{Item, Left, Sink, Stop};
use super::record::{Change, MAX_CONTENT, Record};
use crate::data::shown_bytes;
use bytes::Bytes;
use kv_redis::dump;
use kv_redis::dump::file::{self, Dialect, Entry, Flaw, HEADER, Key, Value};
use kv_redis::op::Lifetime;
use std::io::{Cursor, Read};

/// Bytes that one read of the file asks for, at least.
const BUFFER: usize = 1 << 20;
/// Bytes of a key that an error repeats.
const SHOWN: usize = 60;

pub(super) struct Reader<R> {
    source: R,
    dialect: Dialect,
    /// Bytes of the file. Those before `start` are done with.
    window: Vec<u8>,
    start: usize,
    /// That of `start` in the file.
    offset: u64,
    /// The checksum of all before that.
    sum: u64,
    /// The first entry behind the properties, until it is taken.
    first: Option<Box<Entry>>,
    /// It is the beginning of an append-only file.
    pub is_base: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header, and the properties behind it.
    pub fn open(mut source: R) -> Result<Reader<R>, Stop> {
        let mut header = [0; HEADER];
        let dialect = source
            .read_exact(&mut header)
            .ok()
            .and_then(|()| Dialect::of(&header));
        let mut reader = Reader {
            source,
            dialect: dialect
                .ok_or_else(|| Stop::no("byte 0: expected REDIS or VALKEY, and a version"))?,
            window: Vec::new(),
            start: 0,
            offset: HEADER as u64,
            sum: dump::add_to_checksum(0, &header),
            first: None,
            is_base: false,
        };
        while reader.first.is_none() {
            match reader.next()? {
                Entry::Property(name, value) => {
                    reader.is_base |=
                        matches!(&name[..], b"aof-base" | b"aof-preamble") && value == "1"
                }
                other => reader.first = Some(other.into()),
            }
        }
        Ok(reader)
    }

    /// Reads all entries. Returns what follows them, and its offset.
    pub fn read(mut self, send: Sink<'_>) -> Result<(impl Read + use<R>, u64), Stop> {
        let (mut database, mut has_warned) = (0, false);
        loop {
            match self
                .first
                .take()
                .map_or_else(|| self.next(), |first| Ok(*first))?
            {
                Entry::Key(key) => {
                    if key.had_producers && !std::mem::replace(&mut has_warned, true) {
                        send(Item::Left(Left::Doubt(forgets_producers(&key.name))));
                    }
                    item(database, key).into_iter().for_each(&mut *send);
                }
                Entry::Select(number) => database = number,
                Entry::Library(source) => send(Item::Library(source)),
                Entry::Module(name) => send(Item::Left(Left::Doubt(format!(
                    "what the module of {name} keeps outside of keys, such as an index, is left out"
                )))),
                Entry::Property(..) | Entry::Hint => {}
                Entry::End(_) => {
                    let rest = Cursor::new(self.window.split_off(self.start));
                    return Ok((rest.chain(self.source), self.offset));
                }
            }
        }
    }

    fn next(&mut self) -> Result<Entry, Stop> {
        let (entry, len) = loop {
            match file::entry(&self.window[self.start..], self.dialect, MAX_CONTENT) {
                Ok(found) => break found,
                Err((Flaw::Cut, _)) if self.fill()? => {}
                Err((flaw, key)) => return Err(self.stop(flaw, key)),
            }
        };
        let stated = match entry {
            Entry::End(sum) => sum,
            _ => None,
        };
        let summed = len - stated.map_or(0, |sum| size_of_val(&sum));
        self.sum = dump::add_to_checksum(self.sum, &self.window[self.start..][..summed]);
        (self.start, self.offset) = (self.start + len, self.offset + len as u64);
        match stated {
            Some(sum @ 1..) if sum != self.sum => Err(Stop::no(format!(
                "bytes 0 to {}: the checksum does not match, so the file is damaged",
                self.offset - 1
            ))),
            _ => Ok(entry),
        }
    }

    /// Doubles the bytes of the next entry, so that parsing it anew costs no more than once again.
    /// False: the file has no more.
    fn fill(&mut self) -> Result<bool, Stop> {
        self.window.drain(..std::mem::take(&mut self.start));
        let (had, more) = (self.window.len(), self.window.len().max(BUFFER));
        if had > MAX_CONTENT {
            return Err(self.stop(Flaw::TooLarge, None));
        }
        self.window.shrink_to(had + more);
        self.window.reserve_exact(more);
        match self
            .source
            .by_ref()
            .take(more as u64)
            .read_to_end(&mut self.window)
        {
            Ok(read) => Ok(read > 0),
            Err(error) => Err(Stop::no(format!(
                "byte {}: cannot read the input: {error}",
                self.offset + self.window.len() as u64
            ))),
        }
    }

    fn stop(&self, flaw: Flaw, key: Option<Bytes>) -> Stop {
        let subject = key.map_or("the entry".into(), |key| format!("the key {}", shown(&key)));
        let why = match flaw {
            Flaw::Cut => format!(
                "is cut off: the file has only {} bytes",
                self.offset + (self.window.len() - self.start) as u64
            ),
            Flaw::TooLarge => {
                format!("is damaged, or takes more than {MAX_CONTENT} bytes of memory")
            }
            Flaw::Unknown(kind) => {
                format!("has the type {kind}, which Holdfast does not know and cannot skip")
            }
            Flaw::Damaged => "is damaged".into(),
        };
        Stop::no(format!("byte {}: {subject} {why}", self.offset))
    }
}

pub(super) fn shown(word: &[u8]) -> String {
    shown_bytes(&word[..word.len().min(SHOWN)])
}

pub(super) fn forgets_producers(key: &[u8]) -> String {
    format!(
        "streams such as {} forget what they know for XADD … IDMP",
        shown(key)
    )
}

fn item(
    database: u64,
    Key {
        name,
        deadline,
        value,
        ..
    }: Key,
) -> Option<Item> {
    let lifetime = deadline.map_or(Lifetime::Unlimited, |at| Lifetime::Until(at.max(1)));
    let change = match value {
        Value::String(value) => Ok(Change::Set(value, lifetime)),
        Value::Collection(content) => {
            Ok(Change::Restore(dump::write_collection(&content), lifetime))
        }
        Value::Module(kind) => Err(kind),
        Value::Empty => return None,
    };
    Some(
        match change.and_then(|change| Record::of_server(database, &name, change)) {
            Ok(record) => Item::Record(record),
            Err(kind) => Item::Left(Left::Key { key: name, kind }),
        },
    )
}
