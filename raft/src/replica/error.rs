//! Why a command, a read or a whole replica failed.

use super::space::FullDisk;
use raft_api::phrases::MEMBER_COMMAND;
use raft_protocol::{Index, NodeId};

/// Who leads, in words.
fn leads(leader: Option<NodeId>) -> String {
    leader.map_or("no leader is known".into(), |node| {
        format!("node {node} leads")
    })
}

/// Why leadership did not move. This is no loss: somebody leads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not lead.
    #[error("not the leader ({})", leads(*.leader))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// Nobody took over.
    #[error(
        "node {leader} still leads: expected another voter that answers and has space on its disk"
    )]
    Nobody {
        /// This node.
        leader: NodeId,
    },
    /// The replica is stopping.
    #[error("shutting down")]
    Stopped,
}

/// Why the members of a group were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node does not lead. Nothing was changed.
    #[error("not the leader ({})", leads(*.leader))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// Another change is under way, or the leader is new. Nothing was changed; try again.
    #[error("another change is under way, or the leader is new")]
    Busy,
    /// The change is refused, for this reason. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// Leadership moved before the change was committed. To repeat it is safe.
    #[error("the outcome is unknown: leadership moved")]
    Unknown,
    /// The replica is stopping.
    #[error("shutting down")]
    Stopped,
}

/// Why a command got no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead. The command was certainly not appended.
    #[error("not the leader ({})", leads(*.leader))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// Too many commands were waiting for half of its time. The command was certainly not appended.
    #[error("busy: too many commands are waiting")]
    Busy,
    /// A disk of the group is nearly full, and the command may make the state grow. It was
    /// certainly not appended.
    #[error("the disk of node {} is nearly full: {} bytes are free", .0.node, .0.free)]
    Full(FullDisk),
    /// The command is longer than [`Options::max_command`](super::Options::max_command). It was
    /// certainly not appended.
    #[error("a command of {size} bytes is longer than the limit of {limit}")]
    TooLarge {
        /// Its length, bytes.
        size: usize,
        /// The limit, bytes.
        limit: usize,
    },
    /// The command may have been appended, and its outcome is not known: leadership moved, the
    /// deadline passed, or the replica is stopping. It may still take effect, at most once.
    #[error("the outcome is unknown: {0}")]
    Unknown(&'static str),
    /// The replica is stopping.
    #[error("shutting down")]
    Stopped,
}

/// Why a read got no answer. It may simply be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed a read index, or too many reads were waiting.
    #[error("no leader could be reached")]
    NoLeader,
    /// Too many replies wait to be sent.
    #[error("busy: too many replies wait to be sent")]
    Busy,
    /// The deadline passed.
    #[error("deadline passed")]
    Deadline,
    /// The replica is stopping.
    #[error("shutting down")]
    Stopped,
}

/// Why a replica ended.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The log cannot be read or written.
    #[error("log: {0}")]
    Log(#[from] crate::log::LogError),
    /// The state cannot be read or written.
    #[error("state: {0}")]
    Store(#[from] crate::store::StoreError),
    /// The data directory cannot be used.
    #[error("{0}")]
    Identity(#[from] crate::identity::IdentityError),
    /// No failure: the group has admitted this server. It must start again, and is then the member
    /// with this number.
    #[error("admitted to the group as node {0}: start again")]
    Admitted(NodeId),
    /// No failure: the disk has no space for a snapshot beside the old state, and the server starts
    /// again without that.
    #[error(
        "the disk has no space for a snapshot at {index} beside the old state, which is removed: start again"
    )]
    OldState {
        /// Index of the snapshot.
        index: Index,
    },
    /// No failure: this server had founded its group a second time, and has stored nothing for
    /// clients. It must start again, and then waits to be admitted to the first one.
    #[error(
        "this server was emptied, and its group still runs: start again, and wait to be admitted"
    )]
    Emptied,
    /// The group continued without this server, after a majority of its members was lost.
    #[error(
        "group {group} continued without a majority, and without this server, in era {era}: its data may \
         contradict the group's; start it with an empty directory, and `{MEMBER_COMMAND} add` \
         admits it as a new member"
    )]
    LeftBehind {
        /// The group.
        group: u64,
        /// Its era since then.
        era: u64,
    },
    /// Another reason, in words.
    #[error("{0}")]
    Other(String),
}

impl Fatal {
    /// Whether this is no failure, and the server must start again.
    pub fn is_restart(&self) -> bool {
        matches!(
            self,
            Fatal::Admitted(_) | Fatal::OldState { .. } | Fatal::Emptied
        )
    }
}
