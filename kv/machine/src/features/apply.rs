//! What a feature has at hand while an entry is applied.

use super::feeds::Feeds;
use super::keys::Keys;
use super::quota::Space;
use super::sessions::Sessions;
use super::shards::Shards;
use super::tombstones::Tombstones;
use crate::formats::target::Target;
use ctrler_client::config::ShardId;
use raft::LogPosition;
use raft::store::Rows;

/// The rows, the lower features, and the position of the entry.
pub(crate) struct Apply<'a> {
    pub(crate) shards: &'a mut Shards,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) tombstones: &'a mut Tombstones,
    pub(crate) space: &'a Space,
    pub(crate) feeds: &'a mut Feeds,
    pub(crate) keys: &'a mut Keys,
    pub(crate) rows: &'a mut Rows,
    pub(crate) at: LogPosition,
}

impl Apply<'_> {
    /// A shard that is here, as this entry changes it.
    pub(crate) fn target(&self, shard: ShardId) -> Target {
        self.shards.target_at(shard, self.at)
    }
}
