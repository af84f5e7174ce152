//! A move in copy passes, from level 3 on: the shard is copied while it is served, and frozen only
//! for the last few rows.
//!
//! ```text
//!   old owner   Turn             Turn        Turn      Turn (last)
//!   serves      ├──journal 1─────┼─journal 2─┼─journal 3─┤ frozen
//!   sends       └─pass 0─────────┴─pass 1────┴─pass 2────┴─pass 3──▶ the new owner serves
//!                 all rows         the rows that the journal of the pass names
//! ```
//!
//! The journal is part of the old owner's state. It has the keys of the rows that changed, and a
//! pass sends what those rows hold when they are read. A pass is read only after the [`Turn`] that
//! ends its journal. So whichever member reads it, and however late it arrives, every later change
//! of a row is in a later journal. Between two passes the new copy is of no single moment.
//!
//! Rows are sent unchanged. The new copy continues the [time](super::state::ShardRow::time) of the
//! old one, which runs on after the freeze. So a key that has expired there stays expired.
//!
//! An *attempt* ends with its journal: at a flush, at the journal's limit, and at a
//! [`Freeze`](super::command::Command::Freeze). The next one begins with an empty copy.

use super::state::{Cursor, ShardRow};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use serde::{Deserialize, Serialize};

/// The copy pass with this number is the last, however long its journal is.
pub const MAX_PASSES: u8 = 16;
/// After this many attempts the shard is frozen for its whole copy.
pub const MAX_ATTEMPTS: u8 = 8;
/// The attempt of a copy that is frozen without a journal. Pass 0 is its last.
pub const FROZEN_FIRST: u8 = u8::MAX;
/// A journal is dropped when it has more bytes than this, and more than its shard. That happens
/// while the new owner is down.
pub const LEAST_JOURNAL_LIMIT: u64 = kv_thresholds::Threshold::JournalBytes.usual() as u64;
/// No shard has changed this often, or has had this many sessions.
pub const LOST_CHANGES: u64 = 1 << 48;

/// The first row that the new owner lacks. Later positions are greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The attempt. 0: none has begun, and the cursor is that of [chunks](super::chunk).
    pub attempt: u8,
    /// The number of the copy pass.
    pub pass: u8,
    /// The row within that pass.
    pub cursor: Cursor,
}

impl Position {
    /// The first row of a copy pass.
    pub fn start(attempt: u8, pass: u8) -> Position {
        let cursor = Cursor::default();
        Position {
            attempt,
            pass,
            cursor,
        }
    }
}

/// Ends the journal of a copy pass. For pass 0, which has none, it begins an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// The shard.
    pub shard: ShardId,
    /// The configuration in which it leaves.
    pub num: ConfigNum,
    /// The last attempt that has begun.
    pub attempt: u8,
    /// The number of the copy pass whose journal ends.
    pub pass: u8,
    /// No journal follows: the shard is frozen. Never for pass 0.
    pub last: bool,
}

/// Consecutive rows of a copy pass, within the limits of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// Where they begin.
    pub from: Position,
    /// Their keys without the prefix of the copy, in order, and their values. `None`: the row is
    /// deleted.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
    /// The time of the old copy when they were read, milliseconds.
    pub time_ms: u64,
    /// What follows.
    pub next: Next,
}

/// What follows a [`Delta`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// More rows, of this copy pass or of the next.
    At(Position),
    /// Nothing: the old copy is frozen, and these were the last rows of its last copy pass.
    End {
        /// The highest version that a key of the shard can have.
        changes: u64,
        /// The wall-clock time at the freeze, or 0 if the old owner does not keep it.
        unix_ms: u64,
    },
}

impl Delta {
    /// Bytes of the keys and values of its rows.
    pub fn bytes(&self) -> usize {
        let rows = self.rows.iter();
        rows.map(|(key, value)| row_bytes(key, value.as_ref()))
            .sum()
    }
}

/// The bytes that one row counts in a [`Delta`]. `value` is `None` if the row is deleted.
pub(crate) fn row_bytes(key: &[u8], value: Option<&Bytes>) -> usize {
    key.len() + value.map_or(0, Bytes::len)
}

impl ShardRow {
    /// The first row that an Arriving shard lacks.
    pub(crate) fn position(&self) -> Position {
        Position {
            attempt: self.copy_passes.attempt,
            pass: self.copy_passes.pass,
            cursor: self.cursor.clone(),
        }
    }
}
