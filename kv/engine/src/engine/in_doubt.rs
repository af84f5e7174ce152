//! What a connection has begun, and its later writes must not overtake.
//!
//! A write whose outcome is unknown keeps its number, and a copy of it may arrive until its session
//! has used that up. The messages of a commit are sent only when their group hears of it.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::step::SessionKey;
use std::collections::BTreeSet;
use std::sync::Mutex;
use world::sync::lock;

/// Something that may still take effect.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InDoubtWrite {
    /// A write of this session has no outcome.
    Write(SessionKey),
    /// A transaction has committed, and this channel is locked until its messages are sent.
    Messages(ShardId, Bytes),
}

/// All such things of one connection. Nothing is written while there are any, so they are few.
#[derive(Default)]
pub struct InDoubtWrites(Mutex<BTreeSet<InDoubtWrite>>);

impl InDoubtWrites {
    pub(crate) fn add(&self, doubt: InDoubtWrite) {
        lock(&self.0).insert(doubt);
    }

    /// A doubt for which a write must wait.
    pub(super) fn first(&self) -> Option<InDoubtWrite> {
        lock(&self.0).first().cloned()
    }

    pub(super) fn remove(&self, doubt: &InDoubtWrite) {
        lock(&self.0).remove(doubt);
    }

    /// The channels whose messages are not known to be sent.
    pub(crate) fn channels(&self) -> Vec<(ShardId, Bytes)> {
        let channel = |doubt: &InDoubtWrite| match doubt {
            InDoubtWrite::Messages(shard, channel) => Some((*shard, channel.clone())),
            InDoubtWrite::Write(_) => None,
        };
        lock(&self.0).iter().filter_map(channel).collect()
    }
}
