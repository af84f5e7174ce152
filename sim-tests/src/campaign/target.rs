//! The terms in which a [`Fault`](super::fault::Fault) says whom and what it hits, and when.

use serde::{Deserialize, Serialize};

/// A server of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Its group; 0 is the controllers'.
    pub group: u64,
    /// Which member of the group, resolved when the fault begins.
    pub member: Member,
}

/// A member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Member {
    /// The member with this node id.
    Node(u64),
    /// The leader of the highest term seen so far; node 1 before any election.
    Leader,
    /// A member that does not lead: the n-th after the leader, counted from 0.
    Follower(u64),
}

/// How a server goes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Down {
    /// The machine's power fails: un-synced data may be lost or torn.
    Power,
    /// The same, but nobody is told: its connections stay open until it is back.
    Silent,
    /// The process is killed. Written data survives.
    Process,
    /// The process is asked to shut down, and does.
    Graceful,
}

/// What becomes of a server that was replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// Nobody stops it.
    Runs,
    /// It goes down for good.
    Dies(Down),
    /// It starts with its old flags and an empty disk.
    Emptied,
}

/// Which frames a fault of the network affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// Every frame.
    All,
    /// Frames between members of one group.
    Members,
    /// Frames between groups.
    Groups,
    /// Frames from and to clients.
    Clients,
}

/// Kinds of disk operations that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskOp {
    /// Reads.
    Read,
    /// Writes and changes of length.
    Write,
    /// Syncs of files and directories. The failed sync drops what it should have made durable, and
    /// the next one succeeds.
    Sync,
    /// Creating, renaming and removing files.
    Name,
}

/// A part of a server's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Segments of the log.
    Log,
    /// State files.
    State,
    /// Any file.
    Any,
}

/// A moment that a fault can wait for: an event that a member reports as it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moment {
    /// It has become leader.
    Leads,
    /// It asks for votes.
    Stands,
    /// It has chosen a candidate. The vote is not on its disk yet.
    Chooses,
    /// It gives its vote.
    Votes,
    /// It hands a numbered write to its log.
    Writes,
    /// A write to its log is synced.
    Synced,
    /// It acknowledges entries.
    Acknowledges,
    /// It learns that an entry is committed.
    Commits,
    /// The state of a shard changes in it.
    Shard,
    /// It installs a snapshot.
    Installs,
    /// It is about to switch to a snapshot and to restart its log behind it.
    Resets,
    /// It compacts its log.
    Compacts,
    /// It begins to recover after a start.
    Starts,
    /// It writes an entry that changes the members.
    ChangesMembers,
}

/// Whom a fault hits that a coverage mark has set off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Whom {
    /// The server that has reached the mark.
    Itself,
    /// The other members of its group.
    Peers,
    /// The leader of the n-th group after its own; 0: of its own.
    Leader(u64),
    /// All members of that group.
    Group(u64),
}

/// What happens to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blow {
    /// They go down.
    Down(Down),
    /// They are suspended.
    Pause,
    /// They are cut off from all other servers. Clients still reach them.
    CutOff,
    /// The next reply that one of them sends to a server or a Rust client is lost.
    LoseReply,
    /// The connection of that reply breaks instead.
    BreakReply,
    /// That reply is late, and others overtake it.
    DelayReply,
    /// So is the next request that one of them sends to another server.
    DelayRequest,
}

/// A blow, whom it hits, and how long it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strike {
    /// Whom it hits.
    pub whom: Whom,
    /// What happens to them.
    pub blow: Blow,
    /// For how long.
    pub ms: u64,
}

/// What an operator tells the autopilot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Its mode, and for how long a member may be gone (ms).
    Tune(Mode, u64),
    /// Drains a machine for so long (ms), or for good.
    Drain(String, Option<u64>),
    /// Asks for a group.
    AddGroup,
    /// The zone that the leaders prefer, if any.
    PreferZone(Option<String>),
}

/// What the autopilot may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Nothing.
    Off,
    /// It logs what it would do.
    Dry,
    /// It acts.
    On,
}

/// What is wrong with a disk whose server stays alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sickness {
    /// Other programs have taken all but half of the bytes that the server keeps free.
    Full,
    /// It completes no job.
    Hangs,
    /// Each job takes a hundred times as long.
    Slow,
}
