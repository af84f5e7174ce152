//! What keeps a group from carrying out a step or a script.

use ctrler_client::config::ShardId;
use serde::{Deserialize, Serialize};

/// Why a step, or the rest of one, did nothing. It may work under another number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// One of its shards is not served by the group of its home.
    Split,
    /// A transaction has locked one of its keys in this shard.
    Locked(ShardId),
    /// The group has no room for more transactions at the moment.
    Crowded,
    /// Its work, or its reply, is more than the step has left. A coordinator has more.
    Heavy,
    /// A key has changed since the scripts read it. Level 4.
    Changed,
}
