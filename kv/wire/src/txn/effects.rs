//! A transaction without locks: what scripts have read and changed. Feature level 4.

use super::{Audience, Parts, RemainingTtl};
use bytes::Bytes;
use kv_redis::channels::Classes;
use serde::{Deserialize, Serialize};

/// Changes that take effect if all keys are still as they were seen, and are served by one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effects {
    /// Each key that was read or changed, in their order.
    pub seen: Vec<ReadSetEntry>,
    /// The changes. A new deadline counts from their log entry.
    pub parts: Parts,
    /// They do more than move data or change deadlines.
    pub adds: bool,
}

/// A key as scripts have found it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSetEntry {
    /// The key.
    pub key: Bytes,
    /// See [`Found::version`](super::Found::version).
    pub version: u64,
    /// What was left of its deadline, if it keeps that. A change that names it leaves it exact.
    pub kept: Option<RemainingTtl>,
    /// Who heard of it.
    pub audience: Audience,
    /// The keyspace notifications of its shard.
    pub classes: Classes,
}

impl Effects {
    /// Its keys.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.seen.iter().map(|seen| &seen.key)
    }

    /// The place of a key among those that were seen.
    pub fn place_of(&self, key: &Bytes) -> Option<usize> {
        self.seen.binary_search_by(|seen| seen.key.cmp(key)).ok()
    }

    /// Bytes of its keys, values and notes.
    pub fn bytes(&self) -> usize {
        let changed = self.parts.values().map(|part| part.bytes());
        self.keys().map(Bytes::len).chain(changed).sum()
    }
}
