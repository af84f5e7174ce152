//! The one operation of all commands on collections: the words of the request. Its row says what
//! the store must know, and its function reads the arguments when it runs, as Redis does: many an
//! error depends on what the key holds.

use super::arguments::{Call, Parsed};
use super::context::Cx;
use super::op::{Op, Read, Write};
use super::operation::{Level, Properties, ReadOperation, WriteOperation};
use super::row::Command;
use crate::collection::db::{Db, reading, writing};
use crate::memory::Memory;
use crate::{Keyspace, KeyspaceMut, Protocol, Reply, table};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use smallvec::SmallVec;
use std::sync::Arc;

/// The function of a row, and what follows from its columns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Executor {
    run: fn(&Cx) -> Parsed<Reply>,
    writes: bool,
    grows: bool,
    /// It needs the time of day.
    dated: bool,
    draws: bool,
    /// Its reply may have elements.
    accesses: bool,
    pub(crate) blocks: bool,
}

const fn contains(text: &str, part: &str) -> bool {
    let mut text = text.as_bytes();
    while let Some((first, _)) = text.split_at_checked(part.len()) {
        if first.eq_ignore_ascii_case(part.as_bytes()) {
            return true;
        }
        text = text.split_at(1).1;
    }
    false
}

impl Executor {
    pub(super) const fn new(row: &Command, run: fn(&Cx) -> Parsed<Reply>) -> Executor {
        Executor {
            run,
            writes: contains(row.flags, "write"),
            grows: contains(row.flags, "denyoom"),
            dated: contains(row.group, "stream"),
            draws: contains(row.name, "rand") || contains(row.name, "spop"),
            accesses: row.movable.is_some()
                || contains(row.name, "claim")
                || contains(row.uses[0], "access delete"),
            blocks: contains(row.flags, "blocking"),
        }
    }
}

/// Which try of a [blocking](crate::blocking) command it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Attempt {
    First,
    Again,
    /// `XREAD` only says which ids it would begin behind, `XREADGROUP` in how many streams it
    /// would find something.
    Probe,
}

/// What logs and the wire carry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sent {
    words: Vec<Bytes>,
    /// Some replies have another shape in RESP3.
    pub(super) protocol: Protocol,
    pub(super) attempt: Attempt,
    /// Of a command that draws.
    pub(super) seed: u64,
    /// Of a read that shows idle times: a group's time of day stands still between its writes.
    pub(super) unix_ms: u64,
}

#[derive(Clone, PartialEq, Eq)]
struct Resolved {
    sent: Sent,
    row: &'static Command,
    places: SmallVec<[usize; 2]>,
}

/// A command on collections.
#[derive(Clone, PartialEq, Eq)]
pub struct Words(Arc<Resolved>);

pub(super) fn parse(Call { name, args, clock }: Call) -> Parsed<Op> {
    let mut resolved = resolve(Sent {
        words: name
            .split('|')
            .map(Bytes::from)
            .chain(args.iter().cloned())
            .collect(),
        protocol: Protocol::V2,
        attempt: Attempt::First,
        seed: 0,
        unix_ms: 0,
    })?;
    if resolved
        .row
        .executor
        .is_some_and(|of| of.dated && !of.writes)
    {
        resolved.sent.unix_ms = clock.unix_ms as u64;
    }
    let words = Words(resolved.into());
    match words.0.places.is_empty() {
        true => Err(words.without_keys()),
        false => Ok(words.into()),
    }
}

fn resolve(sent: Sent) -> Parsed<Resolved> {
    let row = table::resolve(&sent.words)?;
    let places = row.places(&sent.words).collect();
    Ok(Resolved { sent, row, places })
}

impl Words {
    /// Its row.
    pub fn row(&self) -> &'static Command {
        self.0.row
    }

    /// Whether its reply may have elements, which may be long.
    pub fn returns_elements(&self) -> bool {
        self.executor().accesses
    }

    /// Whether it reads keys that it does not name.
    pub fn roams(&self) -> bool {
        self.row().name.starts_with("sort") && super::super::sort::roams(self.args())
    }

    pub(crate) fn executor(&self) -> &'static Executor {
        self.row()
            .executor
            .as_ref()
            .expect("only such rows have words")
    }

    pub(super) fn sent(&self) -> &Sent {
        &self.0.sent
    }

    pub(crate) fn args(&self) -> &[Bytes] {
        self.row().args(&self.sent().words)
    }

    /// No key may change its place.
    pub(crate) fn words_mut(&mut self) -> &mut [Bytes] {
        &mut Arc::make_mut(&mut self.0).sent.words
    }

    pub(crate) fn key_list(&self) -> impl Iterator<Item = &Bytes> {
        self.0.places.iter().map(|place| &self.sent().words[*place])
    }

    /// The keys that its row calls movable.
    pub(crate) fn movable(&self) -> &[Bytes] {
        let words = &self.sent().words;
        &words[self
            .row()
            .movable
            .map_or(0..0, |(_, keys)| keys.places(words))]
    }

    pub(crate) fn set_client(&mut self, protocol: Protocol, seed: impl FnOnce() -> u64) {
        let seed = self.executor().draws.then(seed).unwrap_or(0);
        let sent = &mut Arc::make_mut(&mut self.0).sent;
        (sent.protocol, sent.seed) = (protocol, seed);
    }

    pub(crate) fn in_attempt(&self, attempt: Attempt) -> Words {
        let mut words = self.clone();
        Arc::make_mut(&mut words.0).sent.attempt = attempt;
        words
    }

    /// Its reply if no key exists.
    pub(crate) fn without_keys(&self) -> Reply {
        let Ok(reply) = writing(&mut Memory::default(), |db| self.run(db));
        reply
    }

    fn run(&self, db: &dyn Db) -> Parsed<Reply> {
        db.spend(256 * self.args().len() as u64)?;
        (self.executor().run)(&Cx::new(db, self))
    }
}

impl From<Words> for Op {
    fn from(words: Words) -> Op {
        match words.executor().writes {
            true => Op::Write(Write::Words(words)),
            false => Op::Read(Read::Words(words)),
        }
    }
}

impl std::fmt::Debug for Words {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sent().words.fmt(f)
    }
}

impl Serialize for Words {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.sent().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Words {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Words, D::Error> {
        match resolve(Sent::deserialize(deserializer)?) {
            Ok(resolved) if resolved.row.executor.is_some() => Ok(Words(resolved.into())),
            _ => Err(de::Error::custom("not a command on collections")),
        }
    }
}

impl<'a> ReadOperation<'a> for &'a Words {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        self.key_list()
    }

    fn level(self) -> Level {
        Level(3)
    }

    fn execute<K: Keyspace>(self, db: &mut K) -> Result<Reply, K::Error> {
        reading(db, |db| self.run(db))
    }
}

impl<'a> WriteOperation<'a> for &'a Words {
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes> {
        self.key_list()
    }

    fn properties(self) -> Properties {
        let all: usize = self.args().iter().map(|word| word.len() + 1).sum();
        Properties {
            level: Level(3),
            grows: self.executor().grows,
            // Pops must share entries. A step hands a long reply over to a coordinator.
            returns_value: false,
            names_time_of_day: self.executor().dated,
            value_bytes: all - self.key_list().map(Bytes::len).sum::<usize>(),
        }
    }

    fn execute<K: KeyspaceMut>(self, db: &mut K) -> Result<Reply, K::Error> {
        writing(db, |db| self.run(db))
    }
}
