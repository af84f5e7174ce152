//! The rows of the feed of one shard.
//!
//! ```text
//!   copy │ 77 │ 00                              the Setting
//!   copy │ 77 │ 01 │ since u64                  a Lease
//!   copy │ 77 │ 02 │ since u64                  the Extent of its queue
//!   copy │ 77 │ 03 │ since u64 │ Filter         a number of subscribers
//!   copy │ 77 │ 04 │ since u64 │ ordinal u64    a Piece of an entry
//! ```

use super::keys::{self, FEED};
use super::row::{Row, row};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_client::feed::{Entry, Setting, Topic};
use kv_redis::channels::Filter;
use kv_thresholds::Threshold;
use raft::store::Rows;
use serde::{Deserialize, Serialize};
use world::codec::{decode, encode, try_decode};

pub(crate) const SETTING: u8 = 0;
pub(crate) const LEASE: u8 = 1;
pub(crate) const EXTENT: u8 = 2;
pub(crate) const FILTER: u8 = 3;
pub(crate) const PIECE: u8 = 4;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) topic: Topic,
    /// The copy's time of its last renewal. `None`: it has lapsed.
    pub(crate) renewed_ms: Option<u64>,
    /// The number of the last `Listen`.
    pub(crate) listened: u64,
}

row!(Lease, "a subscription");
row!(Setting, "the setting of notifications");

/// Which rows a queue has.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// The ordinal of the first, and the one behind the last.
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
    /// The entry ends with it.
    pub(crate) is_last: bool,
    pub(crate) bytes: B,
}

/// The rows of an entry.
pub(crate) fn pieces(entry: &Entry, time_ms: u64) -> Vec<Bytes> {
    let (mut rest, mut pieces) = (encode(entry), Vec::new());
    while !rest.is_empty() {
        let bytes = rest.split_to(rest.len().min(Threshold::FeedPiece.get()));
        let is_last = rest.is_empty();
        pieces.push(encode(&Piece {
            time_ms,
            is_last,
            bytes,
        }));
    }
    pieces
}

pub(crate) fn piece(row: &[u8]) -> Option<Piece<&[u8]>> {
    try_decode(row).ok()
}

pub(crate) enum Parsed {
    Setting(Setting),
    Lease(u64, Lease),
    Extent(u64, Extent),
    Filter(u64, Filter, u64),
    Piece,
}

/// `key` is without the prefix of the copy.
pub(crate) fn parse(key: &[u8], value: &[u8]) -> Option<Parsed> {
    if key == [FEED, SETTING] {
        return Setting::from_row(value).ok().map(Parsed::Setting);
    }
    let (since, rest) = key.get(2..)?.split_first_chunk()?;
    let since = u64::from_be_bytes(*since);
    Some(match (key[1], rest.len()) {
        (LEASE, 0) => Parsed::Lease(since, Lease::from_row(value).ok()?),
        (EXTENT, 0) => Parsed::Extent(since, Extent::from_row(value).ok()?),
        (FILTER, _) => Parsed::Filter(since, decode(rest)?, u64::from_row(value).ok()?),
        (PIECE, 8) if piece(value).is_some() => Parsed::Piece,
        _ => return None,
    })
}

/// Whether a row that another group sends can be read. `key` is without the prefix of the copy.
pub(crate) fn is_sound(key: &[u8], value: &[u8]) -> bool {
    parse(key, value).is_some()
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
