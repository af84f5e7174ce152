//! The key of a row, as the store holds it in memory.

use smallvec::SmallVec;

/// The key of a row. Up to 40 bytes need no allocation.
pub type Key = SmallVec<u8, 40>;
