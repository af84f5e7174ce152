//! What a client may see of a few keys: a model, and a search for an order that fits a history.
//!
//! A history is right if its operations can be put into one order in which
//!
//! - each takes effect at one moment between its call and its reply, with all its steps,
//! - those of a connection follow each other,
//! - a key vanishes within the bounds of its [`Life`], and stays away,
//! - the time that scripts show on a key never goes back,
//! - each change is the next [`Event`] of whoever follows its key.
//!
//! An operation whose outcome is unknown may be left out. If it is not, it has its own effect,
//! once. The token of such a pop may go back later, once. Times are microseconds of simulated time.

mod model;
mod search;
#[cfg(test)]
mod tests;

pub use search::check;

use crate::history::End;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The place of a key in its history.
pub type Key = usize;
/// A piece of a value. Each is written once.
pub type Token = u32;

/// What a key holds. Each kind is a sequence of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of Redis")]
pub enum Kind {
    String,
    List,
    Stream,
    Hash,
    Set,
    SortedSet,
    /// No key, but a name under which messages are published.
    Channel,
}

impl Kind {
    /// Whether its tokens are in the order of their values, not of their writes.
    pub fn is_sorted(self) -> bool {
        matches!(self, Kind::Hash | Kind::Set | Kind::SortedSet)
    }
}

/// When a key vanishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Life {
    /// Not before this time.
    pub earliest: u64,
    /// No operation that is called after this time finds it.
    pub latest: u64,
    /// The time of day that its writer has named. Such a key may be gone within its own write.
    pub date: Option<u64>,
}

/// A command, or one of a transaction or script. Its text says what it is [`Seen`] to return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The tokens.
    Read(Key),
    /// Their number.
    Len(Key),
    /// 0 or 1.
    Exists(Key),
    /// The milliseconds left, or -1 without a deadline, or -2 without a key.
    Ttl(Key),
    /// Adds a token, and returns their number.
    Add(Key, Token),
    /// Replaces a string, and returns its former tokens.
    Put(Key, Token, Put),
    /// Deletes a key, and returns its tokens.
    Take(Key),
    /// Deletes a key: 0 or 1.
    Delete(Key),
    /// Gives a key a deadline: 0 or 1.
    Expire(Key, Life),
    /// Takes its deadline away: 0 or 1.
    Persist(Key),
    /// Takes the first token of the first of these keys that has one.
    Pop(Vec<Key>),
    /// The same for a pop whose client has not got the token. The number names it.
    Lend(Vec<Key>, usize),
    /// Puts back the token that the [`Step::Lend`] with this number has taken from a key.
    Return(Key, usize),
    /// Keeps so many of the last tokens, at least one. A stream returns the number of the others.
    Trim(Key, usize),
    /// Pops from the first key, and adds to the second.
    Move(Key, Key),
    /// Replaces the second key by the first: 0 or 1.
    Rename(Key, Key),
    /// The same, but the first one stays.
    Copy(Key, Key),
    /// Sends a message.
    Publish(Key, Token),
    /// The time of day. It must not be below one that a script on any of these keys has shown.
    Time(Vec<Key>),
    /// A `WATCH`, by its number below 64.
    Watch(Key, u8),
    /// The key has not changed since that `WATCH`.
    Guard(Key, u8),
}

impl Step {
    /// The keys that it names.
    pub fn keys(&self) -> Vec<Key> {
        use Step::*;
        match *self {
            Read(key) | Len(key) | Exists(key) | Ttl(key) | Take(key) | Delete(key) => vec![key],
            Add(key, _) | Put(key, ..) | Expire(key, _) | Persist(key) => vec![key],
            Trim(key, _) | Publish(key, _) | Watch(key, _) | Guard(key, _) => vec![key],
            Return(key, _) => vec![key],
            Move(from, to) | Rename(from, to) | Copy(from, to) => vec![from, to],
            Pop(ref keys) | Lend(ref keys, _) | Time(ref keys) => keys.clone(),
        }
    }

    /// Whether it stores a token, unless a condition says no.
    pub fn adds(&self) -> bool {
        matches!(self, Step::Add(..) | Step::Put(..))
    }

    /// Whether it may change a key, or send a message.
    pub fn writes(&self) -> bool {
        use Step::*;
        !matches!(
            self,
            Read(_) | Len(_) | Exists(_) | Ttl(_) | Time(_) | Watch(..) | Guard(..)
        )
    }
}

/// The options of a [`Step::Put`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put {
    /// The key gets this deadline, or none.
    Always(Option<Life>),
    /// The same if it does not exist.
    IfAbsent(Option<Life>),
    /// It keeps its deadline.
    KeepLife,
}

/// What a client has seen of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// Nothing that tells what the step has found.
    Anything,
    /// A number.
    Number(i64),
    /// The tokens of a key; none if it does not exist.
    Tokens(Vec<Token>),
    /// No key, or one whose time may be over. A backup leaves that out even while it is locked.
    GoneOrDue,
    /// Some time to live.
    Limited,
    /// A token that was popped, and its key.
    Popped(Option<(Key, Token)>),
}

/// Steps that take effect at one moment.
#[derive(Clone, Debug, Default)]
pub struct Op {
    /// Who has sent it, and how, for people.
    pub sender: String,
    /// When it was called.
    pub called: u64,
    /// What its client was told.
    pub end: End,
    /// The steps, with what was seen of each.
    pub steps: Vec<(Step, Seen)>,
    /// The operations that it follows on its connection. One whose outcome is unknown takes effect
    /// before it, or never.
    pub follows: Vec<usize>,
}

impl Op {
    /// Makes a pop in doubt one whose token may go back, and returns those further writes.
    pub fn lend(&mut self, number: usize) -> Vec<Op> {
        let ([(step @ Step::Pop(_), _)], End::Unknown) = (&mut self.steps[..], self.end) else {
            return Vec::new();
        };
        let keys = BTreeSet::from_iter(step.keys());
        *step = Step::Lend(step.keys(), number);
        let return_to = |key| Op {
            sender: format!("the return for {}", self.sender),
            steps: vec![(Step::Return(key, number), Seen::Anything)],
            follows: Vec::new(),
            ..*self
        };
        keys.into_iter().map(return_to).collect()
    }

    /// The time of its reply, or else one that never comes.
    pub fn returned(&self) -> u64 {
        match self.end {
            End::Done(at) => at,
            End::Unknown | End::Refused => u64::MAX,
        }
    }
}

/// What a watcher or a subscriber is told of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// It was written: its tokens, if they come along. Or a message was published.
    Put(Option<Vec<Token>>),
    /// It was deleted.
    Delete,
    /// It has expired.
    Expire,
    /// Its shard was emptied, whether it existed or not.
    Flush,
}

/// The events of one key, from before its first write.
#[derive(Clone, Debug, Default)]
pub struct Feed {
    /// In their order.
    pub events: Vec<Event>,
    /// It has the events of all operations that were answered by this time, and perhaps more.
    pub whole_until: u64,
}

/// All that has happened to some keys, which did not exist before.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The kind of each key.
    pub kinds: Vec<Kind>,
    /// The operations.
    pub ops: Vec<Op>,
    /// The feed of each key, if somebody follows it.
    pub feeds: Vec<Option<Feed>>,
    /// The clocks are right, so keys with one date vanish together.
    pub dates_agree: bool,
}

/// Why a history is wrong. The text shows the operations that no order explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The replies alone have no order.
    Replies(String),
    /// They have, but not together with the events.
    Events(String),
    /// The search has not ended.
    Undecided(String),
}
