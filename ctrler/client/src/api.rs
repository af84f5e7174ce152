//! The protocol between the controllers and their clients, on channel [`CHANNEL`].
//!
//! Messages are encoded with postcard: the order of variants and fields is the wire format.

use crate::config::{Config, ConfigNum, Group, GroupId, MembershipIndex, Record, ShardId};
use raft_api::{MemberChange, Members, Refusal, ReplicaStatus, Seq};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The channel of a controller's port that takes [`Request`]s.
pub const CHANNEL: u8 = 1;

/// A request to a controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Reads the configuration of this number, or the latest.
    Query(Option<ConfigNum>),
    /// Opens a session.
    Open,
    /// Makes a change, exactly once.
    Write(Seq, Change),
    /// Reads the record of a group.
    Record(GroupId),
    /// Reads all records.
    Records,
    /// Reads the cluster's id, its number of shards, and the number of the latest configuration.
    Cluster,
    /// Asks for this server's status.
    Status,
    /// Closes a session.
    Close(u64),
    /// Reads the configuration that a group may enter next; see
    /// [`next_of`](crate::config::next_of).
    Next {
        /// The group.
        group: GroupId,
        /// The configuration it is in.
        after: ConfigNum,
    },
    /// Asks the leader to hand over to this controller, or to any.
    Transfer(Option<u64>),
    /// Asks who the controllers are. Only the leader knows how far they are.
    Members,
    /// Asks the leader to change the controllers.
    ChangeMembers(MemberChange),
    /// Asks from which membership of a group the addresses in its record are.
    Membership(GroupId),
}

/// A change of the controllers' state. `kv/docs/shards.md` explains each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds groups.
    Join(#[serde(deserialize_with = "crate::bounded::joining")] BTreeMap<GroupId, Group>),
    /// Removes groups.
    Leave(#[serde(deserialize_with = "crate::bounded::leaving")] Vec<GroupId>),
    /// Moves a shard to a group and pins it there. Makes no configuration if it is pinned there
    /// already.
    Move(ShardId, GroupId),
    /// A group reports that its migrations for every configuration up to `through` are complete.
    Settled {
        /// The group.
        group: GroupId,
        /// Its bootstrap id and current servers.
        info: Group,
        /// The configuration.
        through: ConfigNum,
        /// True when it holds data of any shard.
        holds: bool,
    },
    /// Removes the pin of a shard. The shard may move at once, for balance. Makes no configuration
    /// if it is not pinned.
    Unpin(ShardId),
    /// Where the members of a group are reached.
    Addresses {
        /// The group.
        group: GroupId,
        /// Its bootstrap id and the addresses.
        info: Group,
        /// The membership that they are from. If the controllers know those of a newer one, nothing
        /// changes. `None` when an operator says so: that counts until the group reports again.
        at: Option<MembershipIndex>,
    },
}

impl Change {
    /// Whether it is an operator's, and may make a configuration.
    pub fn configures(&self) -> bool {
        match self {
            Change::Join(_) | Change::Leave(_) | Change::Move(..) | Change::Unpin(_) => true,
            Change::Settled { .. } | Change::Addresses { .. } => false,
        }
    }
}

/// The answer of a controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// To Query.
    Config(Config),
    /// To Open: the id of the new session.
    Session(u64),
    /// The change is committed. The number of the configuration that is now the latest.
    Done(ConfigNum),
    /// The request is refused. The text says what was expected.
    Invalid(String),
    /// The session refuses the change. Its number was not used.
    Refused(Refusal),
    /// To Record. `None` when the group never joined.
    Record(Option<Record>),
    /// To Records.
    Records(BTreeMap<GroupId, Record>),
    /// To Cluster.
    Cluster {
        /// Random id of the cluster.
        cluster: u128,
        /// Number of shards.
        shards: u32,
        /// Number of the latest configuration.
        latest: ConfigNum,
    },
    /// To Status.
    Status(ReplicaStatus),
    /// This controller is not the leader. Nothing happened. The leader's node id and address, if
    /// known.
    NotLeader(Option<(u64, String)>),
    /// The controller cannot serve the request at the moment. Nothing happened.
    Busy,
    /// The controller does not know whether the change was committed. Repeat it under the same
    /// number.
    Unknown,
    /// The controller could not decode the request, or its version does not know it.
    Malformed(String),
    /// To Transfer: the controller that leads now.
    Leader(u64),
    /// To Members.
    Members(Members),
    /// To ChangeMembers: the change is committed. The number of the controller that it concerns.
    Member(u64),
    /// A disk of the controllers is nearly full, and the change would make their state grow.
    /// Nothing happened.
    Full(String),
    /// To Membership. `None` when the group has reported none.
    Membership(Option<MembershipIndex>),
}
