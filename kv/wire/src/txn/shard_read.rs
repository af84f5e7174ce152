//! What a transaction asks of a shard's keys, and what it finds.

use super::ClaimedKeys;
use crate::per_shard::PerShard;
use bytes::Bytes;
use kv_redis::channels::Classes;
use kv_redis::{Deadline, Kind, Now};
use serde::{Deserialize, Serialize};

/// Marks the version of an absent key. That of a key that exists is lower.
pub const ABSENT: u64 = 1 << 63;

/// What a transaction asks of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Its keys there, each with whether the value is needed.
    pub keys: ClaimedKeys,
    /// About how many bytes it stores there. `None`: nothing grows. 0: data are only moved there.
    pub stores: Option<u64>,
    /// It needs the time of day.
    pub dated: bool,
}

/// What a transaction asks of each of its shards.
pub type Claims = PerShard<Claim>;

/// A look at each of them.
pub type ShardReads = PerShard<ShardRead>;

/// The keys of a [`Claim`] at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRead {
    /// Under locks: the version that changed keys get.
    pub version: u64,
    /// The group's time of day, or 0 if it keeps none.
    pub unix_ms: u64,
    /// The keys in their order. Empty if a session had no room for them.
    pub found: Vec<KeyState>,
    /// The keyspace notifications that somebody may listen to.
    pub classes: Classes,
}

/// A key at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    /// Its version. If it does not exist: [`ABSENT`] plus the highest that it may have had.
    pub version: u64,
    /// Length of its value.
    pub len: u64,
    /// When it expires.
    pub expires: Option<RemainingTtl>,
    /// Its value, if that was asked for and the answer had room.
    pub value: Option<Bytes>,
    /// Who hears of it.
    pub audience: Audience,
    /// What it holds. The value of a collection is its head.
    pub kind: Kind,
}

/// Who hears of a key, and of the channels with its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience {
    /// The key is watched.
    pub watched: bool,
    /// The subscribers that `PUBLISH` and `SPUBLISH` reach. See [`Audience::reached`].
    pub subscribers: [u64; 2],
}

impl Audience {
    /// The bit of the second count that marks a key with pops. Clients of 0.5.0 decode a look that
    /// has it, and never read that count.
    const POPPED: u64 = 1 << 63;
    /// The bit of the second count that marks a key whose group can store notes for returns.
    const POPPABLE: u64 = 1 << 62;

    /// This audience for a key whose group can store notes for returns. Level 6.
    pub fn for_pops(mut self) -> Audience {
        self.subscribers[1] |= Audience::POPPABLE;
        self
    }

    /// Whether the key's group takes notes for returns. It may be below the cluster's level.
    pub fn takes_pop_events(self) -> bool {
        self.subscribers[1] & Audience::POPPABLE != 0
    }

    /// This audience without what depends only on the level of the key's group.
    pub fn at_any_level(mut self) -> Audience {
        self.subscribers[1] &= !Audience::POPPABLE;
        self
    }

    /// This audience for a key with pops whose elements may still go back. Level 6.
    pub fn with_pops(mut self) -> Audience {
        self.subscribers[1] |= Audience::POPPED;
        self
    }

    /// Whether it is such a key, so that its shard must hear what cancels those returns.
    pub fn has_pops(self) -> bool {
        self.subscribers[1] & Audience::POPPED != 0
    }

    /// The subscribers that a message reaches. `sharded`: it is of `SPUBLISH`.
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

/// A deadline on its way between groups, whose log times are unrelated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemainingTtl {
    /// Milliseconds from the moment at which the key was locked, or looked at.
    pub ms: u64,
    /// The time of day, if a client has named one.
    pub unix_ms: Option<u64>,
}

impl RemainingTtl {
    /// What is left of a deadline at `now`.
    pub fn of(Deadline { log_ms, unix_ms }: Deadline, now: Now) -> RemainingTtl {
        let ms = log_ms.saturating_sub(now.log_ms);
        RemainingTtl { ms, unix_ms }
    }

    /// The reverse of [`RemainingTtl::of`].
    pub fn after(self, now: Now) -> Deadline {
        let (log_ms, unix_ms) = (now.log_ms.saturating_add(self.ms), self.unix_ms);
        Deadline { log_ms, unix_ms }
    }
}
