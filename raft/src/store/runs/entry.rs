//! What the manifest says of a run.

use serde::{Deserialize, Serialize};

/// A run as the manifest lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store) struct RunEntry {
    pub(in crate::store) id: u64,
    /// Offset of the index.
    pub(in crate::store) index_at: u64,
    /// Where the index ends. A summary may follow.
    pub(in crate::store) bytes: u64,
}
