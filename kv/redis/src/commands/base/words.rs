//! The one operation of all commands on collections: the words of the request. Its row says what
//! the store must know, and its function reads the arguments when it runs, as Redis does: many an
//! error depends on what the key holds.

use super::arguments::{Call, Parsed, wrong_number};
use super::context::Cx;
use super::executor::Executor;
use super::operation::{Level, Properties};
use super::sent::{Attempt, Sent, Stamp, WordList};
use super::signature::{Signature, places, takes};
use crate::collection::db::{Db, reading, writing};
use crate::level::{DRY_RUNS, POP_RETURNS};
use crate::memory::Memory;
use crate::{Keyspace, KeyspaceMut, Protocol, Reply};
use bytes::Bytes;
use serde::{Serialize, Serializer};
use smallvec::SmallVec;
use std::any::Any;
use std::sync::Arc;

/// What a server keeps with a pop of its own client. It is neither sent nor compared.
type Attachment = Arc<dyn Any + Send + Sync>;

#[derive(Clone)]
struct Resolved {
    sent: Sent,
    executor: Executor,
    places: SmallVec<usize, 2>,
    /// See [`Properties::value_bytes`].
    value_bytes: usize,
    attachment: Option<Attachment>,
}

/// The bytes of the arguments besides the keys at `places`, and one for each argument.
fn value_bytes(of: &Signature, words: &[Bytes], places: &[usize]) -> usize {
    let all: usize = of.args(words).iter().map(|word| word.len() + 1).sum();
    all - places.iter().map(|at| words[*at].len()).sum::<usize>()
}

/// A command on collections.
#[derive(Clone)]
pub struct Words(Arc<Resolved>);

impl Words {
    /// `None`: the command takes another number of arguments, or has no function for the level.
    pub(crate) fn new(executor: &Executor, sent: Sent) -> Option<Words> {
        let of = &executor.signature;
        if !takes(of.arity, sent.words.len()) || executor.function(sent.stamp).is_none() {
            return None;
        }
        let places: SmallVec<usize, 2> = places(of.keys, of.movable, &sent.words).collect();
        Some(Words(Arc::new(Resolved {
            value_bytes: value_bytes(of, &sent.words, &places),
            sent,
            executor: *executor,
            places,
            attachment: None,
        })))
    }

    /// A request, at the lowest level that has all its options.
    pub(super) fn parse(executor: &Executor, Call { name, args, clock }: Call) -> Parsed<Words> {
        let shows_time = executor.signature.dated && !executor.signature.writes;
        let mut words = WordList::with_capacity(usize::from(executor.signature.words) + args.len());
        match executor.signature.words {
            1 => words.push(Bytes::from(name)),
            _ => words.extend(name.split('|').map(Bytes::from)),
        }
        words.extend(args.iter().cloned());
        let sent = Sent {
            words,
            protocol: Protocol::V2,
            stamp: Stamp {
                level: executor.level_of(args, executor.level),
                attempt: Attempt::First,
            },
            seed: 0,
            unix_ms: if shows_time { clock.unix_ms as u64 } else { 0 },
        };
        let words = Words::new(executor, sent).ok_or_else(|| wrong_number(name))?;
        match words.0.places.is_empty() {
            true => Err(words.without_keys()),
            false => Ok(words),
        }
    }

    /// Its words. Its keys have their database before them.
    pub fn request(&self) -> &[Bytes] {
        &self.sent().words
    }

    /// Number of its arguments.
    pub fn arguments(&self) -> usize {
        self.args().len()
    }

    /// Whether its reply may have elements, which may be long.
    pub fn returns_elements(&self) -> bool {
        self.signature().returns_elements
    }

    /// Whether it reads keys that it does not name.
    pub fn roams(&self) -> bool {
        self.signature()
            .roams
            .is_some_and(|roams| roams(self.args()))
    }

    pub(crate) fn signature(&self) -> &Signature {
        &self.0.executor.signature
    }

    pub(crate) fn sent(&self) -> &Sent {
        &self.0.sent
    }

    pub(crate) fn args(&self) -> &[Bytes] {
        self.signature().args(&self.sent().words)
    }

    /// No key may change its place.
    pub(crate) fn change_words(&mut self, change: impl FnOnce(&mut [Bytes])) {
        let own = Arc::make_mut(&mut self.0);
        change(&mut own.sent.words[..]);
        own.value_bytes = value_bytes(&own.executor.signature, &own.sent.words, &own.places);
    }

    pub(crate) fn key_list(&self) -> impl Iterator<Item = &Bytes> {
        self.0.places.iter().map(|place| &self.sent().words[*place])
    }

    /// The keys of [`Words::key_list`], collected.
    pub(crate) fn collect_keys(&self) -> SmallVec<&Bytes, 2> {
        match self.0.places[..] {
            [only] => SmallVec::from([&self.sent().words[only]]),
            _ => self.key_list().collect(),
        }
    }

    /// Takes the corrections up to a level that the cluster has reached.
    pub(crate) fn correct(&mut self, reached: Level) {
        let level = self.0.executor.level_of(self.args(), reached);
        if level > self.sent().stamp.level {
            Arc::make_mut(&mut self.0).sent.stamp.level = level;
        }
    }

    pub(crate) fn set_client(&mut self, protocol: Protocol, seed: impl FnOnce() -> u64) {
        let seed = self.signature().draws.then(seed).unwrap_or(0);
        let sent = &mut Arc::make_mut(&mut self.0).sent;
        (sent.protocol, sent.seed) = (protocol, seed);
    }

    pub(crate) fn set_time(&mut self, unix_ms: u64) {
        Arc::make_mut(&mut self.0).sent.unix_ms = unix_ms;
    }

    pub(crate) fn in_attempt(&self, attempt: Attempt) -> Words {
        let mut words = self.clone();
        Arc::make_mut(&mut words.0).sent.stamp.attempt = attempt;
        words
    }

    /// Makes this a pop that may be [returned](crate::returns). `unix_ms` is above 0.
    pub fn stamp_pop(&mut self, unix_ms: u64, attachment: Attachment) {
        let own = Arc::make_mut(&mut self.0);
        (own.sent.unix_ms, own.attachment) = (unix_ms, Some(attachment));
    }

    /// What [`Words::stamp_pop`] has attached.
    pub fn attachment(&self) -> Option<&(dyn Any + Send + Sync)> {
        self.0.attachment.as_deref()
    }

    /// This push as the return of the pop with a stamp.
    pub(crate) fn as_return(&self, stamp: u64) -> Words {
        let mut words = self.in_attempt(Attempt::Return);
        let sent = &mut Arc::make_mut(&mut words.0).sent;
        (sent.stamp.level, sent.unix_ms) = (Level(POP_RETURNS), stamp);
        words
    }

    /// This poll of a stream as a [dry run](crate::polls) at a time of day.
    pub(crate) fn as_dry_run(&self, unix_ms: u64) -> Words {
        let mut words = self.in_attempt(Attempt::DryRun);
        let sent = &mut Arc::make_mut(&mut words.0).sent;
        (sent.stamp.level, sent.unix_ms) = (Level(DRY_RUNS), unix_ms);
        words
    }

    /// The stamp of the pop that it returns, if it is a return.
    pub fn return_stamp(&self) -> Option<u64> {
        (self.sent().stamp.attempt == Attempt::Return).then_some(self.sent().unix_ms)
    }

    /// The same command with other arguments.
    pub(crate) fn with_request(&self, words: Vec<Bytes>) -> Option<Words> {
        let sent = self.sent().with_words(WordList::from_vec(words));
        Words::new(&self.0.executor, sent)
    }

    /// The same command with fewer keys, which stand together. `is_counted`: behind their number.
    pub(crate) fn with_first_keys(&self, count: usize, is_counted: bool) -> Option<Words> {
        let (mut sent, places) = (self.sent().clone(), &self.0.places);
        sent.words.drain(*places.get(count)?..=*places.last()?);
        if is_counted {
            sent.words[places[0] - 1] = count.to_string().into();
        }
        Words::new(&self.0.executor, sent)
    }

    pub(crate) fn properties(&self) -> Properties {
        Properties {
            level: self.sent().stamp.level,
            // The quota never refuses a return.
            grows: self.signature().grows && self.return_stamp().is_none(),
            // Pops must share entries. A step hands a long reply over to a coordinator.
            returns_value: false,
            names_time_of_day: self.signature().dated,
            value_bytes: self.0.value_bytes,
        }
    }

    pub(crate) fn read<K: Keyspace>(&self, db: &mut K) -> Result<Reply, K::Error> {
        reading(db, |db| self.run(db))
    }

    pub(crate) fn write<K: KeyspaceMut>(&self, db: &mut K) -> Result<Reply, K::Error> {
        writing(db, |db| self.run(db))
    }

    /// Its reply if no key exists.
    pub(crate) fn without_keys(&self) -> Reply {
        let Ok(reply) = writing(&mut Memory::default(), |db| self.run(db));
        reply
    }

    fn run(&self, db: &dyn Db) -> Parsed<Reply> {
        db.spend(256 * self.args().len() as u64)?;
        let function = self.0.executor.function(self.sent().stamp);
        function.expect("a level of its command")(&Cx::new(db, self.signature(), self.sent()))
    }
}

impl PartialEq for Words {
    fn eq(&self, other: &Words) -> bool {
        self.sent() == other.sent()
    }
}

impl Eq for Words {}

impl std::fmt::Debug for Words {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.request().fmt(f)
    }
}

impl Serialize for Words {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.sent().serialize(serializer)
    }
}
