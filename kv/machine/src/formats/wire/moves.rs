//! Messages between groups about migrations, on the channel `GROUP_CHANNEL`. Groups of different
//! builds talk to each other, so variants are only appended (`tests/machine/golden.rs`).

use crate::formats::chunk::Chunk;
use crate::formats::copy_passes::{Delta, Position};
use crate::formats::state::Cursor;
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use serde::{Deserialize, Serialize};
use world::codec::{encode, try_decode};

/// Most shards in one request.
pub const MAX_SHARDS: usize = 64;

/// Identifies a group. The number alone is not enough, because it could be reused on empty disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupRef {
    /// Its number.
    pub group: GroupId,
    /// Its bootstrap id.
    pub uid: u128,
}

/// A request from one group to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveCall {
    /// The group that asks.
    pub from: GroupRef,
    /// The group that is asked. Any other refuses the request.
    pub to: GroupRef,
    /// The configuration in which the shards move.
    pub num: ConfigNum,
    /// The request itself.
    pub request: MoveRequest,
}

/// The kinds of requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveRequest {
    /// The new owner, which has entered the configuration, asks for rows of a shard.
    Pull {
        /// The shard.
        shard: ShardId,
        /// The first row to return.
        from: Cursor,
    },
    /// The old owner asks which of these shards have arrived.
    Installed {
        /// The shards.
        shards: Vec<ShardId>,
    },
    /// The new owner notifies that it has committed these shards. The old owner then asks
    /// [`MoveRequest::Installed`].
    Arrived {
        /// The shards.
        shards: Vec<ShardId>,
    },
    /// The new owner asks for the size of a shard, before it asks for rows.
    Size {
        /// The shard.
        shard: ShardId,
    },
    /// [`MoveRequest::Pull`] by a group above level 2, which can take more kinds of rows.
    PullAt {
        /// The shard.
        shard: ShardId,
        /// The first row to return.
        from: Cursor,
        /// The feature level of the group that asks.
        level: u32,
    },
    /// The new owner, which has entered the configuration and is above level 2, asks for rows of a
    /// copy pass. A group without copy passes answers [`MoveReply::Malformed`].
    Copy {
        /// The shard.
        shard: ShardId,
        /// How far the new owner is.
        from: Position,
    },
    /// [`MoveRequest::Copy`] by a group above level 3, which can take more kinds of rows.
    CopyAt {
        /// The shard.
        shard: ShardId,
        /// How far the new owner is.
        from: Position,
        /// The feature level of the group that asks.
        level: u32,
    },
    /// The new owner, from level 6 on, asks for the rows of a copy pass that follow the last answer
    /// of a stream. So it can ask again before that answer has arrived. The request neither ends a
    /// pass nor freezes the shard.
    CopyOn {
        /// The shard.
        shard: ShardId,
        /// Where the rows begin, if the old owner does not know the stream.
        from: Position,
        /// The feature level of the group that asks.
        level: u32,
        /// A random number that names the stream.
        stream: u64,
    },
}

impl MoveRequest {
    /// Whether it asks for rows of a copy pass.
    pub fn is_copy(&self) -> bool {
        matches!(
            self,
            MoveRequest::Copy { .. } | MoveRequest::CopyAt { .. } | MoveRequest::CopyOn { .. }
        )
    }
}

/// The answer to a [`MoveRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveReply {
    /// To Pull: rows.
    Rows(Chunk),
    /// To Pull and Copy: the old owner has not entered the configuration yet. Ask again later.
    NotYet,
    /// To Pull and Copy: the shard is not here, or not any more.
    Gone,
    /// To Installed: the shards that have arrived.
    Installed(Vec<ShardId>),
    /// To Arrived: received.
    Noted,
    /// Only the leader can answer this. Its address, if known.
    NotLeader(Option<String>),
    /// The request is meant for another group, or the shard goes to another. The text names both.
    Refused(String),
    /// Try again later.
    Busy,
    /// The request is damaged, or this build does not know it.
    Malformed,
    /// To Size: bytes of keys and values, 0 if the shard is not here.
    Size(u64),
    /// To Copy: rows.
    Delta(Delta),
    /// To CopyAt and CopyOn: rows for several commands, of which each continues the one before. A
    /// stream that has ended has none.
    Deltas(Vec<Delta>),
}

impl MoveCall {
    /// Encodes the message.
    pub fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    /// Decodes a request. `None`: it is damaged, or this build does not know it.
    pub fn from_bytes(bytes: &[u8]) -> Option<MoveCall> {
        try_decode(bytes).ok()
    }
}

impl MoveReply {
    /// Encodes the message.
    pub fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    /// Decodes an answer. One that this build does not know becomes [`MoveReply::Malformed`].
    pub fn from_bytes(bytes: &[u8]) -> MoveReply {
        try_decode(bytes).unwrap_or(MoveReply::Malformed)
    }
}
