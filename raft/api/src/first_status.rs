//! The status of a replica as it is sent in version 1 of the protocol, which the first release
//! speaks.

use crate::ReplicaStatus;
use raft_protocol::{Index, NodeId, Role, Term};

/// The fields of a [`ReplicaStatus`] that version 1 of the protocol has, in their order.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct FirstStatus {
    group: u64,
    node: NodeId,
    role: Role,
    term: Term,
    leader: Option<NodeId>,
    last: Index,
    commit: Index,
    applied: Index,
    durable: Index,
    base: Index,
    disk_bytes: u64,
    not_voting: Option<String>,
    digest: u64,
    matched: Vec<(NodeId, Index)>,
}

impl FirstStatus {
    /// Whether a peer that speaks these versions of the protocol knows only this form.
    pub fn is_for((_, highest): (u16, u16)) -> bool {
        highest < 2
    }
}

impl From<ReplicaStatus> for FirstStatus {
    fn from(page: ReplicaStatus) -> FirstStatus {
        FirstStatus {
            group: page.group,
            node: page.node,
            role: page.role,
            term: page.term,
            leader: page.leader,
            last: page.last,
            commit: page.commit,
            applied: page.applied,
            durable: page.durable,
            base: page.base,
            disk_bytes: page.disk_bytes,
            not_voting: page.not_voting,
            digest: page.digest,
            matched: page.matched,
        }
    }
}

impl From<FirstStatus> for ReplicaStatus {
    fn from(page: FirstStatus) -> ReplicaStatus {
        ReplicaStatus {
            group: page.group,
            node: page.node,
            role: page.role,
            term: page.term,
            leader: page.leader,
            last: page.last,
            commit: page.commit,
            applied: page.applied,
            durable: page.durable,
            base: page.base,
            disk_bytes: page.disk_bytes,
            not_voting: page.not_voting,
            digest: page.digest,
            matched: page.matched,
            free_bytes: u64::MAX,
            disk_short: false,
            writes_limited: None,
        }
    }
}
