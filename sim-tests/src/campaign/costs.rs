//! What a run has cost the cluster, in counts that no clock enters.

use serde::{Deserialize, Serialize};

/// The counts of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Costs {
    /// Log entries that the groups and the controllers have committed.
    pub entries: u64,
    /// Requests that clients and servers have sent.
    pub calls: u64,
    /// Hits of the marks whose names have the word "waits".
    pub waits: u64,
}
