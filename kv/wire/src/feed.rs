//! The messages of feeds, which carry changes to watchers and messages to subscribers.
//! `kv/docs/internals.md` has the design. From feature level 3 on.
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

/// How long a server holds a pull for which it has nothing.
pub const HOLD: Duration = Duration::from_secs(5);

/// What a subscription collects. All readers of a topic share one in each shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    /// The changes of a key.
    Key(Bytes),
    /// The changes of all keys that begin like this.
    Prefix(Bytes),
    /// The messages for the subscribers of one server, which has drawn this number.
    Messages(u64),
    /// The names of all keys that change, in any database, for servers whose clients cache. Level
    /// 4.
    Names,
}

impl Topic {
    /// Its key or its prefix.
    pub fn name(&self) -> &[u8] {
        match self {
            Topic::Key(name) | Topic::Prefix(name) => name,
            Topic::Messages(_) | Topic::Names => &[],
        }
    }

    /// The shards in which it can have entries, of a cluster that has `total`.
    pub fn shards(&self, total: u32) -> Range<ShardId> {
        let shard = slot::shard(self.name(), total);
        match self {
            Topic::Key(_) => shard..shard + 1,
            Topic::Prefix(name) if slot::hashed(name).len() < name.len() => shard..shard + 1,
            _ => 0..total,
        }
    }

    /// How long its entries are kept, and the subscription after its last renewal.
    pub fn lifetime(&self) -> Duration {
        match self {
            Topic::Messages(_) | Topic::Names => Duration::from_secs(30),
            _ => Duration::from_secs(3600),
        }
    }

    /// The time after which a reader renews it.
    pub fn renewal(&self) -> Duration {
        match self {
            Topic::Messages(_) | Topic::Names => HOLD,
            _ => Duration::from_secs(120),
        }
    }
}

/// The shards in which messages for a filter can arise. `None`: in all.
pub fn sources(Filter { kind, name }: &Filter, total: u32) -> Option<[ShardId; 2]> {
    let key = subject(name);
    let is_anywhere = *kind == Kind::Pattern || name.starts_with(KEYEVENT);
    (!is_anywhere).then(|| [slot::shard(name, total), slot::shard(key, total)])
}

/// A place in the entries of a subscription in one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The version of the shard at which the subscription began. No other one there has it.
    pub since: u64,
    /// The number of its next row.
    pub ordinal: u64,
}

/// A place in the entries of a topic in all shards of a group. Only the server that has made it
/// understands it, and only for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The random name of that server's list of entries.
    pub list: u64,
    /// The number of those before it.
    pub entries: u64,
}

/// What a subscription holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// A change of keys.
    Changed(Event),
    /// A message, and the key or channel that its reader must have the right to read.
    Published(Message, Bytes),
    /// From here on, the [`Call::Listen`] of this number holds.
    Listening(u64),
    /// For [`Topic::Names`]: a key with this name has changed. `None`: any may have.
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
        /// Its whole value. `None`: that is longer than 16 KiB, and must be read.
        value: Option<Bytes>,
        /// Its new version.
        version: u64,
        /// The transaction over several shards that has written it.
        transaction: Option<TransactionId>,
    },
    /// A key was deleted.
    Delete {
        /// The key.
        key: Bytes,
        /// The version of the deletion.
        version: u64,
        /// The transaction over several shards that has deleted it.
        transaction: Option<TransactionId>,
    },
    /// A key has expired.
    Expire {
        /// The key.
        key: Bytes,
        /// The version that it had.
        version: u64,
    },
    /// `FLUSHALL` has deleted all keys of some hash slots.
    Flush {
        /// The slots. [`slot::slot`] gives that of a key.
        slots: RangeInclusive<u32>,
        /// The version of the deletion.
        version: u64,
    },
}

/// The same in all events of one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionId {
    /// Its lowest shard.
    pub shard: ShardId,
    /// Its version there.
    pub version: u64,
}

/// `notify-keyspace-events` in one shard. Of two, the higher one holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Setting {
    /// Above all that its author has found.
    pub stamp: u64,
    /// The notifications that are sent.
    pub classes: Classes,
}

/// Whether the time of day of one shard stands still, as it does while the cluster follows a Redis.
/// Nothing then expires by it, nothing is evicted, and the shard is [read-only](crate::read_only).
/// Of two, the higher one holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pause {
    /// Above all that its author has found. 0: there never was one.
    pub stamp: u64,
    /// It has ended, so no late request can begin it again.
    pub is_over: bool,
}

impl Pause {
    /// Whether it has begun, and not ended.
    pub fn lasts(self) -> bool {
        self.stamp > 0 && !self.is_over
    }
}

/// A request for several shards. A group answers for those that it serves. It may be repeated, and
/// come at any later time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRequest {
    /// What is asked of each.
    pub call: Call,
    /// The shards, each with the caller's position if it has one.
    pub shards: Vec<(ShardId, Option<Position>)>,
}

/// What an [`FeedRequest`] asks of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Renews a subscription. Without a position, begins one if there is none.
    Join(Topic),
    /// Returns the entries from the position on. Waits up to [`HOLD`] for the first.
    Pull(Topic),
    /// Sets the numbers of a server's subscribers, unless a later call has.
    Listen {
        /// The number in its [`Topic::Messages`].
        server: u64,
        /// Rises with each change.
        number: u64,
        /// All filters whose change some of these shards may lack, with their subscribers.
        counts: Vec<(Filter, u64)>,
    },
    /// Counts the subscribers of the filters of a kind whose names belong to the shard: of these,
    /// or of all.
    Count(Kind, Option<Vec<Bytes>>),
    /// Returns the setting.
    Setting,
    /// Raises the setting.
    Set(Setting),
    /// Returns the position behind the last entry.
    End(Topic),
    /// Returns the limit of a database, and its size.
    Limit(u8),
    /// Raises the limit of a database. Level 4.
    SetLimit(u8, Limit),
    /// Counts the hashes whose fields have deadlines. Level 4.
    Timed,
    /// Returns the pause. Level 4.
    Pause,
    /// Raises it. Level 4.
    SetPause(Pause),
    /// Like Pull. A mark stands for the positions of all shards of the last call, so one shard is
    /// enough to name.
    Follow(Topic, Option<Mark>),
}

impl Call {
    /// The topic whose entries it waits for.
    pub fn pulls(&self) -> Option<&Topic> {
        match self {
            Call::Pull(topic) | Call::Follow(topic, _) => Some(topic),
            _ => None,
        }
    }
}

impl FeedRequest {
    /// One without positions.
    pub fn new(call: Call, shards: impl IntoIterator<Item = ShardId>) -> FeedRequest {
        let shards = shards.into_iter().map(|shard| (shard, None)).collect();
        FeedRequest { call, shards }
    }

    /// Whether it goes into the log.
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

    /// The lowest feature level whose log may have it.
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

    /// Its limits, whatever the state is.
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
            Call::Listen { counts, .. } => {
                counts.iter().try_for_each(|(of, _)| check_key(&of.name))
            }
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
    /// To Join: where the caller reads on.
    At(Position),
    /// To Pull: each [`Entry`], encoded, with the ordinal behind it.
    Entries(Vec<(Bytes, u64)>),
    /// The subscription has lapsed, or the position is below its floor.
    Compacted,
    /// To Listen, Set, SetLimit and SetPause.
    Done,
    /// To Count: names with the subscribers of one server each.
    Counts(Vec<(Bytes, u64)>),
    /// To Setting.
    Setting(Setting),
    /// To End.
    End(ShardId, Position),
    /// To Limit: with the bytes that the database has in the shard, if it evicts.
    Limit(Limit, u64),
    /// To Timed: the databases that have any, with their numbers.
    Timed(Vec<(u8, u64)>),
    /// To Pause.
    Pause(Pause),
    /// To Follow, for all its shards at once: the entries of those that have any, and a mark if
    /// there are no further ones. If one is elsewhere or compacted, the answers are those to Pull.
    Followed(Option<Mark>, Vec<(ShardId, Vec<(Bytes, u64)>)>),
}
