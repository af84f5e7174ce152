//! What commands work on: keys with their values, deadlines and versions. The store implements it
//! over its rows, tests over a map.

use crate::channels::{Classes, Message};
use crate::level::PAGED_STRINGS;
use crate::popped::PopEvent;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

pub use crate::kind::Kind;

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// Log time, milliseconds.
    pub log_ms: u64,
    /// The time of day that was asked for, if one was: milliseconds since 1970. The key expires at
    /// whichever of the two comes first.
    pub unix_ms: Option<u64>,
}

impl Deadline {
    /// A deadline in log time alone.
    pub fn at(log_ms: u64) -> Deadline {
        Deadline {
            log_ms,
            unix_ms: None,
        }
    }

    /// Milliseconds until it has come; 0 from then on.
    pub fn remaining(self, now: Now) -> u64 {
        let by_log = self.log_ms.saturating_sub(now.log_ms);
        let by_day = self.unix_ms.map(|at| at.saturating_sub(now.unix_ms));
        by_day.map_or(by_log, |by_day| by_day.min(by_log))
    }
}

/// The two clocks of a keyspace. Neither goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Log time, milliseconds.
    pub log_ms: u64,
    /// Time of day, milliseconds since 1970.
    pub unix_ms: u64,
}

impl Now {
    /// The time of day while it stands still, which no deadline is before. 0 means that there is
    /// none.
    pub const PAUSED_MS: u64 = 1;

    /// Whether the time of day stands still.
    pub fn is_paused(self) -> bool {
        self.unix_ms == Now::PAUSED_MS
    }
}

/// A change of a [collection](crate::collection). Logs contain it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    /// Its kind.
    pub kind: Kind,
    /// It replaces whatever the key held, with all its pages.
    pub fresh: bool,
    /// It makes the collection larger.
    pub grows: bool,
    /// The new head.
    pub head: Bytes,
    /// The pages that change. `None`: it is deleted.
    pub pages: BTreeMap<u64, Option<Bytes>>,
}

/// What is known of a key without reading its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// What it holds.
    pub kind: Kind,
    /// Length of the value, bytes. The value of a collection is its head.
    pub len: usize,
    /// When the key expires.
    pub deadline: Option<Deadline>,
    /// Number of its last change. It rises with every change, also when the key was deleted in
    /// between.
    pub version: u64,
}

/// Keys, to be read. A key whose deadline has passed does not exist.
pub trait Keyspace {
    /// A failed disk.
    type Error;

    /// The time at which deadlines are judged.
    fn now(&self) -> Now;

    /// The feature level whose behaviour commands have. What a command does at a level that was
    /// released never changes: members of different builds carry it out.
    ///
    /// Above 3 it is the group's level only in `apply`: reads and scripts have that of their build.
    /// So it may choose the words of an error, the digits of a number, and what is stored where the
    /// reply is the same. Any other change is a `Revision` of a row.
    fn level(&self) -> u32;

    /// Longest string, bytes.
    fn longest(&self) -> usize {
        match self.level() {
            ..PAGED_STRINGS => crate::MAX_VALUE,
            _ => crate::MAX_STRING,
        }
    }

    /// A key, if it exists.
    fn stat(&mut self, key: &Bytes) -> Result<Option<Stat>, Self::Error>;

    /// Of a key that does not exist: a number from which the store can tell later whether the key
    /// has existed since. `None`: it cannot.
    fn absence(&mut self, key: &Bytes) -> Result<Option<u64>, Self::Error> {
        let _ = key;
        Ok(None)
    }

    /// A part of the value of a key that exists. The range lies within it.
    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, Self::Error>;

    /// A page of a collection, if it has one with this number.
    fn page(&mut self, key: &Bytes, number: u64) -> Result<Option<Bytes>, Self::Error>;

    /// Counts work against the command's budget. A unit is about the copying of a byte.
    fn spend(&mut self, work: u64) -> Result<(), Self::Error>;

    /// Announces that the command is about to take so many bytes of memory until it ends.
    fn allocate(&mut self, _bytes: usize) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Announces that the command will read keys which it does not name.
    fn roam(&mut self) -> Result<(), Self::Error>;

    /// The whole value of a key, if it exists.
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, Self::Error> {
        match self.stat(key)? {
            Some(stat) => self.read(key, 0..stat.len).map(Some),
            None => Ok(None),
        }
    }
}

/// Keys, to be changed.
pub trait KeyspaceMut: Keyspace {
    /// Sets a key, its value and its deadline.
    fn set(
        &mut self,
        key: &Bytes,
        value: Bytes,
        deadline: Option<Deadline>,
    ) -> Result<(), Self::Error>;

    /// Overwrites a part of a value, which grows with zeros up to there when it is shorter. An
    /// absent key counts as empty and has no deadline; one that exists keeps its own.
    fn write(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<(), Self::Error>;

    /// Creates or changes a collection. The key keeps its deadline.
    fn patch(&mut self, key: &Bytes, patch: Patch) -> Result<(), Self::Error>;

    /// The same for a change that leaves the entries of a stream alone. `WATCH` may ignore it.
    fn patch_groups(&mut self, key: &Bytes, patch: Patch) -> Result<(), Self::Error> {
        self.patch(key, patch)
    }

    /// Gives a collection, or a string above [`MAX_VALUE`](crate::MAX_VALUE), another key if that
    /// needs no copy of its pages. Returns whether it has.
    fn relink(&mut self, _from: &Bytes, _to: &Bytes) -> Result<bool, Self::Error> {
        Ok(false)
    }

    /// Fails the whole write, if this keyspace lacks a way that another one may have had.
    fn give_up(&mut self, _reason: &str) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Changes the deadline of a key that exists.
    fn set_deadline(&mut self, key: &Bytes, deadline: Option<Deadline>) -> Result<(), Self::Error>;

    /// Says that a key's deadline is a new one, even if as much is left of it as of the old one.
    fn renew(&mut self, _key: &Bytes) {}

    /// Whether it is a coordinator's copy, whose keys were looked at at different moments.
    fn is_copy(&self) -> bool {
        false
    }

    /// Whether a removal may [leave its pages](crate::collection::free_cut) to later steps.
    fn may_cut(&self) -> bool {
        false
    }

    /// Most bytes of a collection that one command may copy.
    fn capacity(&self) -> usize {
        crate::MAX_VALUE
    }

    /// Deletes a key; whether it existed.
    fn delete(&mut self, key: &Bytes) -> Result<bool, Self::Error>;

    /// Names what a command has done to a key, for keyspace notifications.
    fn notify(&mut self, _class: Classes, _event: &'static str, _key: &Bytes) {}

    /// Whether it is a copy that has used a key with pops whose elements may still go back. Only
    /// a copy takes [`PopEvent`]s: a shard finds them out from the writes that it executes.
    fn has_popped_keys(&self) -> bool {
        false
    }

    /// Whether this is such a key.
    fn is_popped(&self, _key: &Bytes) -> bool {
        false
    }

    /// Tells the shard of a key of an event, if the write takes effect.
    fn note_for_returns(&mut self, _key: &Bytes, _event: PopEvent) {}

    /// Sends a message if the write takes effect. Returns the number of its subscribers.
    fn publish(&mut self, _message: &Message) -> u64 {
        0
    }
}
