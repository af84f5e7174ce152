//! A kv server's status on the wire. Its layout depends on the protocol that the peer speaks.

use crate::api::{KvStatus, Response, ShardStatus};
use bytes::Bytes;
use ctrler_client::config::ConfigNum;
use raft_api::FirstStatus;
use serde::{Deserialize, Serialize};
use world::codec::{decode, encode};

/// The index of `Status` among the variants of [`Response`].
const STATUS: u8 = 11;

/// The fields of a [`KvStatus`] that version 1 of the protocol has, in their order.
#[derive(Serialize, Deserialize)]
struct First {
    replica: FirstStatus,
    config: ConfigNum,
    shards: Vec<ShardStatus>,
    sweeping: u64,
    dead: u64,
}

/// Encodes a status for a peer that speaks these versions of the protocol.
pub fn to_bytes(page: Box<KvStatus>, peer: (u16, u16)) -> Bytes {
    if !FirstStatus::is_for(peer) {
        return encode(&Response::Status(page));
    }
    let first = First {
        replica: page.replica.into(),
        config: page.config,
        shards: page.shards,
        sweeping: page.sweeping,
        dead: page.dead,
    };
    encode(&(STATUS, first))
}

/// Decodes any answer of a server that speaks these versions of the protocol, if they are known.
pub fn from_bytes(bytes: &[u8], peer: Option<(u16, u16)>) -> Option<Response> {
    if peer.is_some_and(FirstStatus::is_for)
        && let Some((STATUS, first)) = decode::<(u8, First)>(bytes)
    {
        return Some(Response::Status(Box::new(KvStatus {
            replica: first.replica.into(),
            config: first.config,
            shards: first.shards,
            sweeping: first.sweeping,
            dead: first.dead,
            redis: None,
            redis_proxy: None,
        })));
    }
    decode(bytes)
}
