//! The read set and the write set of optimistically executed scripts. From feature level 4 on.
//!
//! A group's leader executes scripts on a workspace without taking locks, and returns their
//! [`Effects`]. These are then sent in a [step](crate::step), and the state machine applies them
//! only if every key in the read set is unchanged and not locked.

use super::{ABSENT, Audience, Parts, RemainingTtl};
use bytes::Bytes;
use kv_redis::channels::Classes;
use kv_redis::level::ANY_ABSENCES;
use serde::{Deserialize, Serialize};

/// Stands for the version of an absent key that only has to be absent at the commit. Whether it has
/// existed in between matters to `WATCH` alone, and finding that out takes two further lookups. No
/// key has had so high a version, so a group that does not know this one finds the key changed.
pub const ANY_ABSENCE: u64 = ABSENT | (ABSENT >> 1);

/// Whether effects may have [`ANY_ABSENCE`] at this feature level.
pub fn allows_any_absence(level: u32) -> bool {
    level >= ANY_ABSENCES
}

/// Changes that take effect if all keys are still as they were read, and one group serves them all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effects {
    /// Each key that was read or changed, sorted by key.
    pub read_set: Vec<ReadSetEntry>,
    /// The write set. A new TTL counts from the log entry that commits it.
    pub parts: Parts,
    /// Whether the changes add data. If they only move data or change TTLs, they may exceed the
    /// group's disk quota a little.
    pub adds: bool,
}

/// The state in which scripts have read a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSetEntry {
    pub key: Bytes,
    /// The key's version when it was read. An absent key has one too, with the bit
    /// [`ABSENT`], which may be [`ANY_ABSENCE`].
    pub version: u64,
    /// The key's remaining TTL when it was read, unless the scripts have set a new one. A change
    /// with this same TTL leaves the stored deadline exactly as it is.
    pub kept_ttl: Option<RemainingTtl>,
    /// The key's watchers and subscribers when it was read.
    pub audience: Audience,
    /// The keyspace notifications that were enabled in the key's shard.
    pub classes: Classes,
}

impl Effects {
    /// The keys of the read set.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.read_set.iter().map(|entry| &entry.key)
    }

    /// The index of `key` in the read set, or `None` if it is not there.
    pub fn index_of(&self, key: &Bytes) -> Option<usize> {
        self.read_set
            .binary_search_by(|entry| entry.key.cmp(key))
            .ok()
    }

    /// The bytes of all keys, values and [notes](super::Part::notes).
    pub fn bytes(&self) -> usize {
        let changed = self.parts.values().map(|part| part.bytes());
        self.keys().map(Bytes::len).chain(changed).sum()
    }
}
