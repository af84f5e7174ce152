//! Converts the rows of level 1 into those of level 2.
//!
//! Old and new rows of keys share a range, and cannot be told apart by their bytes. So each row is
//! moved twice while one cursor passes over all copies in the order of their rows:
//!
//! | rows at the cursor | what a step does with them |
//! |---|---|
//! | `6b`, old keys | writes their new rows under `6c`, and the pieces of long values |
//! | `6c` | moves them to `6b`, which is empty by then, and which the cursor has passed |
//! | pieces, sessions | passes them |
//! | of an Arriving shard | deletes them: the move starts again, in the new order of keys |
//! | of a copy that was handed off | passes them: a sweep deletes rows of any kind |
//!
//! All members must take the same steps. So their sizes are part of the format.

use crate::features::keys::Keys;
use crate::features::shards::Shards;
use crate::formats::keys::{self, CONVERSION, COPY_LEN, DATA};
use crate::formats::state::{Counters, Cursor};
use crate::formats::value::{Head, PIECE_BYTES, Stored};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_wire::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};
use world::codec::{encode, try_decode};

/// Most rows of one step.
const STEP_ROWS: usize = 2048;
/// A step ends when it has read this many bytes of rows.
const STEP_BYTES: usize = 256 << 10;
/// First byte after the prefix of a copy: new rows of keys that wait for the old ones to be gone.
const STAGED: u8 = DATA + 1;

/// The row [`CONVERSION`].
#[derive(Serialize, Deserialize)]
enum Versioned {
    V1(Progress),
}

#[derive(Serialize, Deserialize)]
struct Progress {
    /// The cursor.
    from: Bytes,
    /// How often the row of a key was moved.
    moves: u64,
}

fn progress(rows: &Rows) -> Result<Progress, StoreError> {
    let Some(row) = rows.get(CONVERSION)? else {
        let from = Bytes::copy_from_slice(&keys::all_copies().0);
        return Ok(Progress { from, moves: 0 });
    };
    match try_decode(&row) {
        Ok(Versioned::V1(progress)) => Ok(progress),
        Err(error) => Err(rows.damaged(format_args!("the row of the conversion: {error}"))),
    }
}

/// How far the conversion is, in keys.
pub(crate) fn converted(rows: &Rows) -> Result<u64, StoreError> {
    Ok(progress(rows)?.moves / 2)
}

/// What becomes of the rows of one kind in one copy.
#[derive(Clone, Copy, PartialEq)]
enum Action {
    Stage,
    Unstage,
    Delete,
    Pass,
}

/// Takes one step. The last one raises the level.
pub(crate) fn convert_some(
    shards: &mut Shards,
    keys: &mut Keys,
    rows: &mut Rows,
    at: LogPosition,
) -> Result<(), StoreError> {
    let Progress {
        mut from,
        mut moves,
    } = progress(rows)?;
    let (mut rows_left, mut bytes_left) = (STEP_ROWS, STEP_BYTES);
    while rows_left > 0 && bytes_left > 0 {
        let Some((first, value)) = rows.range(&from, &keys::all_copies().1, 1, 1)?.pop() else {
            return reach_level_2(shards, keys, rows, at);
        };
        let kind = first.get(COPY_LEN).filter(|kind| **kind < u8::MAX);
        let (Some((shard, incarnation)), Some(&kind)) = (keys::copy_of(&first), kind) else {
            return Err(rows.damaged(format_args!("a row of no known kind: {first:02x?}")));
        };
        let end = [&first[..COPY_LEN], &[kind + 1]].concat();
        let action = action(shards, shard, incarnation, kind);
        if action == Action::Pass {
            rows_left -= 1;
            bytes_left = bytes_left.saturating_sub(first.len() + value.len());
            from = end.into();
            continue;
        }
        for (row, value) in rows.range(&first, &end, rows_left, bytes_left)? {
            rows_left -= 1;
            bytes_left = bytes_left.saturating_sub(row.len() + value.len());
            from = [&row[..], &[0]].concat().into();
            // No lookups: beside a value of megabytes, each would read that again.
            rows.known(&row, Some(value.clone())).remove();
            match action {
                Action::Stage => stage(
                    rows,
                    shard,
                    incarnation,
                    &row[COPY_LEN + 1..],
                    value,
                    at.index,
                ),
                Action::Unstage => {
                    let row = [&row[..COPY_LEN], &[DATA], &row[COPY_LEN + 1..]].concat();
                    rows.known(&row, None).set(value);
                }
                Action::Delete | Action::Pass => continue,
            }
            moves += 1;
        }
    }
    world::mark!("upgrade: a step of the conversion is not the last");
    rows.put(
        CONVERSION,
        &encode(&Versioned::V1(Progress { from, moves })),
    )
}

fn action(shards: &Shards, shard: ShardId, incarnation: ConfigNum, kind: u8) -> Action {
    let row = shards.get(shard);
    match (row.filter(|row| row.incarnation == incarnation), kind) {
        (None, _) => Action::Pass,
        (Some(row), _) if row.state == ShardState::Arriving => Action::Delete,
        (_, DATA) => Action::Stage,
        (_, STAGED) => Action::Unstage,
        _ => Action::Pass,
    }
}

/// Stores the rows of the shards anew, and the level.
fn reach_level_2(
    shards: &mut Shards,
    keys: &mut Keys,
    rows: &mut Rows,
    at: LogPosition,
) -> Result<(), StoreError> {
    let all: Vec<ShardId> = shards.iter().map(|(shard, _)| *shard).collect();
    for shard in all {
        let here = shards.row_mut(shard);
        // No key has a higher version than the index of this step.
        here.changes = if here.frozen { at.index } else { 0 };
        if here.state == ShardState::Arriving {
            here.cursor = Cursor::default();
            keys.insert(shard, Counters::default());
            keys.put_counters(rows, shard)?;
        }
        shards.put_again(rows, shard)?;
    }
    rows.delete(CONVERSION)?;
    shards.leave_level_1(rows)
}

/// Writes the new rows of a key, with the version `change`.
fn stage(
    rows: &mut Rows,
    shard: ShardId,
    incarnation: ConfigNum,
    key: &[u8],
    value: Bytes,
    change: u64,
) {
    let value = match value.len() {
        0..=PIECE_BYTES => Stored::Whole(value),
        len => {
            for (piece, number) in value.chunks(PIECE_BYTES).zip(0..) {
                let row = keys::piece(shard, incarnation, key, number);
                rows.known(&row, None).set(Bytes::copy_from_slice(piece));
            }
            Stored::Pieces(len)
        }
    };
    let head = Head {
        change,
        noticed: None,
        deadline: None,
        unix_ms: None,
        value,
    };
    let mut row = keys::data(shard, incarnation, key);
    row[COPY_LEN] = STAGED;
    rows.known(&row, None).set(head.to_row());
}
