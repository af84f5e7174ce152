//! What kv servers tell each other outside of their logs. No stored data depends on any of it.

use ctrler_client::config::GroupId;
use kv_search::IndexId;
use kv_search::cursor::CursorAction;
use raft::protocol::NodeId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

pub(crate) const CHANNEL: u8 = 11;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// The hashes of keys that a follower has read. The answer is empty.
    Used(Vec<u64>),
    /// Answered with a [`SentinelState`].
    SentinelState,
    /// Reads or deletes the cursor of an index with this id. Answered with an optional
    /// [`CursorBatch`](kv_search::cursor::CursorBatch).
    Cursor(IndexId, u64, CursorAction),
}

/// The server that Sentinel clients are sent to. Of two choices, the greater one holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Choice {
    /// The number of the choices before it.
    pub(crate) epoch: u64,
    pub(crate) master: Reverse<(GroupId, NodeId)>,
}

/// What a server knows and says as a Sentinel.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SentinelState {
    /// Where clients reach its Sentinel port.
    pub(crate) port: Option<String>,
    pub(crate) choice: Option<Choice>,
    /// It stops, or is cut off.
    pub(crate) turns_away: bool,
    /// The other members of its group that it has just heard from.
    pub(crate) hears: Vec<NodeId>,
}
