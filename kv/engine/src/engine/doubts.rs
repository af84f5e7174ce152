//! What a connection has begun, and its later writes must not overtake.
//!
//! A write whose outcome is unknown keeps its number, and a copy of it may arrive until its session
//! has used that up. The messages of a commit are sent only when their group hears of it.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::step::Lane;
use std::collections::BTreeSet;
use std::sync::Mutex;
use world::sync::lock;

/// Something that may still take effect.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Doubt {
    /// A write of this session has no outcome.
    Write(Lane),
    /// A transaction has committed, and this channel is locked until its messages are sent.
    Messages(ShardId, Bytes),
}

/// All such things of one connection. Nothing is written while there are any, so they are few.
#[derive(Default)]
pub struct Doubts(Mutex<BTreeSet<Doubt>>);

impl Doubts {
    pub(crate) fn add(&self, doubt: Doubt) {
        lock(&self.0).insert(doubt);
    }

    /// A doubt for which a write must wait.
    pub(super) fn first(&self) -> Option<Doubt> {
        lock(&self.0).first().cloned()
    }

    pub(super) fn remove(&self, doubt: &Doubt) {
        lock(&self.0).remove(doubt);
    }

    /// The channels whose messages are not known to be sent.
    pub(crate) fn channels(&self) -> Vec<(ShardId, Bytes)> {
        let channel = |doubt: &Doubt| match doubt {
            Doubt::Messages(shard, channel) => Some((*shard, channel.clone())),
            Doubt::Write(_) => None,
        };
        lock(&self.0).iter().filter_map(channel).collect()
    }
}
