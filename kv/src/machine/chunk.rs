//! Chunks: the rows of a shard on their way from one group to another. A chunk has a bounded number
//! of rows of keys, pieces and sessions, in their order. No row is longer than a chunk.
//!
//! The log times of two groups are unrelated. So a deadline travels as the time that was left when
//! the copy was frozen, and that time starts again in the new group. A key lives longer by the
//! duration of the move, never shorter. The index of deadlines is not sent, but built from the rows
//! of keys.

use super::keys::{self, DATA, DEADLINES, PIECES, SESSIONS};
use super::state::{Counters, Cursor, ShardRow};
use super::value::{Head, PIECE_BYTES, Stored};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use raft::session;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};

/// Most bytes of rows in one chunk. The longest rows have a key of 64 KiB, and a stored reply of
/// 64 KiB or a piece of a value.
pub const CHUNK_BYTES: usize = 240 << 10;
/// Most rows in one chunk.
pub const CHUNK_ROWS: usize = 1024;
/// Highest version that is accepted from another group. No shard gets near it, and versions must
/// still be able to rise.
const MAX_CHANGES: u64 = u64::MAX / 2;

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

/// Replaces the deadline in the row of a key by the time that is left at `now_ms`.
fn outgoing(value: &Bytes, now_ms: u64) -> Result<Bytes, String> {
    let mut head = Head::from_row(value)?;
    let Some(deadline) = head.deadline else {
        return Ok(value.clone());
    };
    head.deadline = Some(deadline.saturating_sub(now_ms));
    Ok(head.to_row())
}

/// Reads a chunk of a frozen copy: one row, and more up to `max_bytes`. Times are relative to the
/// freeze, so all members of the group send the same rows at any time.
pub fn export(
    rows: &Rows,
    shard: ShardId,
    here: &ShardRow,
    from: &Cursor,
    max_bytes: usize,
) -> Result<Chunk, StoreError> {
    let behind_deadlines = [DEADLINES + 1];
    let first = from.key.as_ref().max(&behind_deadlines[..]);
    let start = [&keys::copy(shard, here.incarnation)[..], first].concat();
    let end = keys::copy_end(shard, here.incarnation);
    let found = rows.range(&start, &end, CHUNK_ROWS, max_bytes)?;
    let mut chunk = Chunk {
        rows: Vec::with_capacity(found.len()),
        changes: here.changes,
        next: None,
    };
    let behind = found.last().map(|(row, _)| [&row[..], &[0]].concat());
    for (row, value) in found {
        let key = row.slice(keys::COPY_LEN..);
        let value = match key.first() {
            Some(&SESSIONS) => {
                session::outgoing(&key[1..], &value, here.frozen_ms).map_err(|refusal| {
                    rows.damaged(format_args!("session row {row:02x?}: {refusal:?}"))
                })?
            }
            Some(&DATA) => {
                outgoing(&value, here.frozen_ms).map_err(|reason| rows.damaged(reason))?
            }
            _ => value,
        };
        chunk.rows.push(CopiedRow { key, value });
    }
    if let Some(behind) = behind
        && !rows.range(&behind, &end, 1, 1)?.is_empty()
    {
        if chunk.rows.last().is_some_and(|row| row.key[0] == PIECES) {
            world::mark!("move: a long value lies across chunks");
        }
        let key = Bytes::from(behind).slice(keys::COPY_LEN..);
        chunk.next = Some(Cursor { key });
    }
    Ok(chunk)
}

/// Checks that a row of a chunk can be decoded, and that its key fits to it.
fn check_row(row: &CopiedRow, changes: u64, now_ms: u64) -> Result<(), String> {
    match row.key.first() {
        Some(&DATA) => {
            let head = Head::from_row(&row.value)?;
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
        _ => return Err("a row of no known kind".to_owned()),
    }
    Ok(())
}

/// Checks that a chunk can be installed at a cursor.
///
/// # Errors
/// The reason says what is wrong with the chunk.
pub fn check(from: &Cursor, chunk: &Chunk, now_ms: u64) -> Result<(), String> {
    if chunk.changes > MAX_CHANGES {
        return Err("more changes than can be".to_owned());
    }
    let mut last: Option<&Bytes> = None;
    for row in &chunk.rows {
        if last.is_some_and(|last| *last >= row.key) || row.key < from.key {
            return Err("rows out of order".to_owned());
        }
        check_row(row, chunk.changes, now_ms)?;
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
            Ok(Stored::Whole(value)) => length(key) + value.len(),
            _ => length(key),
        },
        Some(&PIECES) => value.len(),
        _ => 0,
    };
    bytes as u64
}

/// Installs a chunk that has passed [`check`].
pub fn install(
    rows: &mut Rows,
    shard: ShardId,
    incarnation: ConfigNum,
    chunk: &Chunk,
    now_ms: u64,
    counters: &mut Counters,
) -> Result<(), StoreError> {
    let prefix = keys::copy(shard, incarnation);
    for row in &chunk.rows {
        let kind = row.key.first();
        let key = [&prefix[..], &row.key].concat();
        // Copied, because the slice would keep the whole chunk in memory.
        let mut value = Bytes::copy_from_slice(&row.value);
        if kind == Some(&SESSIONS) {
            world::mark!("move: a session arrives with its shard");
            value = session::incoming(&row.key[1..], &row.value, now_ms)
                .map_err(|refusal| rows.damaged(format_args!("session row: {refusal:?}")))?;
        } else if kind == Some(&DATA) {
            let mut head = Head::from_row(&value).map_err(|reason| rows.damaged(reason))?;
            if let Some(left) = head.deadline {
                world::mark!("move: a key arrives with its deadline");
                let deadline = now_ms.saturating_add(left);
                head.deadline = Some(deadline);
                value = head.to_row();
                rows.put(&keys::deadline(shard, incarnation, deadline, &key), &[])?;
            }
        }
        counters.keys += u64::from(kind == Some(&DATA));
        counters.bytes += counted(&row.key, &value);
        rows.entry(&key)?.set(value);
    }
    Ok(())
}
