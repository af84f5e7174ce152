//! The writes of a connection of the proxy port that were answered `UNKNOWN`.
//!
//! Such a write keeps its number, and its session sends it again along with its next one. A shard
//! is written through several sessions, so the connection's later writes could overtake it. They
//! wait until that session has used up its numbers.

use ctrler_client::config::ShardId;
use kv_client::step::Lane;
use std::collections::BTreeSet;
use std::sync::Mutex;
use world::sync::lock;

/// Shards that may still be written, each with the session that would do so. A shard is written
/// again only when it has none, so it has at most two.
#[derive(Default)]
pub(in crate::redis) struct Doubts(Mutex<BTreeSet<(ShardId, Lane)>>);

impl Doubts {
    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    pub(super) fn add(&self, lane: Lane, shards: impl IntoIterator<Item = ShardId>) {
        lock(&self.0).extend(shards.into_iter().map(|shard| (shard, lane)));
    }

    /// A session for which a write to this shard must wait.
    pub(super) fn about(&self, shard: ShardId) -> Option<Lane> {
        let all = lock(&self.0);
        let (found, lane) = *all.range((shard, Lane::Writes(0))..).next()?;
        (found == shard).then_some(lane)
    }

    pub(super) fn remove(&self, shard: ShardId, lane: Lane) {
        lock(&self.0).remove(&(shard, lane));
    }
}
