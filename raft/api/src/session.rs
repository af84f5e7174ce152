//! Client sessions: how a retried write takes effect only once (thesis §6.3).
//!
//! A client opens a session and numbers its writes. The replicas store the reply to each write
//! until the client acknowledges it, and answer a repeated number with the stored reply.

use serde::{Deserialize, Serialize};

/// The number of writes that one session may have after the last acknowledged one. The replicas
/// store a reply for each.
pub const WINDOW_REPLIES: u64 = 256;

/// The header of a write in a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seq {
    /// The id of the session.
    pub session: u64,
    /// The number of the write in its session. The first write has number 1.
    pub seq: u64,
    /// The client has the replies to all writes through this number, so the replicas may delete
    /// them. Must be less than `seq`.
    pub acked: u64,
}

/// Why a session refused a write. The refused request did not change the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The session does not exist: it expired, or was never opened.
    SessionExpired,
    /// The client acknowledged the reply to this write before, and the reply is deleted.
    Stale,
    /// Writes before this one are missing. Holds the number of the last write that was executed;
    /// the client must send again from the next one.
    Gap(u64),
    /// The session has too many stored replies. The client must acknowledge some.
    Window,
    /// [`Seq::acked`] is not less than [`Seq::seq`].
    Malformed,
    /// The session table has no space for another session, or for another reply.
    Busy,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Refusal::SessionExpired => f.write_str("the session has expired"),
            Refusal::Stale => f.write_str("the reply to this write was acknowledged and deleted"),
            Refusal::Gap(last) => write!(f, "the writes after number {last} are missing"),
            Refusal::Window => f.write_str("the session has too many unacknowledged replies"),
            Refusal::Malformed => f.write_str("a write acknowledges its own reply"),
            Refusal::Busy => f.write_str("the table of sessions is full"),
        }
    }
}
