//! The vocabulary of the crate: terms, indices, log entries, hard state, roles.

pub use crate::ids::{DiskId, NodeId};
use crate::membership::Membership;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// A Raft term; 0 before the first election.
pub type Term = u64;
/// A position in the log. The first entry has index 1; index 0 precedes it.
pub type Index = u64;
/// A reading of a node's monotonic clock, from 0 at the start of its core, in a unit that the
/// driver chooses. Only leases depend on it.
pub type Time = u64;
/// The highest term or index that the core accepts from outside.
///
/// Terms and indices grow in steps of one, so a working member never gets this far. A message with
/// a higher number is malformed and ignored. The limit leaves headroom: the core can count on from
/// any number it accepted without overflow.
pub const MAX_NUMBER: u64 = u64::MAX / 2;

/// An opaque command for the state machine. Cheap to clone; the core never reads its bytes.
#[derive(Clone, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "both go by the bytes")]
pub struct Payload(pub Arc<[u8]>);

/// Clones are equal without being read.
impl PartialEq for Payload {
    fn eq(&self, other: &Payload) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Payload {
    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }
    /// True for a payload of zero bytes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl std::fmt::Debug for Payload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}B", self.0.len())
    }
}

impl<T: AsRef<[u8]>> From<T> for Payload {
    fn from(bytes: T) -> Self {
        Payload(Arc::from(bytes.as_ref()))
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl serde::de::Visitor<'_> for Bytes {
            type Value = Payload;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: serde::de::Error>(self, v: &[u8]) -> Result<Payload, E> {
                Ok(Payload::from(v))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

/// The contents of an entry. Memberships are boxed, or every entry would be as large as one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body {
    /// The first entry of every leader's term. Committing it tells the leader which entries are
    /// committed (§8; thesis §6.4).
    Noop,
    /// A command for the state machine.
    Command(Payload),
    /// A membership without goals. No server writes one.
    Membership(#[serde(with = "crate::membership::unchanged")] Box<Membership>),
    /// A new membership. It takes effect as soon as it is in the log, committed or not (§6).
    Members(Box<Membership>),
}

impl Body {
    /// The membership in it.
    pub fn membership(&self) -> Option<&Membership> {
        match self {
            Body::Membership(membership) | Body::Members(membership) => Some(membership),
            Body::Noop | Body::Command(_) => None,
        }
    }
}

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// Its position in the log.
    pub index: Index,
    /// Its contents.
    pub body: Body,
}

impl Entry {
    /// The size in bytes that counts against limits: the payload plus a fixed 32 bytes.
    pub fn size(&self) -> usize {
        32 + match &self.body {
            Body::Noop => 0,
            Body::Command(p) => p.len(),
            Body::Membership(c) | Body::Members(c) => {
                let addresses: usize = c.addresses.values().map(String::len).sum();
                24 * (c.voters.len() + c.outgoing.len() + c.learners.len()) + addresses
            }
        }
    }
}

/// Marks a node whose disk lost synced entries. The node neither votes nor campaigns until its
/// synced log matches the log of a leader of some term T, in one of two ways:
///
/// - T > `term`, and the logs match through an entry of term T;
/// - T = `term`, and the logs match through `index`.
///
/// Otherwise its vote could elect a leader that lacks an entry which this node helped to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Abstain {
    /// The highest term this node is known to have been in.
    pub term: Term,
    /// The highest index this node's log is known to have held.
    pub index: Index,
}

/// The persistent state besides the log (§5, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term this node has seen.
    pub term: Term,
    /// The candidate that received this node's vote in `term`.
    pub vote: Option<NodeId>,
    /// Set while the node abstains from elections after damage to its log.
    pub abstain: Option<Abstain>,
}

/// The role of a node in its term (§5.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Follows a leader, or waits to hear from one.
    Follower,
    /// Asks whether it could win an election, without raising its term (thesis §9.6).
    PreCandidate,
    /// Requests votes in its own term.
    Candidate,
    /// Leads its term and replicates its log to the others.
    Leader,
}
