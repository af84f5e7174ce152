//! For Holdfast's own programs: calls that only the leader of the controllers answers, and that
//! are safe to repeat. The order of variants is the wire format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use world::codec::encode_versioned;

/// The answer to such a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply<T> {
    /// What the request asks for.
    Done(T),
    /// It is refused, and nothing has changed.
    Invalid(String),
    /// This server does not lead. Nothing happened. The leader's address, if known.
    NotLeader(Option<String>),
    /// It cannot be served at the moment. Nothing happened.
    Busy,
    /// It may have taken effect.
    Unknown,
}

impl<T: Serialize> Reply<T> {
    /// The body of a reply.
    pub fn to_bytes(&self) -> Bytes {
        encode_versioned(self)
    }
}

/// A reply other than [`Reply::Done`], whose bytes are the same for any request.
pub type Refusal = Reply<()>;
