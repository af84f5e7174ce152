//! The status of a replica, as its server reports it.

use raft_protocol::{Index, NodeId, Role, Term};

/// The status of one replica.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReplicaStatus {
    /// The Raft group.
    pub group: u64,
    /// This replica's node.
    pub node: NodeId,
    /// The role in `term`.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The leader of `term`, if known.
    pub leader: Option<NodeId>,
    /// The last index in the log.
    pub last: Index,
    /// The highest index known to be committed.
    pub commit: Index,
    /// The last index applied to the state.
    pub applied: Index,
    /// The last index whose effect on the state is durable.
    pub durable: Index,
    /// The index before the first entry of the log.
    pub base: Index,
    /// The size of the log and state files, in bytes.
    pub disk_bytes: u64,
    /// Why this node does not vote. `None` if it votes.
    pub not_voting: Option<String>,
    /// A digest of the state at `applied`. Replicas with the same `applied` have the same digest.
    pub digest: u64,
    /// The match index of each follower. Empty unless this node leads.
    pub matched: Vec<(NodeId, Index)>,
    /// The free space on the disk at the last check, in bytes. `u64::MAX` before the first check.
    pub free_bytes: u64,
    /// The free space is below the reserve. The replica then keeps a short log and flushes early.
    pub disk_short: bool,
    /// Why this leader delays or refuses the writes of clients, or why this follower cannot store
    /// them. `None` if neither holds.
    pub writes_limited: Option<String>,
}

/// How far a leader is with sending its state to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Transfer {
    /// The receiver.
    pub node: u64,
    /// The bytes that it has.
    pub sent: u64,
    /// The bytes of the whole state.
    pub bytes: u64,
    /// The mean rate since the transfer began or resumed.
    pub bytes_per_second: u64,
}
