//! What a group learns from the controllers about cancelled moves. `ctrler::cancel` has the
//! protocol. The order of fields is the format of the wire and of the log.

use crate::config::{GroupId, ShardId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What is known of a move that is to be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    /// The group that the shard leaves.
    pub keeper: GroupId,
    /// That has kept it. Otherwise it has not heard yet, or had frozen it.
    pub is_kept: bool,
}

/// What cancellations mean for the moves of one configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fates {
    /// Its own moves that are to be cancelled.
    pub cancels: BTreeMap<ShardId, Cancel>,
    /// The shards whose last move was cancelled, with the group that has them.
    pub sources: BTreeMap<ShardId, GroupId>,
}
