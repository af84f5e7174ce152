//! The quota: the bytes of rows that the smallest disk of the group holds. From level 3 on.

use super::row::row;
use raft::protocol::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Bytes of the writes of which [`Usage::limitation`] says whether they are refused.
const SHORT_WRITE: u64 = 1 << 10;
const LONG_WRITE: u64 = 1 << 20;
/// Words that every refusal by the quota has.
pub const BY_QUOTA: &str = "of its quota";

/// The row of the quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The bytes of rows that the disk of each voter holds, by its last report.
    pub disks: BTreeMap<NodeId, u64>,
    /// The limit is not below this: what the group had before it got a quota, or less if it has
    /// shrunk since.
    pub least: u64,
}

/// A quota, and how much of it is taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The quota.
    pub quota: Quota,
    /// Bytes of all rows, and those that are reserved for arriving shards.
    pub used: u64,
}

impl Usage {
    /// Why the quota refuses writes, or long ones.
    pub fn limitation(&self) -> Option<String> {
        let sizes = [(SHORT_WRITE, ""), (LONG_WRITE, " when they are long")];
        sizes.into_iter().find_map(|(bytes, which)| {
            let why = self.quota.refusal(self.used, bytes)?;
            Some(format!("refused{which}: {why}"))
        })
    }
}

impl Quota {
    /// The member with the smallest disk, and the limit in bytes. `None`: there is no limit.
    pub fn limit(&self) -> Option<(NodeId, u64)> {
        let (node, bytes) = self.disks.iter().min_by_key(|(_, bytes)| **bytes)?;
        Some((*node, self.least.max(*bytes)))
    }

    /// Why `more` bytes do not fit beside `used` ones, if they do not.
    pub fn refusal(&self, used: u64, more: u64) -> Option<String> {
        let (node, limit) = self.limit()?;
        (used.saturating_add(more) > limit).then(|| {
            format!(
                "{used} bytes {BY_QUOTA} of {limit} are taken, which the disk of node {node} sets"
            )
        })
    }
}

row!(Quota, "the row of the quota");
