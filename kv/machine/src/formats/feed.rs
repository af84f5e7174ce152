//! The rows of the feed of one shard.
//!
//! ```text
//!   copy │ 77 │ 00                              the Setting
//!   copy │ 77 │ 01 │ since u64                  a Lease
//!   copy │ 77 │ 02 │ since u64                  the Extent of its queue
//!   copy │ 77 │ 03 │ since u64 │ Filter         a number of subscribers
//!   copy │ 77 │ 04 │ since u64 │ ordinal u64    a Piece of an entry
//!   copy │ 77 │ 05 │ since u64 │ ordinal u64    a Shared value, by its first event
//!   copy │ 77 │ 06 │ since u64 │ hash u64       that ordinal, for the latest one of a key
//!   copy │ 77 │ 07 │ database u64               its Limit
//!   copy │ 77 │ 08 │ since u64                  the Lease of the names of keys
//!   copy │ 77 │ 09                              the Pause
//! ```
//!
//! The last five exist from level 4 on.

use super::keys::{self, COPY_LEN, FEED};
use super::row::{Row, row};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::channels::Filter;
use kv_redis::eviction::Limit;
use kv_redis::level::{EXTENDED_FEEDS, FEEDS};
use kv_thresholds::Threshold;
use kv_wire::feed::{Entry, Pause, Setting, Topic};
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};
use world::codec::{decode, encode, try_decode};

pub(crate) const SETTING: u8 = 0;
pub(crate) const LEASE: u8 = 1;
pub(crate) const EXTENT: u8 = 2;
pub(crate) const FILTER: u8 = 3;
pub(crate) const PIECE: u8 = 4;
pub(crate) const SHARED: u8 = 5;
pub(crate) const LATEST: u8 = 6;
pub(crate) const LIMIT: u8 = 7;
pub(crate) const NAMES: u8 = 8;
pub(crate) const PAUSE: u8 = 9;

/// The prefix of a copy, and the version at which a subscription began there.
#[derive(Clone, Copy)]
pub(crate) struct Name(pub(crate) [u8; COPY_LEN], pub(crate) u64);

impl Name {
    pub(crate) fn row(self, kind: u8, rest: &[u8]) -> Vec<u8> {
        [&self.0[..], &[FEED, kind], &self.1.to_be_bytes(), rest].concat()
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) topic: Topic,
    /// The copy's time of its last renewal. `None`: it has lapsed.
    pub(crate) renewed_ms: Option<u64>,
    /// The number of the last `Listen`.
    pub(crate) listened: u64,
}

row!(Lease, "a subscription");

impl Lease {
    /// The kind of its row.
    pub(crate) fn kind(&self) -> u8 {
        if self.topic == Topic::Names {
            NAMES
        } else {
            LEASE
        }
    }
}

row!(Setting, "the setting of notifications");
row!(Limit, "the limit of a database");
row!(Pause, "the pause of a shard");

/// Which rows a queue has.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// The ordinal of the first, and the one after the last.
    pub(crate) floor: u64,
    pub(crate) end: u64,
    pub(crate) bytes: u64,
    /// The time of the first.
    pub(crate) oldest_ms: u64,
}

row!(Extent, "the extent of a feed");

/// The value of a row of a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct Piece<B> {
    /// The copy's time at which it was appended.
    pub(crate) time_ms: u64,
    pub(crate) next: Next,
    pub(crate) bytes: B,
}

/// What follows a piece. The first two are encoded like the `bool` of level 3.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Next {
    /// Another piece of its entry.
    Piece,
    /// The next entry.
    Entry,
    /// The next entry follows, and this entry is a put whose value is the first `len` bytes of a
    /// [`Shared`] value.
    Value { shared: u64, len: u32 },
}

/// The longest value of a key that has grown by appends. Each of their events has a part of it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Shared<B> {
    /// The hash of the key. Keys with the same one at most take turns at being the latest.
    pub(crate) hash: u64,
    /// The ordinal of the last row that needs it.
    pub(crate) last: u64,
    pub(crate) value: B,
}

/// The bytes of an entry, as they are divided among rows.
pub(crate) fn pieces(entry: &Entry) -> Vec<Bytes> {
    let (mut rest, mut pieces) = (encode(entry), Vec::new());
    while !rest.is_empty() {
        pieces.push(rest.split_to(rest.len().min(Threshold::FeedPiece.get())));
    }
    pieces
}

pub(crate) fn piece(row: &[u8]) -> Option<Piece<&[u8]>> {
    try_decode(row).ok()
}

pub(crate) fn shared(row: &[u8]) -> Option<Shared<&[u8]>> {
    try_decode(row).ok()
}

pub(crate) enum Parsed {
    Setting(Setting),
    Limit(u8, Limit),
    Pause(Pause),
    Lease(u64, Lease),
    Extent(u64, Extent),
    Filter(u64, Filter, u64),
    /// A row of a queue, and the level from which on it exists.
    Queued(u32),
}

/// `key` is without the prefix of the copy.
pub(crate) fn parse(key: &[u8], value: &[u8]) -> Option<Parsed> {
    if key == [FEED, SETTING] {
        return Setting::from_row(value).ok().map(Parsed::Setting);
    } else if key == [FEED, PAUSE] {
        return Pause::from_row(value).ok().map(Parsed::Pause);
    }
    let (since, rest) = key.get(2..)?.split_first_chunk()?;
    let since = u64::from_be_bytes(*since);
    Some(match (key[1], rest.len()) {
        (LEASE | NAMES, 0) => Parsed::Lease(
            since,
            Lease::from_row(value)
                .ok()
                .filter(|lease| lease.kind() == key[1])?,
        ),
        (LIMIT, 0) if since < kv_redis::database::COUNT.into() => {
            Parsed::Limit(since as u8, Limit::from_row(value).ok()?)
        }
        (EXTENT, 0) => Parsed::Extent(since, Extent::from_row(value).ok()?),
        (FILTER, _) => Parsed::Filter(since, decode(rest)?, u64::from_row(value).ok()?),
        (PIECE, 8) => match piece(value)?.next {
            Next::Piece | Next::Entry => Parsed::Queued(FEEDS),
            Next::Value { .. } => Parsed::Queued(EXTENDED_FEEDS),
        },
        (SHARED, 8) if shared(value).is_some() => Parsed::Queued(EXTENDED_FEEDS),
        (LATEST, 8) if u64::from_row(value).is_ok() => Parsed::Queued(EXTENDED_FEEDS),
        _ => return None,
    })
}

/// Whether a group of this level can read a row that another one sends. `key` is without the prefix
/// of the copy.
pub(crate) fn is_sound(key: &[u8], value: &[u8], level: u32) -> bool {
    parse(key, value).is_some_and(|row| !matches!(row, Parsed::Queued(from) if from > level))
        && (level >= EXTENDED_FEEDS || key[1] < LIMIT)
}

/// Whether the feed of a copy has rows that a group of this level cannot read.
pub(crate) fn is_beyond(
    rows: &Rows,
    shard: ShardId,
    incarnation: ConfigNum,
    level: u32,
) -> Result<bool, StoreError> {
    let key = |kind| [&keys::copy(shard, incarnation)[..], &[FEED, kind]].concat();
    Ok(level < EXTENDED_FEEDS && !rows.range(&key(SHARED), &key(PAUSE + 1), 1, 1)?.is_empty())
}

/// Deletes the feed of a copy that is not served, unread.
pub(crate) fn discard(rows: &mut Rows, shard: ShardId, incarnation: ConfigNum) {
    let key = |kind| [&keys::copy(shard, incarnation)[..], &[kind]].concat();
    for (family, _) in rows.families(&key(FEED), &key(FEED + 1)) {
        rows.drop_family(family);
    }
}

/// The feeds of a group.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Summary {
    /// Their subscriptions, one for each topic and shard.
    pub subscriptions: usize,
    /// Bytes of their entries.
    pub bytes: u64,
    /// [`Command::Trim`](super::command::Command::Trim) has something to do.
    pub is_due: bool,
}
