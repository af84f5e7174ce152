//! *Near reads*: a server sends reads to the member of their group that is in its own zone, whether
//! that member leads or not. Feature level 6.
//!
//! A follower asks its leader for the read index, so a near read is linearizable and costs one
//! round trip between zones, which no value crosses. Only servers use this channel.

use crate::api::Request;
use crate::question::Question;
use crate::txn::Call;
use serde::{Deserialize, Serialize};

/// The channel of a server's port that takes [`NearRequest`]s.
pub const CHANNEL: u8 = 14;

/// A request on [`CHANNEL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NearRequest {
    /// Asks whether the member can serve the reads of a server in this zone. The answer is a
    /// [`Readiness`].
    Probe(String),
    /// A request that [needs no leader](needs_no_leader). The answer is its usual
    /// [`Response`](crate::api::Response). `NotLeader` means that only the leader can answer this
    /// request, and `Busy` that the member cannot serve reads at present.
    Read(Request),
    /// A follower asks its leader for the time. The answer is an optional [`LeaderTime`].
    Time,
}

/// The answer to [`NearRequest::Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    /// The member is in another zone.
    Elsewhere,
    /// The member is in the zone, but has not completed a read in time.
    Unready,
    /// The member has just completed a read.
    Ready {
        /// A read that takes longer than so many milliseconds is better sent to the leader.
        patience_ms: u32,
    },
}

/// The clocks by which a leader judges whether a key has expired, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderTime {
    pub log_ms: u64,
    /// The time of day that a majority's clocks have reached, if the leader knows it.
    pub unix_ms: Option<u64>,
}

/// Whether any member can answer a request from its state, once that has reached the read index.
pub fn needs_no_leader(request: &Request) -> bool {
    let is_read = |question: &Question| match question {
        Question::Read(..) | Question::VersionedRead(..) | Question::Versions(_) => true,
        Question::Probe(..) | Question::ReadKeys(..) | Question::Scan(..) => true,
        Question::Programs(_) => false,
    };
    match request {
        Request::Read { .. } | Request::Scan { .. } | Request::ScanFiltered { .. } => true,
        Request::Txn { call, .. } => match &**call {
            Call::Questions(asked) => asked.questions.iter().all(is_read),
            Call::ReadKeys { .. } | Call::Pages(_) | Call::Blocks(_) => true,
            _ => false,
        },
        _ => false,
    }
}
