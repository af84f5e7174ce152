//! Cancels moves that cannot finish, and would hold up all later configurations of their groups.
//!
//! ```text
//!   operator ── asked ─▶ controllers ◀─ kept ── old owner: keeps it, unless it is frozen
//!                             │
//!                             ├─▶ new owner: drops what it has copied
//!                             └─▶ the owner after that: fetches it from the old one
//! ```
//!
//! The log of the old owner decides between the freeze and the cancellation. No configuration is
//! changed. If the shard has no later owner yet, a new configuration gives it back. The old owner
//! enters that only after it has reported here, so it knows the outcome also after a recovery.
//!
//! The order of variants and fields is the format of the wire and of the log.

use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use ctrler_client::{Client, ClientError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The channel of a controller's port that takes [`Request`]s.
pub const CHANNEL: u8 = 9;

/// A call to the leader of the controllers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the [`Fates`] of a configuration.
    Fates(ConfigNum),
    /// Takes a step. To repeat it is safe.
    Step(Step),
}

/// A request to cancel moves, or the report that they are cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The configuration in which the shards move.
    pub num: ConfigNum,
    /// The group that they leave.
    pub keeper: GroupId,
    /// The shards.
    pub shards: BTreeSet<ShardId>,
    /// That group reports that it has kept them.
    pub is_kept: bool,
}

/// What is known of a move that is to be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    /// The group that the shard leaves.
    pub keeper: GroupId,
    /// That has kept it. Otherwise it has not heard yet, or had frozen it.
    pub is_kept: bool,
}

/// By shard, and the configuration in which it moves.
pub type Cancels = BTreeMap<(ShardId, ConfigNum), Cancel>;

/// What cancellations mean for the moves of one configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fates {
    /// Its own moves that are to be cancelled.
    pub cancels: BTreeMap<ShardId, Cancel>,
    /// The shards whose last move was cancelled, with the group that has them.
    pub sources: BTreeMap<ShardId, GroupId>,
}

/// The fates of a configuration. `owner` reads the owner of a shard in one.
///
/// # Errors
/// Those of `owner`.
pub fn fates<E>(
    cancels: &Cancels,
    num: ConfigNum,
    mut owner: impl FnMut(ShardId, ConfigNum) -> Result<Option<GroupId>, E>,
) -> Result<Fates, E> {
    let mut fates = Fates::default();
    for (&(shard, moved), cancel) in cancels {
        if moved == num {
            fates.cancels.insert(shard, *cancel);
        }
        for later in (moved + 1..=num).take_while(|_| cancel.is_kept) {
            let next = owner(shard, later)?;
            if next.is_some() && next != owner(shard, later - 1)? {
                fates
                    .sources
                    .extend((later == num).then_some((shard, cancel.keeper)));
                break;
            }
        }
    }
    Ok(fates)
}

/// Reads the fates of a configuration, linearizably.
pub async fn read(
    ctrlers: &Client,
    num: ConfigNum,
    deadline: Duration,
) -> Result<Fates, ClientError> {
    let request = Request::Fates(num);
    let fates = ctrlers.call_leader((CHANNEL, &request), false, deadline);
    Ok(fates.await?.unwrap_or_default())
}

/// Takes a step.
pub async fn take(ctrlers: &Client, step: Step, deadline: Duration) -> Result<(), ClientError> {
    let request = Request::Step(step);
    let done = ctrlers.call_leader((CHANNEL, &request), true, deadline);
    done.await?.ok_or_else(ctrler_client::leader::older_build)
}
