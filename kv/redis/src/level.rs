//! Feature levels of commands. Level 2 is the first that had any.
//!
//! Level 3 keeps times of day, gives absent keys a version, empties a shard in one write, and
//! replaces a HyperLogLog as a whole.
//!
//! Levels up to 5 are released: what their entries do never changes. New commands, new options and
//! corrected results take level 6.

/// The highest level.
pub const NEWEST: u32 = 6;
