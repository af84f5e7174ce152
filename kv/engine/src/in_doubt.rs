//! The *in-doubt* writes of a connection: those that may still take effect, and that its later
//! writes must not overtake. Every write waits for them first, in
//! [`Context::settle`](super::Context::settle).
//!
//! A write whose outcome is unknown keeps its sequence number, and a copy of it may arrive until
//! its session has used that number up. The Pub/Sub messages of a transaction are published only
//! when the channel's group hears of the commit.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::step::SessionKey;
use std::collections::BTreeSet;
use std::sync::Mutex;
use world::sync::lock;

/// A write or a publication that may still take effect.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InDoubtWrite {
    /// A write in this session has an unknown outcome.
    Write(SessionKey),
    /// A transaction has committed, and this channel is locked until its messages are sent.
    Messages(ShardId, Bytes),
}

/// The in-doubt writes of one connection. It writes nothing while it has any, so they are few.
#[derive(Default)]
pub struct InDoubtWrites(Mutex<BTreeSet<InDoubtWrite>>);

impl InDoubtWrites {
    pub(crate) fn add(&self, write: InDoubtWrite) {
        lock(&self.0).insert(write);
    }

    /// One of the in-doubt writes. `None`: the next write need not wait.
    pub(crate) fn first(&self) -> Option<InDoubtWrite> {
        lock(&self.0).first().cloned()
    }

    pub(crate) fn remove(&self, write: &InDoubtWrite) {
        lock(&self.0).remove(write);
    }

    /// The channels whose messages are not known to be sent.
    pub(crate) fn channels(&self) -> Vec<(ShardId, Bytes)> {
        let channel = |write: &InDoubtWrite| match write {
            InDoubtWrite::Messages(shard, channel) => Some((*shard, channel.clone())),
            InDoubtWrite::Write(_) => None,
        };
        lock(&self.0).iter().filter_map(channel).collect()
    }
}
