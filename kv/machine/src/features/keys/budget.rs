//! The limits of one command on keys.

use kv_thresholds::Threshold;
use kv_wire::api::{MAX_FOUND_BYTES, MAX_VALUE};
use kv_wire::execute::HEAVY;
use kv_wire::txn::workspace::too_many_values;
use raft::store::StoreError;

/// Most keys that one command may access. Every member looks them up in one uninterrupted step.
pub const MAX_KEYS: usize = 16 << 10;

/// Why a command was not executed to its end.
#[derive(Debug)]
pub enum Failure {
    /// The disk failed, or its data are damaged. The server stops.
    Store(StoreError),
    /// The command exceeds a limit of time or memory. The reason names it.
    TooLarge(String),
}

impl Failure {
    pub(crate) fn heavy() -> Failure {
        Failure::TooLarge(HEAVY.to_owned())
    }

    /// The limit that it names. The error is that of the disk.
    pub(crate) fn limit(self) -> Result<String, StoreError> {
        match self {
            Failure::TooLarge(reason) => Ok(reason),
            Failure::Store(error) => Err(error),
        }
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        Failure::Store(error)
    }
}

/// Counts what a command has accessed, and enforces the limits.
#[derive(Debug, Default)]
pub(super) struct Budget {
    keys: usize,
    bytes: usize,
    pub(super) work: u64,
    /// See [`Changes::copied`](super::changes::Changes::copied).
    pub(super) copied: usize,
    /// Its work has no limit.
    pub(super) is_boundless: bool,
    /// The feature level whose words a refusal has.
    level: u32,
}

impl Budget {
    pub(super) fn new(level: u32) -> Budget {
        Budget {
            level,
            ..Budget::default()
        }
    }

    pub(super) fn work(&mut self, work: u64) -> Result<(), Failure> {
        self.work = self.work.saturating_add(work);
        (self.work < Threshold::LightWork.get() as u64 || self.is_boundless)
            .then_some(())
            .ok_or_else(Failure::heavy)
    }

    pub(super) fn key(&mut self) -> Result<(), Failure> {
        self.keys += 1;
        if self.keys > MAX_KEYS {
            return Err(Failure::TooLarge(format!(
                "more than {MAX_KEYS} keys in one command"
            )));
        }
        Ok(())
    }

    /// Bytes of one value. A coordinator reads a string that is longer than an answer in blocks.
    pub(super) fn value(&mut self, bytes: usize) -> Result<(), Failure> {
        match bytes {
            0..=MAX_VALUE => self.bytes(bytes),
            _ => Err(Failure::heavy()),
        }
    }

    pub(super) fn bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes += bytes;
        if self.bytes > MAX_FOUND_BYTES {
            return Err(Failure::TooLarge(too_many_values(self.bytes, self.level)));
        }
        Ok(())
    }
}
