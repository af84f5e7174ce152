//! The messages of release df87bec, for programs that speak the protocol themselves. They have the
//! bytes of the variants of the same names in [`kv_client::api`]. No server uses these types.

use super::{Op, Outcome, ShardStatus};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use raft_api::{Refusal, ReplicaStatus, Seq};
use serde::{Deserialize, Serialize};

/// A request to a kv server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// A linearizable read. Any member may be asked.
    Get {
        /// The key's shard.
        shard: ShardId,
        /// The key.
        key: Bytes,
    },
    /// Opens a session of a shard.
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
    /// A write: operations on one shard, atomically, exactly once.
    Write {
        /// The shard of every key in `ops`.
        shard: ShardId,
        /// Its place in the session.
        seq: Seq,
        /// The operations.
        ops: Vec<Op>,
    },
    /// Who the server's group is (for Join).
    Identify,
    /// The status page of the server asked.
    Status,
}

/// A kv server's answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// To Get.
    Value(Option<Bytes>),
    /// To Open.
    Session(u64),
    /// To Close.
    Closed,
    /// To Write: one outcome per operation.
    Written(Vec<Outcome>),
    /// The shard is not served here. Nothing happened, nothing was consumed. `owner`: who serves
    /// it or will, as far as this group knows; `config`: the group's configuration number.
    WrongGroup {
        /// The group's configuration.
        config: ConfigNum,
        /// Who might serve it.
        owner: Option<GroupId>,
    },
    /// Refused by the session; nothing consumed.
    Refused(Refusal),
    /// The request itself is refused (limits, a key of another shard); nothing happened.
    Invalid(String),
    /// Ask the leader (node and address, if known). Nothing happened.
    NotLeader(Option<(u64, String)>),
    /// Try again later; nothing happened.
    Busy,
    /// The outcome is not known here: ask again under the same number.
    Unknown,
    /// To Identify.
    Identity {
        /// The group.
        group: GroupId,
        /// Its birth id (`None`: its first entry is not committed yet).
        birth: Option<u128>,
        /// Its members' addresses.
        servers: Vec<String>,
    },
    /// To Status.
    Status(Box<KvStatus>),
    /// The request could not be read, or is not one this version knows.
    Malformed(String),
}

/// Status page of one kv server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvStatus {
    /// The replica.
    pub replica: ReplicaStatus,
    /// The group's configuration.
    pub config: ConfigNum,
    /// The shards of which the group has a copy.
    pub shards: Vec<ShardStatus>,
    /// Bytes of deleted shards still to be swept.
    pub sweeping: u64,
    /// Copies of shards given away that are not swept yet, those without rows among them.
    pub dead: u64,
}
