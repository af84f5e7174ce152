//! What happens to a key that matters to the [returns](crate::returns) of its pops.
//!
//! Logs and rows contain these types from level 6 on, so variants are only appended.

use serde::{Deserialize, Serialize};

/// Most removed elements that an event names, and that a shard remembers of a key.
pub const MOST_REMOVED: usize = 32;

/// A deadline that counts from the moment of its event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// Milliseconds of log time.
    pub ms: u64,
    /// The time of day, if a client has named one.
    pub unix_ms: Option<u64>,
}

/// Something that a write does to a key, even if that is absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PopEvent {
    /// The pop with this stamp takes elements from the key, which has this deadline.
    Popped(u64, Option<Expiry>),
    /// The key is deleted, renamed or overwritten, so nothing goes back.
    Cancelled,
    /// The elements with these hashes are removed, so they do not go back.
    Removed(Vec<u64>),
    /// The key gets this deadline.
    Expires(Option<Expiry>),
    /// The key gets this deadline if it has an earlier one.
    Extended(Expiry),
}

impl PopEvent {
    /// The deadline that it names.
    pub fn expiry_mut(&mut self) -> Option<&mut Expiry> {
        match self {
            PopEvent::Popped(_, expiry) | PopEvent::Expires(expiry) => expiry.as_mut(),
            PopEvent::Extended(expiry) => Some(expiry),
            PopEvent::Cancelled | PopEvent::Removed(_) => None,
        }
    }

    /// About its encoded bytes.
    pub fn bytes(&self) -> usize {
        match self {
            PopEvent::Removed(hashes) => 10 * hashes.len(),
            _ => 24,
        }
    }
}

/// The hash by which a removed element is remembered.
pub fn hash(element: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(element)
}
