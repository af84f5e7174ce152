//! The formats of feature level 1, which the first release (df87bec) began.
//!
//! Its rows differ from those of level 2:
//!
//! | | level 1 | level 2 |
//! |---|---|---|
//! | the row of a key | `copy 6b key`, with the bare value | has a place, a header, and pieces |
//! | the cursor of a move | a row, and an offset in its value | a row |
//! | the row of a shard | has no counter of versions | |

use super::row::Row;
use super::state::{Cursor, ShardRow};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_wire::api::ShardState;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};
use world::codec::{decode, encode, try_decode};

/// The feature level of the first release.
pub const LEVEL_1: u32 = 1;

/// The first byte of `Command::Install`, the one command that has other fields at level 1.
pub(crate) const INSTALL: u8 = 7;

#[derive(Deserialize)]
pub(crate) struct Install {
    pub(crate) shard: ShardId,
    pub(crate) num: ConfigNum,
    pub(crate) from: OldCursor,
    pub(crate) pieces: Vec<Piece>,
    pub(crate) next: Option<OldCursor>,
}

/// A row, or a part of its value.
#[derive(Deserialize)]
pub(crate) struct Piece {
    /// Without the prefix of the copy.
    pub(crate) key: Bytes,
    pub(crate) offset: u64,
    pub(crate) value: Bytes,
}

/// A position in the rows of a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct OldCursor {
    pub(crate) key: Bytes,
    /// Bytes of the row's value before the position.
    pub(crate) offset: u64,
}

impl OldCursor {
    /// How it is kept in a [`ShardRow`] in memory, until the conversion starts the move again.
    pub(crate) fn packed(&self) -> Cursor {
        match *self == OldCursor::default() {
            true => Cursor::default(),
            false => Cursor { key: encode(self) },
        }
    }
}

#[derive(Serialize, Deserialize)]
enum OldShardRow {
    V1 {
        state: ShardState,
        incarnation: ConfigNum,
        frozen: bool,
        frozen_ms: u64,
        peer: Option<GroupId>,
        peer_uid: Option<u128>,
        cursor: OldCursor,
    },
}

/// Encodes the row of a shard in the format of a group of this level.
pub(crate) fn encode_shard(level: u32, row: &ShardRow) -> Vec<u8> {
    if level != LEVEL_1 {
        return row.to_row();
    }
    let old = OldShardRow::V1 {
        state: row.state,
        incarnation: row.incarnation,
        frozen: row.frozen,
        frozen_ms: row.frozen_ms,
        peer: row.peer,
        peer_uid: row.peer_uid,
        cursor: decode(&row.cursor.key).unwrap_or_default(),
    };
    encode(&old).into()
}

/// The reverse of [`encode_shard`].
pub(crate) fn decode_shard(level: u32, rows: &Rows, bytes: &[u8]) -> Result<ShardRow, StoreError> {
    if level != LEVEL_1 {
        return ShardRow::from_row(bytes);
    }
    let OldShardRow::V1 {
        state,
        incarnation,
        frozen,
        frozen_ms,
        peer,
        peer_uid,
        cursor,
    } = try_decode(bytes)
        .map_err(|error| rows.damaged(format_args!("a shard's row of level 1: {error}")))?;
    Ok(ShardRow {
        state,
        frozen,
        frozen_ms,
        peer,
        peer_uid,
        cursor: cursor.packed(),
        ..ShardRow::serving(incarnation)
    })
}
