//! What a transaction asks of a shard, and what it reads there.
//!
//! A coordinator sends a [`Claim`] to lock or to read keys. The shard answers with a [`ShardRead`],
//! which has a [`KeyState`] for each key. The coordinator loads those into its workspace.

use super::ClaimedKeys;
use crate::per_shard::PerShard;
use bytes::Bytes;
use kv_redis::channels::Classes;
use kv_redis::{Deadline, Kind, Now};
use serde::{Deserialize, Serialize};

/// The bit that marks the version of an absent key. Versions of existing keys are lower.
pub const ABSENT: u64 = 1 << 63;

/// The keys that a transaction locks or reads in one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The keys, each with whether its value is needed.
    pub keys: ClaimedKeys,
    /// About how many bytes the transaction adds to the shard, for the group's disk quota. `None`
    /// means that nothing grows, and 0 that data are only moved there, as by `RENAME`.
    pub stores: Option<u64>,
    /// Whether the transaction needs the wall-clock time. A leader proposes such a lock only if it
    /// knows that time from a majority's clocks.
    pub dated: bool,
}

/// What a transaction asks of each of its shards.
pub type Claims = PerShard<Claim>;

/// What a transaction has read in each of its shards.
pub type ShardReads = PerShard<ShardRead>;

/// The states of a [`Claim`]'s keys at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRead {
    /// If the keys were read under locks, the version that changed keys will get.
    pub version: u64,
    /// The group's wall-clock time, or 0 if it keeps none.
    pub unix_ms: u64,
    /// The state of each key, in the claim's order. The list is empty if the reply comes from a
    /// session that had no room for it.
    pub key_states: Vec<KeyState>,
    /// The keyspace notifications that somebody may listen to.
    pub classes: Classes,
}

/// The state of a key at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    /// The key's version. For an absent key it is [`ABSENT`] plus the highest version that the key
    /// may have had.
    pub version: u64,
    /// The length of the value in bytes.
    pub len: u64,
    /// The remaining TTL, or `None` if the key does not expire.
    pub expires: Option<RemainingTtl>,
    /// The value, if it was asked for and the reply had room for it. For a collection this is its
    /// *head*, which holds the root of its tree.
    pub value: Option<Bytes>,
    pub audience: Audience,
    pub kind: Kind,
}

/// Who must be notified about a key, and about the channels that have its name.
///
/// It also has two flags for *pop returns*: the elements of a pop whose reply never reached its
/// client are pushed back, unless a later change of the key has cancelled that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience {
    /// Whether a watch streams the key's changes. This is unrelated to Redis's `WATCH`.
    pub watched: bool,
    /// How many subscribers `PUBLISH` and `SPUBLISH` reach. The second count also holds the flags
    /// for pop returns, so read both with [`Audience::reached`].
    pub subscribers: [u64; 2],
}

impl Audience {
    /// The bit of the second count that marks a key with pending pop returns. It is kept there
    /// because clients of 0.5.0 can still decode such a shard read, and never use that count.
    const POPPED: u64 = 1 << 63;
    /// The bit of the second count that marks a key whose group can store notes for pop returns.
    const POPPABLE: u64 = 1 << 62;

    /// Marks that the key's group can store notes for pop returns. Level 6.
    pub fn for_pops(mut self) -> Audience {
        self.subscribers[1] |= Audience::POPPABLE;
        self
    }

    /// Whether the key's group can store notes for pop returns. A group may lag behind the
    /// cluster's feature level.
    pub fn takes_pop_events(self) -> bool {
        self.subscribers[1] & Audience::POPPABLE != 0
    }

    /// Clears the flag that depends only on the feature level of the key's group, so that the
    /// validation of a read set can compare audiences across a rise of that level.
    pub fn at_any_level(mut self) -> Audience {
        self.subscribers[1] &= !Audience::POPPABLE;
        self
    }

    /// Marks that elements which were popped from the key may still be returned. Level 6.
    pub fn with_pops(mut self) -> Audience {
        self.subscribers[1] |= Audience::POPPED;
        self
    }

    /// Whether popped elements may still be returned to the key. If so, its shard must be told of
    /// changes that cancel those returns.
    pub fn has_pops(self) -> bool {
        self.subscribers[1] & Audience::POPPED != 0
    }

    /// How many subscribers a message reaches: one of `SPUBLISH` if `sharded`, else of `PUBLISH`.
    pub fn reached(self, sharded: bool) -> u64 {
        self.subscribers[usize::from(sharded)] & !(Audience::POPPED | Audience::POPPABLE)
    }
}

impl KeyState {
    /// Whether the key exists.
    pub fn exists(&self) -> bool {
        self.version < ABSENT
    }
}

/// A key's deadline as a duration. Deadlines are sent between groups in this form, because each
/// group counts them by its own *log time*, the clock that its leaders stamp into entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemainingTtl {
    /// Milliseconds from the moment at which the key was locked or read.
    pub ms: u64,
    /// The deadline as a Unix time, if a client has set it as one.
    pub unix_ms: Option<u64>,
}

impl RemainingTtl {
    /// What is left of a deadline at `now`.
    pub fn of(Deadline { log_ms, unix_ms }: Deadline, now: Now) -> RemainingTtl {
        let ms = log_ms.saturating_sub(now.log_ms);
        RemainingTtl { ms, unix_ms }
    }

    /// The deadline that this TTL gives when it counts from `now`. This reverses
    /// [`RemainingTtl::of`].
    pub fn after(self, now: Now) -> Deadline {
        let (log_ms, unix_ms) = (now.log_ms.saturating_add(self.ms), self.unix_ms);
        Deadline { log_ms, unix_ms }
    }
}
