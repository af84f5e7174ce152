//! Messages about users, on channel [`CHANNEL`] of the controllers. The order of variants and
//! fields is the wire format.

use super::Users;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use world::codec::{decode_versioned, encode_versioned};

/// The channel of a controller's port that takes [`Request`]s.
pub const CHANNEL: u8 = 5;

/// Longest time for which a controller keeps a [`Request::Watch`] waiting.
pub const HOLD: Duration = Duration::from_secs(5);

/// A request on [`CHANNEL`]. Only servers and admins may send one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Reads the table, linearizably, as soon as it is not the one of this change.
    Watch(Option<u128>),
    /// Replaces the table, if it is still the one of the change `after`. To repeat it is safe.
    Replace {
        /// The change whose table the new one was made from.
        after: u128,
        /// The new table, with a new id.
        users: Users,
    },
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// To Watch: the table.
    Users(Users),
    /// To Watch: it has not changed in [`HOLD`].
    Unchanged,
    /// To Replace: this attempt or an earlier one has replaced the table.
    Replaced,
    /// To Replace: another change has made the table.
    Outdated,
    /// The request is refused, and nothing changed.
    Invalid(String),
    /// This controller is not the leader. Nothing happened. The leader's address, if known.
    NotLeader(Option<String>),
    /// The controller cannot serve the request at the moment. Nothing happened.
    Busy,
    /// The controller does not know whether the table was replaced.
    Unknown,
}

impl Request {
    /// The body of a call.
    pub fn to_bytes(&self) -> Bytes {
        encode_versioned(self)
    }

    /// Decodes the body of a call. `None`: this version does not know it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Request> {
        decode_versioned(bytes)
    }
}

impl Response {
    /// The body of a reply.
    pub fn to_bytes(&self) -> Bytes {
        encode_versioned(self)
    }

    /// Decodes the body of a reply. `None`: the controller does not know this channel.
    pub fn from_bytes(bytes: &[u8]) -> Option<Response> {
        decode_versioned(bytes)
    }
}
