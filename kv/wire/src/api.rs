//! The protocol between clients and the servers of a group, and its limits.
//!
//! Programs use `kv_client::Client`, which speaks it, and need only [`Op`], [`Outcome`] and
//! the limits. Messages are encoded with postcard: the order of variants and fields is the wire
//! format.

use crate::feed::{self, FeedReply, FeedRequest};
use crate::limits::bounded;
pub use crate::op::{
    MAX_BATCH, MAX_BATCH_BYTES, MAX_FOUND_BYTES, MAX_KEY, MAX_LARGE_BYTES, MAX_LARGE_KEYS,
    MAX_STRING, MAX_VALUE, Op, Outcome, check_key, check_read, check_write,
};
use crate::step::{Step, StepReply};
use crate::txn::Call;
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use raft_api::{MemberChange, Members, Refusal, ReplicaStatus, Seq};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The channel of a server's port that takes a client's [`Request`]s.
pub const CHANNEL: u8 = 1;
/// The channel for requests between groups, which hand shards over.
pub const GROUP_CHANNEL: u8 = 2;
/// The channel for [`Request`]s of a client that cannot reach the group's leader. A follower
/// forwards the writes to the member that it takes for the leader, and returns the answer. They
/// arrive there on [`CHANNEL`], so they are forwarded at most once. Reads are not forwarded: every
/// member serves them.
pub const FORWARD_CHANNEL: u8 = 3;

/// A request to a server of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Reads a key, linearizably. Every member serves it.
    Get {
        /// The key's shard.
        shard: ShardId,
        /// The key.
        key: Bytes,
    },
    /// Opens a session on a shard.
    Open {
        /// The shard.
        shard: ShardId,
    },
    /// Closes a session.
    Close {
        /// The shard.
        shard: ShardId,
        /// The session.
        session: u64,
    },
    /// Executes operations on one shard, atomically and exactly once. Without operations it only
    /// uses up its number.
    Write {
        /// The shard of every key in `ops`.
        shard: ShardId,
        /// The session, and the write's number in it.
        seq: Seq,
        /// The operations.
        #[serde(deserialize_with = "bounded")]
        ops: Vec<Op>,
    },
    /// Asks for the group's number, bootstrap id and members, which a Join needs.
    Identify,
    /// Asks for this server's status.
    Status,
    /// Executes read-only Redis commands on one consistent state. Any member may be asked.
    Read {
        /// The shard of all keys.
        shard: ShardId,
        /// The commands.
        #[serde(deserialize_with = "bounded")]
        reads: Vec<kv_redis::Read>,
        /// Most bytes of the replies together. Longer replies are answered with only their size.
        limit: u64,
    },
    /// Lists the keys of a shard, a bounded number at a time. A key that exists throughout the scan
    /// is found. Any member may be asked.
    Scan {
        /// The shard.
        shard: ShardId,
        /// Where to begin: 0, or the last answer's `next`. The upper 32 bits are a hash slot.
        from: u64,
        /// About how many keys are wanted.
        count: u32,
    },
    /// Asks for the addresses of this server's Redis ports.
    RedisPorts,
    /// Asks the leader to hand over to this member of the group, or to any.
    Transfer {
        /// The number of the member, or `None` for any.
        to: Option<u64>,
    },
    /// Asks for the members of the group. Only the leader knows how far each has replicated.
    Members,
    /// Asks the leader to change the members.
    ChangeMembers(MemberChange),
    /// Executes a step exactly once: writes to several shards of the group, or a phase of a
    /// transaction, in one log entry. Feature level 3.
    #[doc(hidden)]
    Step {
        /// The shard that stores the session.
        shard: ShardId,
        /// The session, and the step's number in it.
        seq: Seq,
        /// The step.
        step: Arc<Step>,
    },
    /// A request that is no step, such as a batch of reads, a long poll, or a notice about a
    /// transaction. Feature level 3.
    #[doc(hidden)]
    Txn {
        /// The shard that the request is addressed to.
        shard: ShardId,
        /// The request.
        call: Box<Call>,
    },
    /// A request about the feeds of shards: their queues of key changes and pub/sub messages.
    /// Feature level 3.
    #[doc(hidden)]
    Feed(Arc<FeedRequest>),
    /// Like `Scan`, but for another database than 0, or only for keys of one kind. Feature level 3.
    #[doc(hidden)]
    ScanFiltered {
        /// The shard.
        shard: ShardId,
        /// Where to begin.
        from: u64,
        /// About how many keys to examine.
        count: u32,
        /// Which of the examined keys are returned.
        filter: ScanFilter,
    },
}

#[doc(hidden)]
pub use crate::question::ScanFilter;

impl Request {
    /// For how long a server may hold the request open, if it is a long poll. `None` for other
    /// requests.
    #[doc(hidden)]
    pub fn hold(&self) -> Option<Duration> {
        match self {
            Request::Feed(request) => request.call.pulls().map(|_| feed::HOLD),
            Request::Txn { call, .. } => match **call {
                Call::Poll(_) => Some(crate::question::POLL),
                _ => None,
            },
            _ => None,
        }
    }
}

/// The answer of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// To Get: the value, or `None` when the key does not exist.
    Value(Option<Bytes>),
    /// To Open: the id of the new session.
    Session(u64),
    /// To Close.
    Closed,
    /// To Write: one outcome per operation.
    Written(Vec<Outcome>),
    /// This group does not serve the shard. Nothing happened, and the write's number was not used.
    WrongGroup {
        /// The configuration that this group is in.
        config: ConfigNum,
        /// The group that serves the shard or soon will, as far as this group knows.
        owner: Option<GroupId>,
    },
    /// The session refuses the write. Its number was not used.
    Refused(Refusal),
    /// The request itself is invalid: it exceeds a limit, or has a key of another shard. Nothing
    /// happened.
    Invalid(String),
    /// This member is not the leader. Nothing happened. The leader's node id and address, if known.
    NotLeader(Option<(u64, String)>),
    /// The server cannot serve the request at the moment. Nothing happened.
    Busy,
    /// The server does not know the outcome of the write. Repeat it under the same number.
    Unknown,
    /// To Identify.
    Identity {
        /// The group's number.
        group: GroupId,
        /// The bootstrap id: a random number that identifies the group's data. `None` until the
        /// group's first log entry is committed.
        uid: Option<u128>,
        /// The addresses of the group's members.
        servers: Vec<String>,
    },
    /// To Status.
    Status(Box<KvStatus>),
    /// The server could not decode the request, or its version does not know it.
    Malformed(String),
    /// To Write: a disk is nearly full, and the write stores something. Nothing happened, and the
    /// write's number was not used.
    Full(String),
    /// To Read: one reply per command.
    Replies(Vec<kv_redis::Reply>),
    /// To Read: the replies exceed the limit, and have this many bytes.
    Long(u64),
    /// To Scan.
    Keys {
        /// Keys that exist.
        keys: Vec<Bytes>,
        /// Where the next request begins; `None`: these were the shard's last.
        next: Option<u64>,
    },
    /// To RedisPorts.
    RedisPorts {
        /// The server's number in its group.
        node: u64,
        /// The leader of the group, as far as the server knows.
        leader: Option<u64>,
        /// The Raft term of that leader.
        term: u64,
        /// The server's cluster port, for clients that know where keys are, as "host:port".
        redis: Option<String>,
        /// The server's proxy port, for any client, as "host:port".
        proxy: Option<String>,
        /// The number of keys that the server's group serves.
        keys: u64,
    },
    /// To Transfer: the member that leads now.
    Leader(u64),
    /// To Members.
    Members(Members),
    /// To ChangeMembers: the change is committed, and concerns the member with this number.
    Member(u64),
    /// To Step and Txn.
    #[doc(hidden)]
    StepReply(StepReply),
    /// To Feed: the answers of the shards that are served here, at least one.
    #[doc(hidden)]
    Feed(Vec<(ShardId, FeedReply)>),
}

/// The state of a shard in one group. `kv/docs/shards.md` has the transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardState {
    /// The group has no copy.
    Absent,
    /// The group is fetching the shard from its previous owner.
    Arriving,
    /// The group owns and serves the shard.
    Serving,
    /// Another group owns the shard by now. This one serves it until the new owner asks for it, and
    /// keeps its copy until the new owner has committed all of it.
    Leaving,
    /// No group owns the shard. This one keeps the data.
    Held,
}

/// The status of one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvStatus {
    /// The status of the server's Raft replica.
    pub replica: ReplicaStatus,
    /// The configuration that the group is in.
    pub config: ConfigNum,
    /// The shards of which the group has a copy.
    pub shards: Vec<ShardStatus>,
    /// Bytes of handed-off shards that are not deleted yet.
    pub sweeping: u64,
    /// Copies of handed-off shards that are not deleted yet, copies without keys included.
    pub dead: u64,
    /// The server's cluster port, for clients that know where keys are, as "host:port".
    pub redis: Option<String>,
    /// The server's proxy port, for any Redis client, as "host:port".
    pub redis_proxy: Option<String>,
}

/// One copy of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStatus {
    /// The shard.
    pub shard: ShardId,
    /// The shard's state in this group.
    pub state: ShardState,
    /// The configuration in which the group got the copy.
    pub incarnation: ConfigNum,
    /// True when the copy is leaving and accepts no more operations.
    pub frozen: bool,
    /// The group that the shard comes from or goes to, if it is moving.
    pub peer: Option<GroupId>,
    /// Number of keys.
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(ops: usize) -> Result<Request, world::codec::Undecodable> {
        let op = Op::Delete { key: Bytes::new() };
        let seq = Seq {
            session: 1,
            seq: 1,
            acked: 0,
        };
        let request = Request::Write {
            shard: 0,
            seq,
            ops: vec![op; ops],
        };
        postcard::from_bytes(&postcard::to_vec(&request).expect("plain data"))
    }

    #[test]
    fn a_frame_of_tiny_operations_is_not_read_to_its_end() {
        assert!(
            matches!(write(MAX_BATCH + 1), Ok(Request::Write { ops, .. }) if ops.len() > MAX_BATCH)
        );
        assert!(write(4 * MAX_BATCH + 1).is_err());
    }
}
