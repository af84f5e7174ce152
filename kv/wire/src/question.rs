//! Requests to a group's leader that need no log entry.
//!
//! A server's engine batches the reads and scripts of all its connections into one [`Questions`],
//! and the leader answers each with a [`QuestionReply`]. [`Interest`] and [`Poll`] serve blocking
//! commands such as `BLPOP`: the server registers the keys that its clients await, and long-polls
//! for their changes.

use crate::limits::bounded;
use crate::obstacle::Obstacle;
use crate::op::Outcome;
use crate::txn::effects::Effects;
use crate::txn::shard_read::{Claim, ShardRead};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{KeyList, Kind, Read, Reply};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Most questions of one request, and most keys of one message about awaited keys.
pub const MAX_QUESTIONS: usize = 1024;
/// How long a leader holds a [`Poll`] open when no awaited key changes.
pub const POLL: Duration = Duration::from_millis(500);

/// A batch of questions. They are answered in order, each from one consistent state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Questions {
    #[serde(deserialize_with = "bounded")]
    pub questions: Vec<Question>,
    /// Most bytes of the reply to each read. From level 6 on, a read of several keys has as many
    /// for each key, up to a limit of the group.
    pub limit: u64,
}

/// One request in a batch of [`Questions`]. No question changes any data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Executes a read-only command whose first key is of this shard. From level 6 on, the others
    /// may be of any shards of the group. A leader may answer by its lease, so this is only for a
    /// reply that goes to a client.
    Read(ShardId, Read),
    /// Like `EXISTS` of one key, but a locked key counts as one that exists, so it never waits. A
    /// blocking pop asks this first, so that an empty key costs no log entry.
    Probe(ShardId, Bytes),
    /// Executes scripts and `MULTI`s optimistically, one after the other, on a private copy of the
    /// group's keys. Each is an encoded [`EncodedProgram`](crate::program::EncodedProgram).
    Programs(#[serde(deserialize_with = "bounded")] Vec<Bytes>),
    /// Reads the states of the claim's keys for a transaction that takes no locks. The number is
    /// the most bytes of values in the answer.
    ReadKeys(ShardId, Box<Claim>, u64),
    /// Lists keys of these shards. The numbers are the cursor to start from, and about how many
    /// keys are wanted.
    Scan(RangeInclusive<ShardId>, u64, u32, ScanFilter),
    /// Like [`Question::Read`], but also asks for the versions of the command's keys. Level 6.
    VersionedRead(ShardId, Read),
    /// Asks for the versions of keys in any shards of the group. Level 6.
    Versions(#[serde(deserialize_with = "bounded")] Vec<Bytes>),
}

impl Question {
    /// The keys of a read, or those whose versions are asked for. Other questions yield none.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        // Keys that lie side by side are not listed, which would take an allocation for many.
        let (adjacent, listed): (&[Bytes], _) = match self {
            Question::Read(_, read) | Question::VersionedRead(_, read) => match read {
                Read::Get(key) => (std::slice::from_ref(key), KeyList::new()),
                Read::GetAll(keys) | Read::Exists(keys) | Read::Touch(keys) => {
                    (&keys[..], KeyList::new())
                }
                read => (&[], read.key_list()),
            },
            Question::Versions(keys) => (&keys[..], KeyList::new()),
            _ => (&[], KeyList::new()),
        };
        adjacent.iter().chain(listed)
    }
}

/// The [versions](crate::txn::KeyState::version) of keys, in the order of [`Question::keys`].
pub type KeyVersions = SmallVec<u64, 2>;

/// Which keys a scan returns.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanFilter {
    /// Only keys of this database are returned.
    pub database: u8,
    /// Only keys of this kind are returned. `None` allows every kind.
    pub kind: Option<Kind>,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuestionReply {
    /// To a read or a probe: the command's reply.
    Reply(Reply),
    /// To a read whose reply exceeds [`Questions::limit`]: the size of that reply in bytes.
    Long(u64),
    /// To programs: the outcomes of the first ones, at least of one. If there are [`Effects`], a
    /// read set and a write set, the outcomes are valid only once the caller has committed those.
    /// No quorum may have confirmed their leader.
    Computed(Vec<Vec<Outcome>>, Option<Box<Effects>>),
    /// The leader cannot execute the first program optimistically, for this reason.
    Stopped(Obstacle),
    /// The leader does not have the script source of the first program.
    NoSource,
    /// The question is not answered: it would have to wait, or its shard is in another group. The
    /// caller must send it as a request of its own.
    AskAlone,
    /// To [`Question::ReadKeys`].
    KeysRead(Box<ShardRead>),
    /// To a scan: the keys, and the next cursor. `None` means that its shards have no further keys.
    Keys(Vec<Bytes>, Option<u64>),
    /// To [`Question::VersionedRead`]: the command's reply, and the versions of all its keys in the
    /// same state.
    Versioned(Reply, KeyVersions),
    /// To [`Question::Versions`]: the versions of the first keys. They end before a key that is
    /// locked or in another group, or whose version does not tell what it holds.
    Versions(KeyVersions),
}

impl QuestionReply {
    /// The command's reply, if this is the answer to a read and has one.
    #[inline]
    pub fn reply(&self) -> Option<&Reply> {
        match self {
            QuestionReply::Reply(reply) | QuestionReply::Versioned(reply, _) => Some(reply),
            _ => None,
        }
    }
}

/// Updates the set of keys that a server awaits in a group. The leader keeps the set only in
/// memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest {
    /// The random id of the set.
    pub id: u64,
    /// The sequence number of this update. Number 1 creates the set.
    pub number: u64,
    /// Keys to add. They count as changed, so the next [`Poll`] reports their state.
    #[serde(deserialize_with = "bounded")]
    pub added: Vec<Bytes>,
    /// Keys for which nobody waits any more.
    #[serde(deserialize_with = "bounded")]
    pub removed: Vec<Bytes>,
}

/// A long poll for the awaited keys that have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Poll {
    /// The [`Interest::id`] of the set of keys.
    pub id: u64,
    /// The number of the set's last confirmed [`Interest`].
    pub number: u64,
    /// The number of the last change that the server has received. The leader keeps later ones, so
    /// a lost answer loses no change.
    pub last_change: u64,
}

/// The version and the kind of a key that holds a collection, or `None` for any other key.
pub type Presence = Option<(u64, Kind)>;

/// What an awaited key holds. This is only a hint: a pop decides who gets an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AwaitedKeyState {
    /// The group serves the key: its presence, and the number of its elements.
    Here(Presence, u64),
    /// The group does not serve the key's shard.
    Elsewhere,
}
