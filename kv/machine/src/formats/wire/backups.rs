//! The messages of backups and restores, on channel [`CHANNEL`] of a kv server.
//!
//! They are encoded with postcard: the order of variants and fields is the wire format.

use crate::formats::archive::{Compared, Wanted};
use crate::formats::backup::{BackupStepReply, History, Step};
use crate::formats::record::{Batch, Mark};
use crate::formats::txn::Unfinished;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use serde::{Deserialize, Serialize};
use world::codec::{decode_versioned, encode_versioned};

/// The channel of a kv server's port that takes [`Request`]s.
pub const CHANNEL: u8 = 7;

/// A request to a member of a group. To repeat any is safe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Asks any member for its [`MemberStatus`].
    Status,
    /// Asks the leader to commit a step. It sets the wall-clock time in it.
    Step(Step),
    /// Asks any member to go on keeping the state of a hold.
    Keep {
        /// The id of the backup.
        id: u128,
        /// The log index of its hold.
        index: u64,
    },
    /// Asks any member for keys of the state of a hold.
    Read {
        /// The id of the backup.
        id: u128,
        /// The log index of its hold.
        index: u64,
        /// The shard.
        shard: ShardId,
        /// The key that they follow. `None`: the first ones.
        after: Option<Mark>,
    },
    /// Asks any member for the transactions in the state of a hold.
    Unfinished {
        /// The id of the backup.
        id: u128,
        /// The log index of its hold.
        index: u64,
        /// How many items the caller has.
        from: usize,
    },
    /// Asks any member what has changed between the states of two holds.
    Edits(Box<Wanted>),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// To Status.
    Status(MemberStatus),
    /// To Step.
    StepReply(BackupStepReply),
    /// To Keep.
    Kept,
    /// To Read.
    Batch(Batch),
    /// To Keep, Read and Edits: this member does not have that state, and never will again.
    Gone,
    /// This member does not lead, lags, or does not know what became of the step.
    NotNow,
    /// To Step: the group is at this feature level, which is too low.
    Level(u32),
    /// Nothing happened, for this reason.
    Failed(String),
    /// To Unfinished. Empty: there are no more.
    Unfinished(Vec<Unfinished>),
    /// To Edits.
    Compared(Compared),
}

/// What a member says about itself. It may lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The bootstrap id of its group.
    pub uid: Option<u128>,
    /// It takes itself for the leader.
    pub leads: bool,
    /// What its group knows of backups and restores.
    pub history: History,
}

impl Request {
    /// The body of a call.
    pub fn to_bytes(&self) -> Bytes {
        encode_versioned(self)
    }

    /// Decodes the body of a call. `None`: this version does not know it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Request> {
        decode_versioned(bytes)
    }
}

impl Response {
    /// The body of a reply.
    pub fn to_bytes(&self) -> Bytes {
        encode_versioned(self)
    }

    /// Decodes the body of a reply. `None`: the server does not know this channel.
    pub fn from_bytes(bytes: &[u8]) -> Option<Response> {
        decode_versioned(bytes)
    }
}
