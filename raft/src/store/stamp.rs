//! The stamp: what a state covers.

use super::Totals;
use raft_protocol::{Membership, SnapshotMeta};
use serde::{Deserialize, Serialize};

/// What a state covers. Durable in the same commit as the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Index of the last applied entry.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Log time at that entry, in milliseconds.
    pub time_ms: u64,
    /// Membership at that entry. The encoded form has no place for one that was changed, which is
    /// therefore encoded separately.
    #[serde(with = "raft_protocol::membership::unchanged")]
    pub membership: Membership,
    /// Sum of the hashes of all rows, independent of their order.
    pub digest: u64,
    /// Number of rows.
    pub rows: u64,
}

impl Stamp {
    /// The stamp without its membership, if that was changed, and the membership.
    pub(crate) fn split(&self) -> (Stamp, Option<Membership>) {
        let (meta, membership) = self.meta().split();
        let stamp = Stamp {
            membership: meta.membership,
            ..self.clone()
        };
        (stamp, membership)
    }

    /// Puts back what [`Stamp::split`] has taken out.
    pub(crate) fn with(self, membership: Option<Membership>) -> Stamp {
        Stamp {
            membership: membership.unwrap_or(self.membership),
            ..self
        }
    }

    /// The same point, as the consensus core and the log describe it.
    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            index: self.index,
            term: self.term,
            membership: self.membership.clone(),
        }
    }
}

/// The stamp as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Meta {
    /// Format 1.
    V1 {
        /// What the rows cover.
        stamp: Stamp,
        /// Bytes of all keys and values.
        live_bytes: u64,
    },
    /// Format 1, and a membership that was changed.
    V2 {
        /// What the rows cover, without the membership.
        stamp: Stamp,
        /// Bytes of all keys and values.
        live_bytes: u64,
        /// Membership at that entry.
        membership: Membership,
    },
}

impl Meta {
    /// Number of variants. The first byte of the encoded form says which one it is.
    pub(super) const VARIANTS: u8 = 2;

    pub(super) fn new(stamp: Stamp, totals: Totals) -> Meta {
        let live_bytes = totals.bytes;
        match stamp.split() {
            (stamp, None) => Meta::V1 { stamp, live_bytes },
            (stamp, Some(membership)) => Meta::V2 {
                stamp,
                live_bytes,
                membership,
            },
        }
    }

    pub(super) fn split(self) -> (Stamp, Totals) {
        let (stamp, live_bytes) = match self {
            Meta::V1 { stamp, live_bytes } => (stamp, live_bytes),
            Meta::V2 {
                stamp,
                live_bytes,
                membership,
            } => (stamp.with(Some(membership)), live_bytes),
        };
        let totals = Totals {
            digest: stamp.digest,
            rows: stamp.rows,
            bytes: live_bytes,
        };
        (stamp, totals)
    }
}
