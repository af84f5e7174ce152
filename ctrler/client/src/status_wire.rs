//! A controller's status on the wire. Its layout depends on the protocol that the peer speaks.

use crate::api::Response;
use bytes::Bytes;
use raft_api::{FirstStatus, ReplicaStatus};
use world::codec::{decode, encode};

/// The index of `Status` among the variants of [`Response`].
const STATUS: u8 = 8;

/// Encodes a status for a peer that speaks these versions of the protocol.
pub fn to_bytes(page: ReplicaStatus, peer: (u16, u16)) -> Bytes {
    match FirstStatus::is_for(peer) {
        true => encode(&(STATUS, FirstStatus::from(page))),
        false => encode(&Response::Status(page)),
    }
}

/// Decodes any answer of a controller that speaks these versions of the protocol, if they are
/// known.
pub fn from_bytes(bytes: &[u8], peer: Option<(u16, u16)>) -> Option<Response> {
    if peer.is_some_and(FirstStatus::is_for)
        && let Some((STATUS, page)) = decode::<(u8, FirstStatus)>(bytes)
    {
        return Some(Response::Status(page.into()));
    }
    decode(bytes)
}
