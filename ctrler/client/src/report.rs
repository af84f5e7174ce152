//! The parts of a server's report that come from the state machine of its group.
//!
//! The order of fields is the wire format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A lock of a transaction. The order is that of age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OldLock {
    /// Its age, milliseconds.
    pub age_ms: u64,
    /// The shard of its keys.
    pub shard: u32,
    /// The shard that decides its transaction.
    pub home: u32,
}

/// How far a shard has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arriving {
    /// The shard.
    pub shard: u32,
    /// Round 0 copies all rows, and each later one those that changed meanwhile.
    pub round: u8,
    /// Bytes of rows in all rounds so far.
    pub received: u64,
    /// The time that they took, milliseconds.
    pub elapsed_ms: u64,
}

impl Arriving {
    /// The mean rate of round 0, if `copied` bytes have arrived in it.
    pub fn bytes_per_second(&self, copied: u64) -> Option<u64> {
        let rate = copied.saturating_mul(1000).checked_div(self.elapsed_ms);
        rate.filter(|_| self.round == 0)
    }

    /// Milliseconds until round 0 ends at its speed so far, if `copied` of `bytes` have arrived.
    pub fn left_ms(&self, copied: u64, bytes: u64) -> Option<u64> {
        let missing = u128::from(bytes.saturating_sub(copied));
        let left = (missing * u128::from(self.elapsed_ms)).checked_div(copied.into())?;
        (self.round == 0 && self.elapsed_ms > 0).then_some(u64::try_from(left).ok()?)
    }
}

/// Keys per minute, estimated from samples. Every member counts a write, and one a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// Those that are read.
    pub reads: u64,
    /// Those that are changed.
    pub writes: u64,
}

/// One step of the search for large keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sizes {
    /// The largest, with their bytes.
    pub keys: Vec<(Bytes, u64)>,
    /// The cursor of the next step.
    pub next: Option<u64>,
}

impl Rate {
    /// Adds what a member has counted.
    pub fn add(&mut self, of: Rate, leads: bool) {
        self.reads = self.reads.saturating_add(of.reads);
        self.writes = self
            .writes
            .saturating_add(if leads { of.writes } else { 0 });
    }

    /// Reads and writes.
    pub fn all(self) -> u64 {
        self.reads.saturating_add(self.writes)
    }
}
