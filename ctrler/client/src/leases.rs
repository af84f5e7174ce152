//! For Holdfast's own programs: the cluster's setting for leader leases.

use serde::{Deserialize, Serialize};

/// The setting. The order of fields is a format, on the wire and in the controllers' log and rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leases {
    /// How often it has been set. Of two settings, that with the higher number is the newer.
    pub version: u64,
    /// The leaders of the groups answer reads by a lease.
    pub is_on: bool,
}
