//! Carries out the commands of an append-only file, with the code that servers run. The keys that
//! they have lately used are in memory, and all others on the [shelf](super::shelf).
//!
//! The clock stands in 1970, because a key must live until its later `PERSIST`. Where a key has
//! expired in the source, the file has a `DEL`.

use super::super::functions;
use super::super::meter::Meter;
use super::super::queue::{Item, Left, Sink, Stop};
use super::super::rdb::{forgets_producers, shown};
use super::super::record::{Change, Record};
use super::shelf::Shelf;
use crate::data::shown_bytes;
use bytes::Bytes;
use kv_redis::commands::keys::RestoreCollection;
use kv_redis::memory::Memory;
use kv_redis::op::Lifetime;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action};
use kv_redis::{
    Deadline, Keyspace, KeyspaceMut, Kind, Op, Protocol, Read, Reply, Words, database, dump, level,
};
use std::collections::{BTreeMap, BTreeSet};

/// About the bytes of keys in memory from which on they go to the shelf, besides the largest one.
/// Tests use far less.
const MAX_BYTES: usize = if cfg!(test) { 2000 } else { 64 << 20 };
/// What a key takes in memory besides its name and value, about.
const KEY_BYTES: usize = 256;
/// The time of day of the replay. 0 would mean that there is none.
const FROZEN_MS: u64 = 1;

pub(super) enum Refusal {
    /// Why a command has had no effect.
    Command(String),
    Disk(Stop),
}

impl From<Reply> for Refusal {
    fn from(reply: Reply) -> Refusal {
        Refusal::Command(match reply {
            Reply::Error(text) => {
                shown_bytes(text.split(", with args").next().unwrap_or("").as_bytes())
            }
            other => format!("{other:?}"),
        })
    }
}

impl From<Stop> for Refusal {
    fn from(stop: Stop) -> Refusal {
        Refusal::Disk(stop)
    }
}

pub(super) struct Replay<'a> {
    shelf: Shelf<'a>,
    memory: Memory,
    /// The keys for which the memory counts.
    loaded: BTreeSet<Bytes>,
    /// About their bytes, and those of the largest.
    bytes: (usize, usize),
    database: u8,
    libraries: BTreeMap<String, Bytes>,
    has_warned: bool,
    /// The checksums of the keys that were named as left out.
    left: BTreeSet<u64>,
    /// The real time of day.
    began_ms: u64,
}

fn empty() -> Memory {
    let mut memory = Memory::default();
    (memory.unix_ms, memory.is_boundless) = (FROZEN_MS, true);
    memory
}

fn succeeded(reply: Result<Reply, std::convert::Infallible>) -> Result<Reply, Refusal> {
    match reply {
        Ok(error @ Reply::Error(_)) => Err(error.into()),
        Ok(reply) => Ok(reply),
    }
}

/// An `XADD` or `XTRIM` without the options that only a file has, and whether it has named a
/// producer. Its trim is exact there, and may still have a `LIMIT`.
fn plain(words: &[Bytes]) -> (Vec<Bytes>, bool) {
    let (head, mut rest) = words.split_at(words.len().min(2));
    let (mut kept, mut has_producer) = (head.to_vec(), false);
    while let Some(option) = rest.first().map(|word| word.to_ascii_lowercase()) {
        let (len, is_kept) = match &option[..] {
            b"maxlen" | b"minid" => (
                2 + usize::from(matches!(
                    rest.get(1).map(|sign| &sign[..]),
                    Some(b"=" | b"~")
                )),
                true,
            ),
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => (1, true),
            b"limit" | b"idmpauto" => (2, false),
            b"idmp" => (3, false),
            _ => break,
        };
        let Some(own) = rest.split_off(..len) else {
            break;
        };
        has_producer |= option.starts_with(b"idmp");
        kept.extend_from_slice(if is_kept { own } else { &[] });
    }
    kept.extend_from_slice(rest);
    (kept, has_producer)
}

impl<'a> Replay<'a> {
    pub fn new(shelf: Shelf<'a>) -> Replay<'a> {
        Replay {
            shelf,
            memory: empty(),
            loaded: BTreeSet::new(),
            bytes: (0, 0),
            database: 0,
            libraries: BTreeMap::new(),
            has_warned: false,
            left: BTreeSet::new(),
            began_ms: world::clock::unix_ms() as u64,
        }
    }

    pub fn select(&mut self, database: u8) {
        self.database = database;
    }

    /// Takes in a piece of the base.
    pub fn take(&mut self, item: Item, send: Sink<'_>) -> Result<(), Stop> {
        match item {
            Item::Record(record) => return self.shelve().and_then(|()| self.shelf.put(&record)),
            Item::Library(source) => self.load_library(source),
            other => send(other),
        }
        Ok(())
    }

    /// One that has no name is refused when it is imported.
    fn load_library(&mut self, source: Bytes) {
        self.libraries
            .insert(functions::name(&source).unwrap_or_else(|why| why), source);
    }

    pub fn apply(&mut self, words: &[Bytes], send: Sink<'_>) -> Result<(), Refusal> {
        let name = words[0].to_ascii_lowercase();
        match (&name[..], &words[1..]) {
            (b"select", [number]) => {
                // To go on would mix the keys of two databases.
                let beyond = |_| {
                    Stop::no(format!(
                        "it has a database {}: Holdfast has 0 to {}",
                        shown_bytes(number),
                        database::COUNT - 1
                    ))
                };
                self.database = database::parse(number).map_err(beyond)?;
            }
            (b"flushdb", _) => self.shelve().map(|()| self.shelf.flush(self.database))?,
            (b"flushall", _) => self
                .shelve()
                .map(|()| (0..database::COUNT).for_each(|number| self.shelf.flush(number)))?,
            (b"swapdb", [one, other]) => {
                self.shelve()?;
                self.shelf
                    .swap(database::parse(one)?, database::parse(other)?);
            }
            (b"function", [which, rest @ ..]) => self.change_libraries(which, rest)?,
            (b"ping" | b"publish" | b"spublish" | b"script", _) => {}
            (b"xcfgset" | b"xidmprecord", [key, ..]) => self.warn(key, send),
            (b"xadd" | b"xtrim", _) => {
                let (words, has_producer) = plain(words);
                self.run(&words)?;
                if has_producer {
                    self.warn(&words[1], send);
                }
            }
            _ => self.run(words)?,
        }
        Ok(())
    }

    /// Names the key of a command that is skipped, once.
    pub fn leave_out(&mut self, words: &[Bytes], send: Sink<'_>) {
        let key = words.get(1).cloned().unwrap_or_default();
        if self
            .left
            .insert(dump::add_to_checksum(u64::from(self.database) + 1, &key))
        {
            let kind = format!("written by {}", shown(&words[0].to_ascii_uppercase()));
            send(Item::Left(Left::Key { key, kind }));
        }
    }

    fn warn(&mut self, key: &[u8], send: Sink<'_>) {
        if !std::mem::replace(&mut self.has_warned, true) {
            send(Item::Left(Left::Doubt(forgets_producers(key))));
        }
    }

    fn change_libraries(&mut self, which: &[u8], args: &[Bytes]) -> Result<(), Refusal> {
        match (&which.to_ascii_lowercase()[..], args) {
            (b"load", [.., source]) => self.load_library(source.clone()),
            (b"delete", [name]) => _ = self.libraries.remove(&*String::from_utf8_lossy(name)),
            (b"flush", _) => self.libraries.clear(),
            (b"restore", [payload, policy @ ..]) => {
                let all = dump::read_libraries(payload, kv_script::stored::MAX_BYTES);
                let all = all.map_err(|_| Refusal::Command("its payload cannot be read".into()))?;
                if policy
                    .iter()
                    .any(|word| word.eq_ignore_ascii_case(b"flush"))
                {
                    self.libraries.clear();
                }
                all.into_iter().for_each(|source| self.load_library(source));
            }
            _ => return Err(Refusal::Command("Holdfast does not know it".into())),
        }
        Ok(())
    }

    /// A command on keys.
    fn run(&mut self, words: &[Bytes]) -> Result<(), Refusal> {
        let command = table::resolve(words)?;
        let Action::Parse(parser) = command.action else {
            return Err(Refusal::Command("it is no command on keys".into()));
        };
        let op = parser.parse(
            &command.in_database(self.database, words),
            Clock {
                unix_ms: self.began_ms as i64,
            },
        )?;
        let op = op
            .corrected(level::NEWEST)
            .for_client(Protocol::V2, rand::random);
        if op.words().is_some_and(Words::roams) {
            return Err(Refusal::Command(
                "it reads keys that it does not name".into(),
            ));
        }
        if self.bytes.0 > MAX_BYTES + self.bytes.1 {
            self.shelve()?;
        }
        for key in op.key_list() {
            self.load(key)?;
        }
        self.bytes.0 += op.bytes();
        match (command.group, &op.key_list()[..]) {
            ("stream", [key]) => self.run_today(&op, key),
            _ => succeeded(op.execute(&mut self.memory)).map(drop),
        }
    }

    /// Streams note the time of day, and take no later one. Their keys must not expire by it.
    fn run_today(&mut self, op: &Op, key: &Bytes) -> Result<(), Refusal> {
        let Ok(stat) = self.memory.stat(key);
        let deadline = stat.and_then(|stat| stat.deadline);
        let set = |memory: &mut Memory, new| {
            if deadline.is_some() && matches!(memory.stat(key), Ok(Some(_))) {
                let Ok(()) = memory.set_deadline(key, new);
            }
        };
        set(&mut self.memory, None);
        self.memory.unix_ms = self.began_ms;
        let reply = op.execute(&mut self.memory);
        self.memory.unix_ms = FROZEN_MS;
        set(&mut self.memory, deadline);
        succeeded(reply).map(drop)
    }

    fn load(&mut self, key: &Bytes) -> Result<(), Refusal> {
        if self.loaded.contains(key) {
            return Ok(());
        }
        let record = Record {
            line: 0,
            key: key.clone(),
            change: self.shelf.get(key)?,
        };
        let bytes = record.bytes() + KEY_BYTES;
        self.bytes = (self.bytes.0 + bytes, self.bytes.1.max(bytes));
        let lifetime = match record.change {
            Change::Set(value, lifetime) => {
                let Ok(()) = self.memory.set(key, value, None);
                lifetime
            }
            Change::Restore(payload, lifetime) => {
                let restore = RestoreCollection {
                    key: key.clone(),
                    payload,
                    lifetime: Lifetime::Unlimited,
                    replace: true,
                };
                succeeded(Op::from(restore).execute(&mut self.memory)).map(|_| lifetime)?
            }
            Change::Expire(_) | Change::Delete => Lifetime::Unlimited,
        };
        if let (Lifetime::Until(at), Ok(Some(_))) = (lifetime, self.memory.stat(key)) {
            let deadline = Deadline {
                log_ms: u64::MAX,
                unix_ms: Some(at as u64),
            };
            let Ok(()) = self.memory.set_deadline(key, Some(deadline));
        }
        self.loaded.insert(key.clone());
        Ok(())
    }

    /// Empties the memory.
    fn shelve(&mut self) -> Result<(), Stop> {
        let mut memory = std::mem::replace(&mut self.memory, empty());
        self.bytes = (0, 0);
        for key in std::mem::take(&mut self.loaded) {
            let Ok(stat) = memory.stat(&key);
            let at = |at: Deadline| {
                at.unix_ms
                    .unwrap_or(self.began_ms.saturating_add(at.log_ms))
            };
            let deadline = stat.and_then(|stat| stat.deadline).map(at);
            let lifetime = deadline.map_or(Lifetime::Unlimited, |at| {
                Lifetime::Until(at.min(i64::MAX as u64) as i64)
            });
            let is_string = stat.is_some_and(|stat| stat.kind == Kind::String);
            let read = if is_string { Read::Get } else { Read::Dump };
            let change = match read(key.clone()).execute(&mut memory) {
                Ok(Reply::Bulk(value)) if is_string => Change::Set(value, lifetime),
                Ok(Reply::Bulk(payload)) => Change::Restore(payload, lifetime),
                Ok(Reply::Null) => Change::Delete,
                Ok(other) => {
                    return Err(Stop::no(format!(
                        "the key {} cannot be read: {other:?}",
                        shown_bytes(&key)
                    )));
                }
            };
            self.shelf.put(&Record {
                line: 0,
                key,
                change,
            })?;
        }
        Ok(())
    }

    /// Sends the result.
    pub fn finish(mut self, meter: &Meter, send: Sink<'_>) -> Result<(), Stop> {
        self.shelve()?;
        meter.begin("importing", self.shelf.bytes);
        self.shelf.each(|number, name, change| {
            send(match Record::of_server(number.into(), &name, change) {
                Ok(record) => {
                    meter.advance(record.bytes() as u64);
                    Item::Record(record)
                }
                Err(kind) => Item::Left(Left::Key { key: name, kind }),
            })
        })?;
        self.libraries
            .into_values()
            .map(Item::Library)
            .for_each(send);
        Ok(())
    }
}
