//! A command in the memory that its log entry will have.

use super::net::wire::{ENVELOPE, wrap, wrap_with};
use bytes::Bytes;
use raft_protocol::Payload;
use serde::Serialize;

/// A command that is ready to be proposed.
pub struct Proposal(pub(super) Payload);

impl Proposal {
    /// The command that [`world::codec::encode`] makes of a value, without a copy in between.
    pub fn encode(command: &impl Serialize) -> Proposal {
        let length = postcard::serialized_size(command);
        Proposal(wrap_with(length.expect("plain data has a size"), |place| {
            postcard::to_slice(command, place).expect("it was measured");
        }))
    }

    /// Length of the command.
    pub(super) fn bytes(&self) -> usize {
        self.0.len() - ENVELOPE
    }
}

impl From<Bytes> for Proposal {
    fn from(command: Bytes) -> Proposal {
        Proposal(wrap(&command))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_gives_the_entry_that_its_bytes_give() {
        let command = (300u64, "key", Bytes::from(vec![7; 200]));
        let (direct, bytes) = (Proposal::encode(&command), world::codec::encode(&command));
        assert_eq!(direct.bytes(), bytes.len());
        assert_eq!(direct.0, Proposal::from(bytes).0);
    }
}
