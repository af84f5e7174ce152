//! Messages about users, on channel [`CHANNEL`] of the controllers. The order of variants and
//! fields is the wire format.

use super::Users;
use super::patch::Patch;
use crate::leases::Leases;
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
    /// Like Watch, and the answer may be a patch. Since 0.5.0, as are the next two.
    Follow(u128),
    /// Reads a table with the users of these names, linearizably. It also has one other user if
    /// there is any, so it is without others only if the whole table is.
    Excerpt(Vec<String>),
    /// Like Replace, with the users that differ.
    Change(Patch),
    /// Like Follow, and also answered as soon as the setting for leases is not this one. Level 6.
    FollowWithLeases(u128, Leases),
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
    /// To Follow: what has changed.
    Patch(Patch),
    /// To FollowWithLeases: the setting, read linearizably. The users may have changed too.
    Leases(Leases),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_keep_their_bytes() {
        let patch = Patch {
            after: 7,
            change: 8,
            by_name: [("u".to_owned(), None)].into(),
        };
        let leases = Leases {
            version: 9,
            is_on: true,
        };
        let messages: [(Bytes, &[u8]); 6] = [
            (
                Request::FollowWithLeases(7, leases).to_bytes(),
                b"\0\x05\x07\x09\x01",
            ),
            (Response::Leases(leases).to_bytes(), b"\0\x09\x09\x01"),
            (Request::Follow(7).to_bytes(), b"\0\x02\x07"),
            (
                Request::Excerpt(vec!["u".into()]).to_bytes(),
                b"\0\x03\x01\x01u",
            ),
            (
                Request::Change(patch.clone()).to_bytes(),
                b"\0\x04\x07\x08\x01\x01u\0",
            ),
            (
                Response::Patch(patch).to_bytes(),
                b"\0\x08\x07\x08\x01\x01u\0",
            ),
        ];
        for (bytes, golden) in messages {
            assert_eq!(bytes, golden);
        }
    }
}
