//! A move in rounds, from level 3 on: the shard is copied while it is served, and frozen only for
//! the last few rows.
//!
//! ```text
//!   old owner   Turn             Turn        Turn      Turn (last)
//!   serves      ├──journal 1─────┼─journal 2─┼─journal 3─┤ frozen
//!   sends       └─round 0────────┴─round 1───┴─round 2───┴─round 3─▶ the new owner serves
//!                 all rows         the rows that the journal of the round names
//! ```
//!
//! The journal is part of the old owner's state. It has the keys of the rows that changed, and a
//! round sends what those rows hold when they are read. A round is read only after the [`Turn`]
//! that ends its journal. So whichever member reads it, and however late it arrives, every later
//! change of a row is in a later journal. Between two rounds the new copy is of no single moment.
//!
//! Rows travel unchanged. The new copy continues the [time](super::state::ShardRow::time) of the
//! old one, which runs on after the freeze. So a key that has expired there stays expired.
//!
//! An *attempt* ends with its journal: at a flush, at the journal's limit, and at a
//! [`Freeze`](super::command::Command::Freeze). The next one begins with an empty copy.

use super::state::{Cursor, ShardRow};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use serde::{Deserialize, Serialize};

/// This round is the last, however long its journal is.
pub const MAX_ROUNDS: u8 = 16;
/// After this many attempts the shard is frozen for its whole copy.
pub const MAX_ATTEMPTS: u8 = 8;
/// The attempt of a copy that is frozen without a journal. Round 0 is its last.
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
    /// The round.
    pub round: u8,
    /// The row within it.
    pub cursor: Cursor,
}

impl Position {
    /// The first row of a round.
    pub fn start(attempt: u8, round: u8) -> Position {
        let cursor = Cursor::default();
        Position {
            attempt,
            round,
            cursor,
        }
    }
}

/// Ends the journal of a round. For round 0, which has none, it begins an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// The shard.
    pub shard: ShardId,
    /// The configuration in which it leaves.
    pub num: ConfigNum,
    /// The last attempt that has begun.
    pub attempt: u8,
    /// The round.
    pub round: u8,
    /// No journal follows: the shard is frozen. Never for round 0.
    pub last: bool,
}

/// Consecutive rows of a round, within the limits of a chunk.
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
    /// More rows, of this round or of the next.
    At(Position),
    /// Nothing: the old copy is frozen, and these were the last rows of its last round.
    End {
        /// The highest version that a key of the shard can have.
        changes: u64,
        /// The time of day at the freeze, or 0 if the old owner does not keep it.
        unix_ms: u64,
    },
}

impl Delta {
    /// Bytes of the keys and values of its rows.
    pub fn bytes(&self) -> usize {
        self.rows.iter().map(row_bytes).sum()
    }
}

pub(crate) fn row_bytes((key, value): &(Bytes, Option<Bytes>)) -> usize {
    key.len() + value.as_ref().map_or(0, Bytes::len)
}

impl ShardRow {
    /// The first row that an Arriving shard lacks.
    pub(crate) fn position(&self) -> Position {
        Position {
            attempt: self.rounds.attempt,
            round: self.rounds.round,
            cursor: self.cursor.clone(),
        }
    }
}
