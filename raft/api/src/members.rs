//! The members of a group: what a server reports about them, and what an operator can ask for.

use raft_protocol::{DiskId, Goal, Index, NodeId};
use serde::{Deserialize, Serialize};

/// The members of a group, as one of its servers knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The server that answers.
    pub node: NodeId,
    /// The leader, if that server knows one. Only the leader knows how far the others are.
    pub leader: Option<NodeId>,
    /// The index of the log entry that names these members; 0 for the initial ones.
    pub index: Index,
    /// True once that entry is committed.
    pub committed: bool,
    /// The members, by number.
    pub members: Vec<Member>,
}

impl Members {
    /// Of the answers of several servers, that of the leader, or else the newest.
    pub fn best(answers: impl IntoIterator<Item = Members>) -> Option<Members> {
        let leads = |m: &Members| m.leader == Some(m.node);
        answers.into_iter().max_by_key(|m| (leads(m), m.index))
    }
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its number. It always stands for this disk.
    pub node: NodeId,
    /// The identity of its data directory.
    pub disk: DiskId,
    /// Where it is reached, "host:port", if the server knows that.
    pub address: Option<String>,
    /// What counts for it.
    pub kind: MemberKind,
    /// From the leader: entries that it has not acknowledged.
    pub behind: Option<u64>,
    /// From the leader: milliseconds since its last answer. `None` if it has never answered this
    /// leader, and for the leader itself.
    pub silent_ms: Option<u64>,
}

/// What counts for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberKind {
    /// Its vote counts.
    Voter,
    /// Its vote counts until the change under way is committed.
    Leaving,
    /// It receives the log and has no vote, until it reaches its goal. [`Goal::Complete`] is
    /// reported as [`Goal::Vote`].
    Learner(Option<Goal>),
}

/// A change of the members. To repeat one is safe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Admits a server with an empty data directory.
    Add {
        /// Where it is reached, "host:port". `None`: where the member is that it replaces.
        address: Option<String>,
        /// What becomes of it once it is in step.
        goal: Option<Goal>,
    },
    /// A learner gets a vote once it is in step.
    Promote(NodeId),
    /// Removes a member.
    Remove(NodeId),
    /// Removes a member unless it has got a vote meanwhile.
    RemoveLearner(NodeId),
}
