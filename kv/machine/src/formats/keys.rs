//! Keys of the rows. Numbers are big-endian, so the order of bytes is the order of numbers.
//!
//! ```text
//!  ┌────┐
//!  │ 00 │                                Meta: bootstrap id, feature level, configuration
//!  └────┘
//!  ┌────┐
//!  │ 01 │                                Layout: owner and holder of every shard
//!  └────┘
//!  ┌────┬───────────┐
//!  │ 02 │ shard u32 │                    ShardRow: state, incarnation, peer, cursor
//!  └────┴───────────┘
//!  ┌────┬───────────┐
//!  │ 03 │ shard u32 │                    Counters: size of the shard
//!  └────┴───────────┘
//!  ┌────┬───────────┬─────────────────┐
//!  │ 04 │ shard u32 │ incarnation u64 │  Tombstone: a copy whose rows are being deleted
//!  └────┴───────────┴─────────────────┘
//!  ┌────┐
//!  │ 05 │                                the group's wall-clock time (level 3)
//!  └────┘
//!  ┌────┐
//!  │ 06 │                                progress of the conversion from level 1
//!  └────┘
//!  ┌────┐
//!  │ 07 │                                the last hold, backup and restore (level 3)
//!  └────┘
//!  ┌────┐
//!  │ 08 │                                Quota: what the members' disks hold (level 3)
//!  └────┘
//!  ┌────┬───────────┐
//!  │ 09 │ shard u32 │                    bytes reserved for an arriving shard (level 3)
//!  └────┴───────────┘
//!  ┌────┐
//!  │ 0a │                                Archiving: the archiver, and its newest cut (level 5)
//!  └────┘
//!  ┌────┐
//!  │ 0b │                                ClocksRow: the offsets of the members' clocks (level 6)
//!  └────┘
//!  ┌────┬───────────┬─────────────────┐
//!  │ 10 │ shard u32 │ incarnation u64 │  prefix of all rows of one copy of a shard
//!  └────┴───────────┴─────────────────┘
//!
//!  ┌──────┬────┐
//!  │ copy │ 62 │                                               what is listed (`lists`; level 4)
//!  └──────┴────┘
//!  ┌──────┬────┬─────────────┬──────────┬──────────┬─────┐
//!  │ copy │ 63 │ database u8 │ slot u16 │ hash u32 │ key │     a key in the list of its database
//!  └──────┴────┴─────────────┴──────────┴──────────┴─────┘
//!  ┌──────┬────┬──────────────┬──────────┬──────────┬─────┐
//!  │ copy │ 64 │ unix ms u64  │ slot u16 │ hash u32 │ key │    expires at a Unix time (level 3)
//!  └──────┴────┴──────────────┴──────────┴──────────┴─────┘
//!  ┌──────┬────┬──────────────┬──────────┬──────────┬─────┐
//!  │ copy │ 65 │ deadline u64 │ slot u16 │ hash u32 │ key │    a key that expires; no value
//!  └──────┴────┴──────────────┴──────────┴──────────┴─────┘
//!  ┌──────┬────┬──────────┬──────────┬─────┐
//!  │ copy │ 6b │ slot u16 │ hash u32 │ key │                   a key: header and value (`value`)
//!  └──────┴────┴──────────┴──────────┴─────┘
//!  ┌──────┬──────────┬───┐
//!  │ copy │ 6c to 6f │ … │                                     indexes (`index`; level 5)
//!  └──────┴──────────┴───┘
//!  ┌──────┬────┬─────┬────────────┐
//!  │ copy │ 70 │ key │ number u32 │                            a piece of a long value
//!  └──────┴────┴─────┴────────────┘
//!  ┌──────┬────┬────────────────┬──────────┐
//!  │ copy │ 71 │ collection u64 │ page u64 │                   a page (`pages`; level 3)
//!  └──────┴────┴────────────────┴──────────┘
//!  ┌──────┬────┬────────────────┐
//!  │ copy │ 72 │ collection u64 │                              pages to delete (level 3)
//!  └──────┴────┴────────────────┘
//!  ┌──────┬────┬───────┬─────┐
//!  │ copy │ 72 │ 0 u64 │ key │                                 it has pages to free (level 4)
//!  └──────┴────┴───────┴─────┘
//!  ┌──────┬────┬───┐
//!  │ copy │ 73 │ … │                                           sessions (`raft::session`)
//!  └──────┴────┴───┘
//!  ┌──────┬────┬────────────┐
//!  │ copy │ 74 │ bucket u16 │                                  deletions (`absence`; level 3)
//!  └──────┴────┴────────────┘
//!  ┌──────┬────┐
//!  │ copy │ 75 │                                               Unix time at the freeze (level 3)
//!  └──────┴────┘
//!  ┌──────┬────┬───┐
//!  │ copy │ 76 │ … │                                           locks and records (`txn`; level 3)
//!  └──────┴────┴───┘
//!  ┌──────┬────┬───┐
//!  │ copy │ 77 │ … │                                           subscriptions (`feed`; level 3)
//!  └──────┴────┴───┘
//!  ┌──────┬────┬─────────┐
//!  │ copy │ 78 │ line u8 │                                     counts (`ledger`; level 3)
//!  └──────┴────┴─────────┘
//!  ┌──────┬────┬─────────────┬──────────┐
//!  │ copy │ 79 │ database u8 │ hash u64 │                      a popped key (`pops`; level 6)
//!  └──────┴────┴─────────────┴──────────┘
//!
//!  ┌─────────┬──────────┬─────┐
//!  │ journal │ pass u8  │ row │                                a row that changed (level 3)
//!  └─────────┴──────────┴─────┘
//!  ┌─────────┬────┐
//!  │ journal │ 00 │                                            bytes of the journal (level 3)
//!  └─────────┴────┘
//! ```
//!
//! All rows of one copy of a shard have a common prefix, `copy`, and a move copies the rows under
//! it. The incarnation is the number of the configuration with which the copy came to the group. So
//! a shard that comes back does not see rows of an older copy that are still being deleted. When a
//! shard is handed off, a row 04 replaces its row 02, and the rows of the copy are deleted.
//! The rows of one kind in a copy are a family of the store, which drops them unread.
//!
//! The rows of keys (62 to 72) are the *generation* of a copy. A flush begins a new generation,
//! which has a prefix of its own with another number in place of the incarnation, and the old one
//! is deleted like a copy that was handed off. The other rows stay where they are. The journal of a
//! move in [copy passes](super::copy_passes) has such a prefix too, and is deleted in the same way.
//!
//! The keys of a hash slot are a range of rows, in the order of a hash of the key. The position in
//! that order, slot and hash, is the cursor of a scan. It fits into 46 bits.

use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::Deadline;
use kv_redis::collection::Lifetimes;
use kv_wire::slot;
use raft::store::{FAMILY_LEN, FAMILY_TAG, Key};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

/// Key of the group's own row.
pub const META: &[u8] = &[0x00];
/// Key of the configuration's row.
pub const LAYOUT: &[u8] = &[0x01];
/// Key of the row with the group's wall-clock time.
pub const WALL_CLOCK: &[u8] = &[0x05];
/// Key of the row with the progress of the conversion from level 1, while that runs.
pub(crate) const CONVERSION: &[u8] = &[0x06];
/// Key of the row about backups.
pub const BACKUPS: &[u8] = &[0x07];
/// Key of the row of the quota.
pub const QUOTA: &[u8] = &[0x08];
/// Key of the row about the archive.
pub const ARCHIVE: &[u8] = &[0x0a];
/// Key of the row about the members' clocks.
pub const CLOCKS: &[u8] = &[0x0b];
const SHARD: u8 = 0x02;
const COUNTERS: u8 = 0x03;
const DEAD: u8 = 0x04;
const RESERVED: u8 = 0x09;
const COPY: u8 = FAMILY_TAG;
/// First byte after the prefix of a copy: which databases have lists of their keys.
pub const LISTED: u8 = b'b';
/// First byte after the prefix of a copy: those lists.
pub const LISTS: u8 = b'c';
/// First byte after the prefix of a copy: the index of deadlines that are wall-clock times. From
/// level 4 on, that of a hash's first field counts too.
pub const DATES: u8 = b'd';
/// First byte after the prefix of a copy: the index of deadlines.
pub const DEADLINES: u8 = b'e';
/// First byte after the prefix of a copy: keys.
pub const DATA: u8 = b'k';
/// First byte after the prefix of a copy: the definitions and states of indexes.
pub const INDEXES: u8 = b'l';
/// First byte after the prefix of a copy: the keys whose entries in those may be out of date.
pub const DUE: u8 = b'm';
/// First byte after the prefix of a copy: their entries.
pub const ENTRIES: u8 = b'n';
/// First byte after the prefix of a copy: their postings.
pub const POSTINGS: u8 = b'o';
/// First byte after the prefix of a copy: pieces of long values.
pub const PIECES: u8 = b'p';
/// First byte after the prefix of a copy: pages of collections.
pub const PAGES: u8 = b'q';
/// First byte after the prefix of a copy: collections whose pages are to be deleted.
pub const GRAVES: u8 = b'r';
/// First byte after the prefix of a copy: sessions.
pub const SESSIONS: u8 = b's';
/// First byte after the prefix of a copy: buckets of deletions.
pub const DELETIONS: u8 = b't';
/// First byte after the prefix of a copy: the wall-clock time at which it was frozen.
pub const FROZEN_AT: u8 = b'u';
/// First byte after the prefix of a copy: locks and records of transactions.
pub const TRANSACTIONS: u8 = b'v';
/// First byte after the prefix of a copy: subscriptions and their entries.
pub const FEED: u8 = b'w';
/// First byte after the prefix of a copy: the counts of collections and of databases.
pub const LEDGER: u8 = b'x';
/// First byte after the prefix of a copy: the keys that were popped from lately.
pub const POPS: u8 = b'y';
/// Length of the prefix of a copy, bytes.
pub const COPY_LEN: usize = FAMILY_LEN - 1;

fn tagged(tag: u8, shard: ShardId) -> [u8; 5] {
    let mut key = [tag, 0, 0, 0, 0];
    key[1..].copy_from_slice(&shard.to_be_bytes());
    key
}

fn copied(tag: u8, shard: ShardId, incarnation: ConfigNum) -> [u8; COPY_LEN] {
    let mut key = [tag; COPY_LEN];
    key[1..5].copy_from_slice(&shard.to_be_bytes());
    key[5..].copy_from_slice(&incarnation.to_be_bytes());
    key
}

/// Key of a shard's row.
pub fn shard(shard: ShardId) -> [u8; 5] {
    tagged(SHARD, shard)
}

/// The range of all rows of shards: first key, and end (exclusive).
pub fn all_shards() -> ([u8; 1], [u8; 1]) {
    ([SHARD], [SHARD + 1])
}

/// Key of a shard's counters.
pub fn counters(shard: ShardId) -> [u8; 5] {
    tagged(COUNTERS, shard)
}

/// Key of the reservation of an arriving shard.
pub fn reserved(shard: ShardId) -> [u8; 5] {
    tagged(RESERVED, shard)
}

/// The range of all reservations: first key, and end (exclusive).
pub(crate) fn all_reserved() -> ([u8; 1], [u8; 1]) {
    ([RESERVED], [RESERVED + 1])
}

/// Key of the tombstone of a copy that was handed off.
pub fn dead(shard: ShardId, incarnation: ConfigNum) -> [u8; COPY_LEN] {
    copied(DEAD, shard, incarnation)
}

/// The range of all tombstones: first key, and end (exclusive).
pub fn all_dead() -> ([u8; 1], [u8; 1]) {
    ([DEAD], [DEAD + 1])
}

/// The range of the rows of all copies: first key, and end (exclusive).
pub(crate) fn all_copies() -> ([u8; 1], [u8; 1]) {
    ([COPY], [COPY + 1])
}

/// Prefix of all rows of a copy.
pub fn copy(shard: ShardId, incarnation: ConfigNum) -> [u8; COPY_LEN] {
    copied(COPY, shard, incarnation)
}

/// End of the range of a copy's rows: its prefix as a number, plus one.
pub fn copy_end(shard: ShardId, incarnation: ConfigNum) -> [u8; COPY_LEN] {
    let mut end = copy(shard, incarnation);
    for byte in end.iter_mut().rev() {
        *byte = byte.wrapping_add(1);
        if *byte != 0 {
            break;
        }
    }
    end
}

/// Length of a [`Place`] in a row's key, bytes.
const PLACE_LEN: usize = 6;
/// Bytes before the client's key in a key made by [`data`].
pub const DATA_PREFIX_LEN: usize = COPY_LEN + 1 + PLACE_LEN;

/// The position of a key in the order of a shard's keys. Several keys may share one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Hash slot, 0 to 16383.
    pub slot: u16,
    /// The lower 32 bits of the key's xxh3 hash.
    pub hash: u32,
}

impl Place {
    /// The place of a key.
    pub fn of(key: &[u8]) -> Place {
        Place {
            slot: slot::slot(key) as u16,
            hash: xxh3_64(key) as u32,
        }
    }

    /// The place as a number: the slot in the upper 32 bits, the hash in the lower ones.
    pub fn cursor(self) -> u64 {
        u64::from(self.slot) << 32 | u64::from(self.hash)
    }

    /// The place of a cursor. `None`: the cursor is beyond the last slot.
    pub fn from_cursor(cursor: u64) -> Option<Place> {
        let slot = u16::try_from(cursor >> 32).ok()?;
        let hash = cursor as u32;
        (u32::from(slot) < slot::SLOTS).then_some(Place { slot, hash })
    }

    /// The next place. `None`: this is the last one.
    pub fn next(self) -> Option<Place> {
        Place::from_cursor(self.cursor() + 1)
    }

    /// The place with which these bytes begin.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Place> {
        let [a, b, c, d, e, f] = *bytes.first_chunk::<PLACE_LEN>()?;
        Some(Place {
            slot: u16::from_be_bytes([a, b]),
            hash: u32::from_be_bytes([c, d, e, f]),
        })
    }

    pub(crate) fn to_bytes(self) -> [u8; PLACE_LEN] {
        let ([a, b], [c, d, e, f]) = (self.slot.to_be_bytes(), self.hash.to_be_bytes());
        [a, b, c, d, e, f]
    }
}

/// Key of the row of a client's key.
pub fn data(shard: ShardId, incarnation: ConfigNum, key: &[u8]) -> Key {
    data_at(shard, incarnation, Place::of(key), key)
}

/// Key of the row of a client's key, like [`data`], for a key whose place is already computed.
pub(crate) fn data_at(shard: ShardId, incarnation: ConfigNum, place: Place, key: &[u8]) -> Key {
    let mut prefix = [DATA; DATA_PREFIX_LEN];
    prefix[..COPY_LEN].copy_from_slice(&copy(shard, incarnation));
    prefix[COPY_LEN + 1..].copy_from_slice(&place.to_bytes());
    let mut row = Key::from(&prefix);
    row.extend_from_slice_copy(key);
    row
}

/// Start of the range of keys at a place or after it.
pub fn data_from(shard: ShardId, incarnation: ConfigNum, place: Place) -> Vec<u8> {
    let prefix = copy(shard, incarnation);
    [&prefix[..], &[DATA], &place.to_bytes()].concat()
}

/// End of the range of all keys of a copy.
pub fn data_end(shard: ShardId, incarnation: ConfigNum) -> Vec<u8> {
    let prefix = copy(shard, incarnation);
    [&prefix[..], &[DATA + 1]].concat()
}

/// The client's key in a key made by [`data`]. `row` is without the prefix of the copy.
pub fn key_in(row: &[u8]) -> Option<&[u8]> {
    match row.split_first()? {
        (&DATA, rest) => rest.get(PLACE_LEN..),
        _ => None,
    }
}

/// The place in a key made by [`data`]. `row` is without the prefix of the copy.
pub fn place_in(row: &[u8]) -> Option<Place> {
    Place::from_bytes(row.strip_prefix(&[DATA])?)
}

/// Key of the row that indexes a key by its deadline. `data` is the key of the key's own row.
pub fn deadline(shard: ShardId, incarnation: ConfigNum, deadline_ms: u64, data: &[u8]) -> Vec<u8> {
    indexed(&copy(shard, incarnation), DEADLINES, deadline_ms, data).to_vec()
}

/// When a key, or else a field of it, expires first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// In log time.
    pub log_ms: Option<u64>,
    /// As a wall-clock time.
    pub unix_ms: Option<u64>,
}

impl Due {
    /// For a key with this deadline, and these of its fields.
    pub fn of(deadline: Option<Deadline>, fields: Option<Lifetimes>) -> Due {
        let dates = [
            deadline.and_then(|at| at.unix_ms),
            fields.map(|of| of.first),
        ];
        Due {
            log_ms: deadline.map(|at| at.log_ms),
            unix_ms: dates.into_iter().flatten().min(),
        }
    }
}

/// The key of a row in an index of deadlines. Most need no allocation.
pub type IndexKey = SmallVec<u8, 96>;

/// Keys of all rows that index a key by these times. `data` is the key of the key's own row.
pub fn indices(due: Due, data: &[u8]) -> impl Iterator<Item = IndexKey> {
    let times = [(DEADLINES, due.log_ms), (DATES, due.unix_ms)];
    let row = |(index, ms): (u8, Option<u64>)| Some(indexed(&data[..COPY_LEN], index, ms?, data));
    times.into_iter().filter_map(row)
}

fn indexed(prefix: &[u8], index: u8, ms: u64, data: &[u8]) -> IndexKey {
    let mut row = IndexKey::new();
    row.extend_from_slice_copy(prefix);
    row.push(index);
    row.extend_from_slice_copy(&ms.to_be_bytes());
    row.extend_from_slice_copy(data.get(COPY_LEN + 1..).unwrap_or_default());
    row
}

/// The range of an index ([`DEADLINES`] or [`DATES`]) up to and including `until_ms`: first key,
/// and end (exclusive).
pub fn deadlines(
    shard: ShardId,
    incarnation: ConfigNum,
    index: u8,
    until_ms: u64,
) -> (Vec<u8>, Vec<u8>) {
    let prefix = copy(shard, incarnation);
    let end = match until_ms.checked_add(1) {
        Some(after) => [&prefix[..], &[index], &after.to_be_bytes()].concat(),
        None => [&prefix[..], &[index + 1]].concat(),
    };
    ([&prefix[..], &[index]].concat(), end)
}

/// The deadline and the client's key in a key made by [`indices`].
pub fn deadline_in(row: &[u8]) -> Option<(u64, &[u8])> {
    let rest = row.get(COPY_LEN + 1..)?;
    let (deadline, rest) = rest.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*deadline), rest.get(PLACE_LEN..)?))
}

/// Key of a piece of a value. The number has a fixed length, so pieces of different keys never
/// share a row.
pub fn piece(shard: ShardId, incarnation: ConfigNum, key: &[u8], number: u32) -> Vec<u8> {
    let mut row = Vec::with_capacity(COPY_LEN + 5 + key.len());
    row.extend_from_slice(&copy(shard, incarnation));
    row.push(PIECES);
    row.extend_from_slice(key);
    row.extend_from_slice(&number.to_be_bytes());
    row
}

/// Key of a row of a copy that has numbers after its kind.
#[inline]
pub fn numbered(shard: ShardId, generation: u64, kind: u8, numbers: &[u64]) -> Key {
    let mut row = Key::from(&copy(shard, generation));
    row.push(kind);
    numbers
        .iter()
        .for_each(|number| row.extend_from_slice_copy(&number.to_be_bytes()));
    row
}

/// The last number in a key made by [`numbered`].
pub fn last_number(row: &[u8]) -> u64 {
    row.last_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Prefix of the sessions of a copy.
pub fn sessions(shard: ShardId, incarnation: ConfigNum) -> Vec<u8> {
    let mut row = copy(shard, incarnation).to_vec();
    row.push(SESSIONS);
    row
}

/// Key of a bucket of deletions.
pub fn deletions(shard: ShardId, incarnation: ConfigNum, bucket: u16) -> Key {
    let mut row = numbered(shard, incarnation, DELETIONS, &[]);
    row.extend_from_slice_copy(&bucket.to_be_bytes());
    row
}

/// Key of the wall-clock time at which a copy was frozen.
pub fn frozen_at(shard: ShardId, incarnation: ConfigNum) -> Vec<u8> {
    [&copy(shard, incarnation)[..], &[FROZEN_AT]].concat()
}

/// The number in the prefix of the generation that begins at a log index. No configuration has such
/// a number.
pub fn generation(index: u64) -> u64 {
    1 << 63 | index
}

/// The number in the prefix of the journal of an attempt at a move in configuration `num`. No
/// configuration and no generation has such a number.
pub fn journal(num: ConfigNum, attempt: u8) -> u64 {
    1 << 62 | num << 8 | u64::from(attempt)
}

/// Key of the note that a row changed in a copy pass. `row` is without the prefix of the copy.
pub fn changed(shard: ShardId, journal: u64, pass: u8, row: &[u8]) -> Vec<u8> {
    [&copy(shard, journal)[..], &[pass], row].concat()
}

/// Key of the size of a journal. Pass 0 has no notes.
pub fn journal_bytes(shard: ShardId, journal: u64) -> Vec<u8> {
    changed(shard, journal, 0, &[])
}

/// The shard in a key made by [`shard`].
pub fn shard_of(key: &[u8]) -> Option<ShardId> {
    Some(ShardId::from_be_bytes(key.get(1..5)?.try_into().ok()?))
}

/// Shard and incarnation in a key made by [`dead`].
pub fn copy_of(key: &[u8]) -> Option<(ShardId, ConfigNum)> {
    Some((
        shard_of(key)?,
        ConfigNum::from_be_bytes(key.get(5..13)?.try_into().ok()?),
    ))
}
