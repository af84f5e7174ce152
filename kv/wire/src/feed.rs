//! The messages of feeds, which carry key changes to watchers and pub/sub messages to subscribers.
//! From feature level 3 on. A *watch* is a stream of key changes, unrelated to Redis's `WATCH`.
//!
//! A feed is a queue of numbered rows in one shard, for one [`Topic`]. Commands append entries to
//! it when they are applied; these are not Raft's entries. A reader subscribes with [`Call::Join`],
//! and then long-polls each group from its [`Position`], which is a *pull*. A *filter* is a channel
//! or a pattern that clients subscribe to. [`FeedRequest`] also reads and sets the per-shard
//! settings, such as keyspace notifications and eviction limits. `kv/docs/internals.md` has the
//! design.
//!
//! Logs and rows contain these types, so variants are only appended.

use crate::op::{MAX_VALUE, check_key};
use crate::slot;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::{Classes, Filter, KEYEVENT, Kind, Message, subject};
use kv_redis::eviction::Limit;
use kv_redis::{database, level};
use serde::{Deserialize, Serialize};
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

/// How long a server holds a pull open while it has no entries for it.
pub const HOLD: Duration = Duration::from_secs(5);

/// What a subscription collects. In each shard, all readers of a topic share one subscription.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    /// The changes of a key.
    Key(Bytes),
    /// The changes of all keys with this prefix.
    Prefix(Bytes),
    /// The pub/sub messages for the subscribers of one server, which has this random id.
    Messages(u64),
    /// The names of all keys that change, in any database. Servers use it to invalidate client-side
    /// caches. Level 4.
    Names,
}

impl Topic {
    /// The topic's key or prefix. It is empty for other topics.
    pub fn name(&self) -> &[u8] {
        match self {
            Topic::Key(name) | Topic::Prefix(name) => name,
            Topic::Messages(_) | Topic::Names => &[],
        }
    }

    /// The shards in which the topic can have entries, in a cluster of `total` shards.
    pub fn shards(&self, total: u32) -> Range<ShardId> {
        let shard = slot::shard(self.name(), total);
        match self {
            Topic::Key(_) => shard..shard + 1,
            // A prefix with a whole hash tag puts all its keys into one shard.
            Topic::Prefix(name) if slot::hashed(name).len() < name.len() => shard..shard + 1,
            _ => 0..total,
        }
    }

    /// How long the topic's entries are kept, and how long its subscription outlives the last
    /// renewal.
    pub fn ttl(&self) -> Duration {
        match self {
            Topic::Messages(_) | Topic::Names => Duration::from_secs(30),
            _ => Duration::from_secs(3600),
        }
    }

    /// The interval at which a reader renews its subscription.
    pub fn renewal(&self) -> Duration {
        match self {
            Topic::Messages(_) | Topic::Names => HOLD,
            _ => Duration::from_secs(120),
        }
    }
}

/// The shards in which messages for a filter can arise, in a cluster of `total` shards. `None`
/// means all of them.
pub fn sources(Filter { kind, name }: &Filter, total: u32) -> Option<[ShardId; 2]> {
    // A keyspace notification arises in the shard of the key that its channel names.
    let key = subject(name);
    let is_anywhere = *kind == Kind::Pattern || name.starts_with(KEYEVENT);
    (!is_anywhere).then(|| [slot::shard(name, total), slot::shard(key, total)])
}

/// A place in the entries of a subscription in one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The version of the shard when the subscription began. No other subscription there has this
    /// version, so a reader notices if the one that it read has lapsed.
    pub since: u64,
    /// The number of the next row to read.
    pub ordinal: u64,
}

/// A place in the entries of a topic in all shards of a group, which a reader sends instead of a
/// [`Position`] for each shard. Only the server that made it understands it, and only for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The random id of that server's list of recent entries.
    pub list: u64,
    /// The number of the list's entries before this place.
    pub entries: u64,
}

/// One item in a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// A change of keys.
    Changed(Event),
    /// A message, and the key or channel that its reader must have the right to read.
    Published(Message, Bytes),
    /// From this entry on, the [`Call::Listen`] with this number is in force.
    Listening(u64),
    /// For [`Topic::Names`]: a key with this name has changed. `None` means that any key may have.
    Touched(Option<Bytes>),
}

/// A change that a watch yields.
///
/// The versions of a key's events never fall. Writes that share a log entry have the same one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Event {
    /// A key has a new value, or a new time to live.
    Put {
        /// The key.
        key: Bytes,
        /// The whole value, or `None` if it is longer than 16 KiB and must be read separately.
        value: Option<Bytes>,
        /// The key's new version.
        version: u64,
        /// The transaction over several shards that has written the key, if any.
        transaction: Option<TransactionId>,
    },
    /// A key was deleted.
    Delete {
        /// The key.
        key: Bytes,
        /// The version of the deletion.
        version: u64,
        /// The transaction over several shards that has deleted the key, if any.
        transaction: Option<TransactionId>,
    },
    /// A key has expired.
    Expire {
        /// The key.
        key: Bytes,
        /// The version that the key had.
        version: u64,
    },
    /// `FLUSHALL` has deleted all keys of some hash slots.
    Flush {
        /// The hash slots. [`slot::slot`] computes the slot of a key.
        slots: RangeInclusive<u32>,
        /// The version of the deletion.
        version: u64,
    },
}

/// Identifies a transaction over several shards. All its events have the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionId {
    /// The transaction's lowest shard.
    pub shard: ShardId,
    /// The transaction's version in that shard.
    pub version: u64,
}

/// The value of `notify-keyspace-events` in one shard. Of two settings the greater one wins, so
/// updates may arrive in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Setting {
    /// Orders the updates. Its author chooses one above all stamps that it has read.
    pub stamp: u64,
    /// The notifications that are sent.
    pub classes: Classes,
}

/// Whether the wall clock of one shard stands still, as it does while the cluster follows a Redis.
/// No key then expires by that clock, nothing is evicted, and the shard is
/// [read-only](crate::read_only). Of two pauses the greater one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pause {
    /// Orders the pauses. Its author chooses one above all stamps that it has read. 0 means that
    /// the shard was never paused.
    pub stamp: u64,
    /// The pause has ended. This outranks its beginning, so no late request can begin it again.
    pub is_over: bool,
}

impl Pause {
    /// Whether the pause has begun, and not ended.
    pub fn lasts(self) -> bool {
        self.stamp > 0 && !self.is_over
    }
}

/// A request for several shards. A group answers for the shards that it serves. The request is
/// idempotent, and may arrive at any later time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRequest {
    /// What is asked of each shard.
    pub call: Call,
    /// The shards, each with the caller's position if it has one.
    pub shards: Vec<(ShardId, Option<Position>)>,
}

/// What a [`FeedRequest`] asks of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Renews a subscription. Without a position, begins one if there is none.
    Join(Topic),
    /// Returns the entries from the position on. Waits up to [`HOLD`] for the first.
    Pull(Topic),
    /// Sets how many subscribers a server has for each filter, unless a later call has done so.
    Listen {
        /// The server's id in its [`Topic::Messages`].
        server: u64,
        /// The sequence number of the call, which rises with each change.
        number: u64,
        /// Each filter whose latest change some of these shards may have missed, with its number of
        /// subscribers.
        counts: Vec<(Filter, u64)>,
    },
    /// Counts the subscribers of the filters of one kind whose names belong to the shard: of the
    /// listed names, or of all for `None`.
    Count(Kind, Option<Vec<Bytes>>),
    /// Returns the shard's [`Setting`].
    Setting,
    /// Replaces the shard's [`Setting`], if this one is greater.
    Set(Setting),
    /// Returns the position after the last entry.
    End(Topic),
    /// Returns the size limit of a database, and its size.
    Limit(u8),
    /// Replaces the size limit of a database, if this setting is newer. Level 4.
    SetLimit(u8, Limit),
    /// Counts the hashes whose fields have deadlines. Level 4.
    Timed,
    /// Returns the shard's [`Pause`]. Level 4.
    Pause,
    /// Replaces the shard's [`Pause`], if this one is greater. Level 4.
    SetPause(Pause),
    /// Like `Pull`. A [`Mark`] stands for the positions of all shards of the last call, so a
    /// request with a mark needs to name only one shard. This is unrelated to following a Redis.
    Follow(Topic, Option<Mark>),
}

impl Call {
    /// The topic whose entries the call waits for, or `None` if it is no long poll.
    pub fn pulls(&self) -> Option<&Topic> {
        match self {
            Call::Pull(topic) | Call::Follow(topic, _) => Some(topic),
            _ => None,
        }
    }
}

impl FeedRequest {
    /// A request for `shards` without positions.
    pub fn new(call: Call, shards: impl IntoIterator<Item = ShardId>) -> FeedRequest {
        let shards = shards.into_iter().map(|shard| (shard, None)).collect();
        FeedRequest { call, shards }
    }

    /// Whether the request changes state, and so needs a log entry.
    pub fn changes(&self) -> bool {
        matches!(
            self.call,
            Call::Join(_)
                | Call::Listen { .. }
                | Call::Set(_)
                | Call::SetLimit(..)
                | Call::SetPause(_)
        )
    }

    /// The lowest feature level that has this request.
    pub fn level(&self) -> u32 {
        match self.call {
            Call::Join(Topic::Names)
            | Call::End(_)
            | Call::Follow(..)
            | Call::Pause
            | Call::SetPause(_) => level::EXTENDED_FEEDS,
            Call::Limit(_) | Call::SetLimit(..) => level::EVICTION,
            Call::Timed => level::FIELD_DEADLINES,
            _ => level::FEEDS,
        }
    }

    /// Checks the limits of the request that do not depend on the stored data.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=slot::SLOTS as usize).contains(&self.shards.len()) {
            return Err(format!("expected 1 to {} shards", slot::SLOTS));
        }
        match &self.call {
            Call::Join(topic) | Call::Pull(topic) | Call::Follow(topic, _) | Call::End(topic) => {
                check_key(topic.name())
            }
            Call::SetLimit(database::COUNT.., _) => Err("no such database".to_owned()),
            Call::Listen { counts, .. } => counts
                .iter()
                .try_for_each(|(filter, _)| check_key(&filter.name)),
            Call::Count(..)
            | Call::Setting
            | Call::Set(_)
            | Call::Limit(_)
            | Call::SetLimit(..)
            | Call::Timed
            | Call::Pause
            | Call::SetPause(_) => Ok(()),
        }
    }
}

/// Most bytes of the names in the answer to [`Call::Count`].
pub const MAX_NAMES: usize = MAX_VALUE;

/// The answer of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedReply {
    /// To Join: the position from which the caller continues to read.
    At(Position),
    /// To Pull: each [`Entry`], encoded, with the ordinal that follows it.
    Entries(Vec<(Bytes, u64)>),
    /// The subscription has lapsed, or the entries at the position have been trimmed.
    Compacted,
    /// To Listen, Set, SetLimit and SetPause.
    Done,
    /// To Count: names, each with its number of subscribers on one server.
    Counts(Vec<(Bytes, u64)>),
    /// To Setting.
    Setting(Setting),
    /// To End.
    End(ShardId, Position),
    /// To Limit: the limit, and the bytes that the database has in the shard if it evicts.
    Limit(Limit, u64),
    /// To Timed: each database that has such hashes, with their count.
    Timed(Vec<(u8, u64)>),
    /// To Pause.
    Pause(Pause),
    /// To Follow, for all its shards at once: a mark if no further entries remain, and the entries
    /// of each shard that has any. If a shard is in another group or compacted, the request is
    /// answered like a Pull instead.
    Followed(Option<Mark>, Vec<(ShardId, Vec<(Bytes, u64)>)>),
}
