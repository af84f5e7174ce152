//! How the disk of a member is, compared with those of its group. The order of variants and fields
//! is the wire format.

use raft_protocol::{Index, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What makes a member *sick*: it answers, but its group is better off without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Ailment {
    /// Its disk has no room for more data.
    Full,
    /// Its disk completes nothing.
    Hangs,
    /// Its disk is far slower than those of a majority.
    Slow,
}

impl Ailment {
    /// All of them.
    pub const ALL: [Ailment; 3] = [Ailment::Full, Ailment::Hangs, Ailment::Slow];

    /// One word for programs.
    pub fn name(self) -> &'static str {
        match self {
            Ailment::Full => "full",
            Ailment::Hangs => "hanging",
            Ailment::Slow => "slow",
        }
    }

    /// What follows "its disk" in a sentence.
    pub fn predicate(self) -> &'static str {
        match self {
            Ailment::Full => "is full",
            Ailment::Hangs => "hangs",
            Ailment::Slow => "is far slower than the others",
        }
    }
}

/// What a server knows of its disk, and of those of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// What is wrong with its own disk.
    pub ailment: Option<Ailment>,
    /// The sick ones among the other members that it hears. A leader hears all.
    pub others: BTreeMap<NodeId, Ailment>,
    /// How long a sync of its log takes, and one of a majority, in microseconds.
    pub syncs_us: Option<(u64, u64)>,
    /// The free bytes of its disk that data may take.
    pub room: u64,
    /// The bytes that a copy of its data takes.
    pub data_bytes: u64,
    /// From a leader, for each member that lacks committed entries: the last index that it has, and
    /// the chunks of its latest snapshot.
    pub copied: BTreeMap<NodeId, (Index, u64)>,
}
