//! Chunks: the rows of a shard on their way from one group to another. A chunk has a bounded number
//! of rows of keys, pieces and sessions, in their order. No row is longer than a chunk.
//!
//! Between two groups of level 3, a shard moves in [copy passes](super::copy_passes) instead.
//!
//! The log times of two groups are unrelated. So a deadline is sent as the time that was left when
//! the copy was frozen, and that time starts again in the new group. A key lives longer by the
//! duration of the move, never shorter. The index of deadlines is not sent, but built from the rows
//! of keys.
//!
//! From level 3 on, the buckets of deletions and the wall-clock time are sent too, and a key keeps
//! the wall-clock time at which it expires. A group of level 2 is sent none of these.

use super::keys::{self, COPY_LEN, DATA, DEADLINES, DELETIONS, FROZEN_AT, PIECES, SESSIONS};
use super::pages::Pages;
use super::row::{Row, number};
use super::state::{Counters, Cursor, ShardRow};
use super::value::{self, Head, PIECE_BYTES, Stored};
use super::{feed, index, ledger, pops, txn};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::Now;
use kv_redis::level::{
    ABSENT_VERSIONS, COLLECTIONS, CUT_PAGES, DATABASES, EXTENDED_VALUES, FEEDS, JSON, POP_RETURNS,
    SEARCH_INDEXES, TIMES_OF_DAY, TRANSACTIONS,
};
use kv_thresholds::Threshold;
use raft::session;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};

/// Most bytes of rows in one chunk. The longest rows have a key of 64 KiB, and a stored reply of
/// 64 KiB or a piece of a value.
pub const CHUNK_BYTES: usize = 240 << 10;
/// Most rows in one chunk.
pub const CHUNK_ROWS: usize = Threshold::ChunkRows.usual();
/// Highest version that is accepted from another group. No shard gets near it, and versions must
/// still be able to rise.
pub(crate) const MAX_CHANGES: u64 = u64::MAX / 2;

/// A row in a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedRow {
    /// Its key, without the prefix of the copy.
    pub key: Bytes,
    /// Its value, with times relative to the freeze.
    pub value: Bytes,
}

/// Consecutive rows of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// The rows, in order.
    pub rows: Vec<CopiedRow>,
    /// The highest version that a key of the shard can have.
    pub changes: u64,
    /// The start of the next chunk. `None`: this is the last.
    pub next: Option<Cursor>,
}

/// Replaces the deadline in the row of a key by the time that is left at `now`, for a group of this
/// level.
fn outgoing(value: &Bytes, now: Now, level: u32) -> Result<Bytes, String> {
    let mut head = Head::from_row(value)?;
    let Some(deadline) = head.expires() else {
        return Ok(value.clone());
    };
    head.deadline = Some(deadline.remaining(now));
    head.unix_ms = head.unix_ms.filter(|_| level >= TIMES_OF_DAY);
    Ok(head.to_row())
}

/// The first rows from `from` on that a group of this level is sent: those of the keys, then the
/// others. `from` is without the prefix of the copy.
pub(crate) fn sent_rows(
    rows: &Rows,
    shard: ShardId,
    here: &ShardRow,
    level: u32,
    from: &[u8],
    max_rows: usize,
    max_bytes: usize,
) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
    let ends: &[(u8, &[u8])] = match level {
        ..ABSENT_VERSIONS => &[(SESSIONS, &[DELETIONS])],
        // In one step, so that a level that rises meanwhile brings all subscriptions or none.
        _ if feed::is_beyond(rows, shard, here.incarnation, level)? => &[
            (SESSIONS, &[keys::FEED, feed::LEASE]),
            (keys::FEED + 1, &[u8::MAX]),
        ],
        _ => &[(SESSIONS, &[u8::MAX])],
    };
    let others = ends
        .iter()
        .map(|&(first, end)| (here.incarnation, first, end));
    let parts = std::iter::once((here.generation(), DEADLINES + 1, &[SESSIONS][..])).chain(others);
    let mut found: Vec<(Bytes, Bytes)> = Vec::new();
    let size = |(key, value): &(Bytes, Bytes)| key.len() + value.len();
    for (number, first, end) in parts {
        let prefix = keys::copy(shard, number);
        let start = [&prefix[..], from.max(&[first][..])].concat();
        let end = [&prefix[..], end].concat();
        let space = max_bytes.saturating_sub(found.iter().map(size).sum());
        let mut more = rows.range(&start, &end, max_rows - found.len(), space)?;
        // A range has its first row, however long that is.
        if !found.is_empty() && more.first().is_some_and(|row| size(row) > space) {
            break;
        }
        let after = more.last().map(|(row, _)| [&row[..], &[0]].concat());
        found.append(&mut more);
        if let Some(after) = after
            && !rows.range(&after, &end, 1, 1)?.is_empty()
        {
            break;
        }
    }
    Ok(found)
}

/// Whether a copy has keys, pops or transactions that a group of this level cannot read. `own` is
/// the level of the group that has it.
pub(crate) fn is_beyond(
    rows: &Rows,
    shard: ShardId,
    here: &ShardRow,
    own_level: u32,
    level: u32,
) -> Result<bool, StoreError> {
    let ledger = ledger::Ledger(shard, here.incarnation);
    let copy = keys::copy(shard, here.incarnation);
    // Any transaction may have a note for the returns of pops.
    if (level < POP_RETURNS && own_level >= POP_RETURNS)
        && (pops::has_rows(rows, shard, here.incarnation)?
            || !here.frozen && txn::has_changes(rows, &copy)?)
    {
        return Ok(true);
    }
    // The changes of any transaction may have JSON. Those of a frozen copy have passed this check.
    if (level < JSON && own_level >= JSON)
        && (ledger.has_documents(rows)?
            || index::has_rows(rows, shard, here.generation())
            || !here.frozen && txn::has_changes(rows, &copy)?)
    {
        return Ok(true);
    }
    Ok(level < EXTENDED_VALUES
        && (ledger.has_newer(rows)?
            || !Pages(shard, here.generation())
                .cut_keys(rows, 1)?
                .is_empty()
            || txn::has_staging(rows, &copy)?))
}

/// Reads a chunk of a frozen copy for a group of this level: one row, and more up to `max_bytes`.
/// Times are relative to the freeze, so all members of the group send the same rows at any time.
pub fn export(
    rows: &Rows,
    shard: ShardId,
    here: &ShardRow,
    from: &Cursor,
    max_bytes: usize,
    level: u32,
) -> Result<Chunk, StoreError> {
    let max_rows = Threshold::ChunkRows.get();
    let found = sent_rows(rows, shard, here, level, &from.key, max_rows, max_bytes)?;
    let frozen = Now {
        log_ms: here.frozen_ms,
        unix_ms: number(rows, &keys::frozen_at(shard, here.incarnation))?,
    };
    let mut chunk = Chunk {
        rows: Vec::with_capacity(found.len()),
        changes: here.changes,
        next: None,
    };
    let after = found
        .last()
        .map(|(row, _)| [&row[keys::COPY_LEN..], &[0]].concat());
    for (row, value) in found {
        let key = row.slice(keys::COPY_LEN..);
        let value = match key.first() {
            Some(&SESSIONS) => {
                session::outgoing(&key[1..], &value, here.frozen_ms).map_err(|refusal| {
                    rows.damaged(format_args!("session row {row:02x?}: {refusal}"))
                })?
            }
            Some(&DATA) => {
                outgoing(&value, frozen, level).map_err(|reason| rows.damaged(reason))?
            }
            _ => value,
        };
        chunk.rows.push(CopiedRow { key, value });
    }
    if let Some(after) = after
        && !sent_rows(rows, shard, here, level, &after, 1, 1)?.is_empty()
    {
        if chunk.rows.last().is_some_and(|row| row.key[0] == PIECES) {
            world::mark!("move: a long value lies across chunks");
        }
        chunk.next = Some(Cursor { key: after.into() });
    }
    Ok(chunk)
}

/// Checks that a row of a chunk can be decoded, and that its key fits to it.
pub(crate) fn check_row(
    row: &CopiedRow,
    changes: u64,
    now_ms: u64,
    level: u32,
) -> Result<(), String> {
    match row.key.first() {
        Some(&DATA) => {
            let head = Head::from_row(&row.value)?;
            if head.unix_ms.is_some() && level < TIMES_OF_DAY {
                return Err("a time of day below level 3".to_owned());
            }
            if head.value.is_of_level_4() && level < EXTENDED_VALUES {
                return Err("a value of level 4 below that level".to_owned());
            }
            if head.value.kind() == kv_redis::Kind::Json && level < JSON {
                return Err("JSON below level 5".to_owned());
            }
            if head.change > changes {
                return Err("a change that the shard has not seen".to_owned());
            }
            let key = keys::key_in(&row.key).ok_or("a row without a key")?;
            if keys::data(0, 0, key)[keys::COPY_LEN..] != row.key {
                return Err("a key at the place of another".to_owned());
            }
        }
        Some(&PIECES) => {
            if row.key.len() < 5 || !(1..=PIECE_BYTES).contains(&row.value.len()) {
                return Err("not a piece of a value".to_owned());
            }
        }
        Some(&SESSIONS) => {
            session::incoming(&row.key[1..], &row.value, now_ms)
                .map_err(|_| "a session that cannot be read".to_owned())?;
        }
        Some(kind @ (&DELETIONS | &FROZEN_AT)) if level >= ABSENT_VERSIONS => {
            let number = u64::from_row(&row.value).map_err(|error| error.to_string())?;
            let fits = match *kind {
                DELETIONS => row.key.len() == 3 && number <= changes,
                _ => row.key.len() == 1 && number <= i64::MAX as u64,
            };
            if !fits {
                return Err("a deletion or a time of day that cannot be".to_owned());
            }
        }
        Some(&keys::PAGES)
            if level >= COLLECTIONS && row.key.len() == 17 && row.value.len() <= PIECE_BYTES => {}
        Some(&keys::GRAVES)
            if level >= COLLECTIONS && row.key.len() == 9 && u64::from_row(&row.value).is_ok() => {}
        Some(&keys::GRAVES) if level >= CUT_PAGES && row.key[1..].starts_with(&[0; 8]) => {}
        Some(keys::INDEXES..=keys::POSTINGS)
            if level >= SEARCH_INDEXES && index::is_sound(&row.key, &row.value) => {}
        Some(&keys::LEDGER)
            if level >= DATABASES && ledger::is_sound(&row.key, &row.value, level) => {}
        Some(&keys::TRANSACTIONS)
            if level >= TRANSACTIONS && txn::is_sound(&row.key, &row.value, level) => {}
        Some(&keys::FEED) if level >= FEEDS && feed::is_sound(&row.key, &row.value, level) => {}
        Some(&keys::POPS) if level >= POP_RETURNS && pops::is_sound(&row.key, &row.value) => {}
        _ => return Err("a row of no known kind".to_owned()),
    }
    Ok(())
}

/// Checks that a chunk can be installed at a cursor, in a group of this level.
///
/// # Errors
/// The reason says what is wrong with the chunk.
pub fn check(from: &Cursor, chunk: &Chunk, now_ms: u64, level: u32) -> Result<(), String> {
    if chunk.changes > MAX_CHANGES {
        return Err("more changes than can be".to_owned());
    }
    let mut last: Option<&Bytes> = None;
    for row in &chunk.rows {
        if last.is_some_and(|last| *last >= row.key) || row.key < from.key {
            return Err("rows out of order".to_owned());
        }
        check_row(row, chunk.changes, now_ms, level)?;
        last = Some(&row.key);
    }
    match (&chunk.next, last) {
        (Some(next), Some(last)) if next.key <= *last => {
            Err("the next cursor lies behind".to_owned())
        }
        (Some(next), _) if next <= from => Err("the next cursor is no progress".to_owned()),
        _ => Ok(()),
    }
}

/// The bytes of a row that count as the size of its shard: keys and values of clients. `key` is the
/// key of the row without the prefix of the copy.
pub fn counted(key: &[u8], value: &Bytes) -> u64 {
    let length = |key| keys::key_in(key).map_or(0, <[u8]>::len);
    let bytes = match key.first() {
        Some(&DATA) => match Head::from_row(value).map(|head| head.value) {
            Ok(Stored::Whole(value) | Stored::Collection(.., value)) => length(key) + value.len(),
            _ => length(key),
        },
        Some(&PIECES | &keys::PAGES) => value.len(),
        _ => 0,
    };
    bytes as u64
}

/// Installs a chunk that has passed [`check`]. Returns the wall-clock time at which its copy was
/// frozen, or 0 if the chunk does not say it.
pub fn install(
    rows: &mut Rows,
    shard: ShardId,
    incarnation: ConfigNum,
    chunk: &Chunk,
    now_ms: u64,
    counters: &mut Counters,
) -> Result<u64, StoreError> {
    let mut frozen_at = 0;
    let prefix = keys::copy(shard, incarnation);
    for row in &chunk.rows {
        let kind = row.key.first();
        let key = [&prefix[..], &row.key].concat();
        // Copied, because the slice would keep the whole chunk in memory.
        let mut value = Bytes::copy_from_slice(&row.value);
        if kind == Some(&FROZEN_AT) {
            frozen_at = u64::from_row(&value)?;
            continue;
        } else if kind == Some(&SESSIONS) {
            world::mark!("move: a session arrives with its shard");
            value = session::incoming(&row.key[1..], &row.value, now_ms)
                .map_err(|refusal| rows.damaged(format_args!("session row: {refusal}")))?;
        } else if kind == Some(&DATA) {
            let mut head = Head::from_row(&value).map_err(|reason| rows.damaged(reason))?;
            if let Some(left) = head.deadline {
                world::mark!("move: a key arrives with its deadline");
                head.deadline = Some(now_ms.saturating_add(left));
                value = head.to_row();
            }
            for index in keys::indices(head.due(), &key) {
                rows.put(&index, &[])?;
            }
            counters.add(0, head.deadline.is_some());
        }
        counters.bytes += counted(&row.key, &value);
        rows.entry(&key)?.set(value);
    }
    Ok(frozen_at)
}

/// Sets or deletes a row of a copy, with its rows in the indices and its share in the counters.
pub(crate) fn replace(
    rows: &mut Rows,
    key: &[u8],
    value: Option<Bytes>,
    counters: &mut Counters,
) -> Result<(), StoreError> {
    let row = &key[COPY_LEN..];
    let before = rows.get(key)?;
    if let Some(before) = &before {
        counters.bytes -= counted(row, before);
        if row[0] == DATA {
            let head = value::head(rows, before)?;
            counters.remove(0, head.deadline.is_some());
            for index in keys::indices(head.due(), key) {
                rows.delete(&index)?;
            }
        }
    }
    let Some(value) = value else {
        if rows.known(key, before).remove().is_some() {
            world::mark!("round: a row that was copied is deleted");
        }
        return Ok(());
    };
    counters.bytes += counted(row, &value);
    if row[0] == DATA {
        let head = value::head(rows, &value)?;
        counters.add(0, head.deadline.is_some());
        for index in keys::indices(head.due(), key) {
            world::mark!("round: a key arrives with its deadline");
            rows.put(&index, &[])?;
        }
    }
    rows.known(key, before).set(value);
    Ok(())
}
