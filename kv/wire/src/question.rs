//! What one server asks a group's leader for all its connections at once: reads, scripts, and the
//! changes of awaited keys.

use crate::limits::bounded;
use crate::obstacle::Obstacle;
use crate::op::Outcome;
use crate::txn::effects::Effects;
use crate::txn::shard_read::{Claim, ShardRead};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Kind, Read, Reply};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Most questions of one request, and most keys of one message about awaited keys.
pub const MAX_QUESTIONS: usize = 1024;
/// How long a leader holds a poll of awaited keys.
pub const POLL: Duration = Duration::from_millis(500);

/// Questions that are answered in their order, each on one state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Questions {
    /// The questions.
    #[serde(deserialize_with = "bounded")]
    pub all: Vec<Question>,
    /// Most bytes of the reply to each read.
    pub limit: u64,
}

/// A question. None has an effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// A command on keys of this shard.
    Read(ShardId, Read),
    /// Like `EXISTS` of one key, but a locked key counts as one that exists.
    Probe(ShardId, Bytes),
    /// Runs programs, one after the other, on a copy of the group's keys. Their encoding is the
    /// servers' own.
    Programs(#[serde(deserialize_with = "bounded")] Vec<Bytes>),
    /// Like `Call::Look` without locks, with room for so many bytes of values.
    Look(ShardId, Box<Claim>, u64),
    /// About so many keys of these shards, from a cursor on.
    Scan(RangeInclusive<ShardId>, u64, u32, ScanFilter),
}

/// Which keys a scan returns.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanFilter {
    /// Those of this database.
    pub database: u8,
    /// Only those of this kind.
    pub kind: Option<Kind>,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuestionReply {
    /// To a read.
    Reply(Reply),
    /// To a read: the bytes of its reply, which are above the limit.
    Long(u64),
    /// The outcomes of the first programs, at least of one. If there are effects, the outcomes
    /// stand only once those are committed.
    Computed(Vec<Vec<Outcome>>, Option<Box<Effects>>),
    /// The first program cannot run in this way.
    Stopped(Obstacle),
    /// The leader lacks the source of the first program.
    NoSource,
    /// It has to wait for something, or its shard is elsewhere. It is to be asked alone.
    Open,
    /// To a look.
    Looked(Box<ShardRead>),
    /// To a scan: keys, and the next cursor unless they are the last of its shards.
    Keys(Vec<Bytes>, Option<u64>),
}

/// Changes the keys that a server awaits in a group. The leader keeps them in its memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest {
    /// A random name of the set of keys.
    pub id: u64,
    /// Counts from 1, which creates the set.
    pub number: u64,
    /// These keys count as changed.
    #[serde(deserialize_with = "bounded")]
    pub added: Vec<Bytes>,
    /// Nobody waits for these any more.
    #[serde(deserialize_with = "bounded")]
    pub removed: Vec<Bytes>,
}

/// Asks for the awaited keys that have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Poll {
    /// The set of keys.
    pub id: u64,
    /// The number of its last confirmed [`Interest`].
    pub number: u64,
    /// The number of the last change that the server has heard of.
    pub heard: u64,
}

/// The version and the kind of a key, if it holds a collection.
pub type Presence = Option<(u64, Kind)>;

/// What an awaited key holds. It is a hint: only a pop decides who gets an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AwaitedKeyState {
    /// It is like this, with so many elements.
    Here(Presence, u64),
    /// The group does not serve its shard.
    Elsewhere,
}
