//! Why a group could not execute a step or a script. The engine chooses the command's next route by
//! this reason.
//!
//! A *step* is a request that becomes one log entry. Its *session shard* stores its reply for
//! retries.

use ctrler_client::config::ShardId;
use serde::{Deserialize, Serialize};

/// Why a step, or the rest of one, had no effect. A retry under a new number may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// One of the step's shards is not served by the group of its session shard.
    Split,
    /// A transaction has locked one of the step's keys in this shard.
    Locked(ShardId),
    /// The group has no room for more transactions at the moment.
    Crowded,
    /// The work or the reply exceeds what is left of the step's budget. A coordinator has a larger
    /// one.
    Heavy,
    /// Optimistic validation has failed: a key has changed since the scripts read it. Level 4.
    Changed,
}
