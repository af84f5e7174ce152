//! What a continuous backup exchanges with a group: edits, which make one cut of another, and the
//! row that says who archives. Level 5.

use super::keys::Place;
use super::record::{Record, Value};
use super::row::row;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// A change of the records of a key.
///
/// Unlike a backup, edits have the keys that have expired: or an older value would return. A string
/// of several pieces has them as pages, and a page has version 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Removes all its records.
    Drop(Bytes),
    /// Removes the page of this number.
    Unset(Bytes, u64),
    /// Adds or replaces a record.
    Put(Record),
}

/// The place of an edit among those of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Within {
    /// The place of [`Edit::Drop`], before all other edits of the key.
    Start,
    /// The place of the page with this number.
    Page(u64),
    /// The place of the key's last record, after its pages.
    End,
}

/// The place of an edit. They are ordered as the rows of their keys, and so by shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spot(pub Bytes, pub Within);

impl Ord for Spot {
    fn cmp(&self, other: &Spot) -> Ordering {
        let rank = |spot: &Spot| Place::of(&spot.0);
        (rank(self), &self.0, self.1).cmp(&(rank(other), &other.0, other.1))
    }
}

impl PartialOrd for Spot {
    fn partial_cmp(&self, other: &Spot) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Edit {
    /// Sets a page, or removes it.
    pub fn page(key: Bytes, number: u64, page: Option<Bytes>) -> Edit {
        match page {
            None => Edit::Unset(key, number),
            Some(page) => Edit::Put(Record {
                key,
                version: 0,
                expiry: None,
                value: Value::Page(number, page),
            }),
        }
    }

    /// Its key.
    pub fn key(&self) -> &Bytes {
        let (Edit::Drop(key) | Edit::Unset(key, _) | Edit::Put(Record { key, .. })) = self;
        key
    }

    /// Its place among the edits of its key.
    pub fn within(&self) -> Within {
        match self {
            Edit::Drop(_) => Within::Start,
            Edit::Unset(_, number) => Within::Page(*number),
            Edit::Put(record) => match record.value {
                Value::Page(number, _) => Within::Page(number),
                _ => Within::End,
            },
        }
    }

    /// Its place.
    pub fn spot(&self) -> Spot {
        Spot(self.key().clone(), self.within())
    }

    /// Bytes of its key and its value.
    pub fn bytes(&self) -> usize {
        match self {
            Edit::Put(record) => record.bytes(),
            other => other.key().len(),
        }
    }
}

/// Consecutive edits of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edits {
    /// In the order of their places. There may be none, and still more to come.
    pub edits: Vec<Edit>,
    /// The place after which the next ones begin. `None`: these are the last.
    pub next: Option<Spot>,
}

/// What of a key is sent even if its rows have not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Again {
    /// All of it.
    Whole,
    /// Its last record, and the pages with these numbers, which rise.
    Pages(Vec<u64>),
}

/// The name of a pinned state: the id of its cut, and the log index of its hold.
pub type StateName = (u128, u64);

/// Asks for edits of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The state that they lead to.
    pub state: StateName,
    /// The earlier one that they begin with. `None`: an empty shard.
    pub since: Option<StateName>,
    /// The shard.
    pub shard: ShardId,
    /// The place that they follow. `None`: the first ones.
    pub after: Option<Spot>,
    /// Keys that count as changed.
    pub again: Vec<(Bytes, Again)>,
}

/// The answer to [`Wanted`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compared {
    /// The next edits.
    Edits(Edits),
    /// The shard was emptied between the two states.
    Flushed,
    /// The two states do not have the same copy of the shard.
    Moved,
}

/// Orders the steps of archivers. A group refuses one that is lower than its last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    /// An archiver takes over with a higher number.
    pub archiver: u128,
    /// Counts its steps.
    pub step: u64,
}

/// What a group knows of the archive of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archiving {
    /// The stamp of the last step that an archiver has taken.
    pub stamp: Stamp,
    /// An archiver has made a cut, and nobody has said that archiving is over.
    pub is_on: bool,
    /// The wall-clock time of the newest cut that can be restored, milliseconds since 1970.
    pub newest_ms: Option<u64>,
}

row!(Archiving, "the row about the archive");
