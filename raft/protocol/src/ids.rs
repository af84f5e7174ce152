//! The names of a member and of its disk.

/// Identifies a member of the group. 0 is not a valid node.
pub type NodeId = u64;
/// The random identity of a data directory. A member is a pair of node and disk, so a node that
/// returns with an empty directory is not taken for the member it was.
pub type DiskId = u128;
