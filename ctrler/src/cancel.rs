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
//! The controllers forget a move when its old owner, its new one and the one after that have
//! settled the configuration which moves the shard on, and each of their servers has left that of
//! the move. One that has not could be all that is left of its group one day, and ask again.
//!
//! The order of variants and fields is the format of the wire and of the log.

use crate::change::Records;
pub use ctrler_client::cancel::{Cancel, Fates};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use ctrler_client::{Client, ClientError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The channel of a controller's port that takes [`Request`]s.
pub const CHANNEL: u8 = 9;

/// The feature level from which on cancelled moves are forgotten.
pub(crate) const FORGET_LEVEL: u32 = 5;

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

/// A shard, and the configuration in which it moves.
pub type Move = (ShardId, ConfigNum);

/// The moves that are to be cancelled.
pub type Cancels = BTreeMap<Move, Cancel>;

/// A cancelled move that all its groups have settled past.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Concerned {
    pub(crate) cancelled: Move,
    /// Those of them that have not left the cluster.
    pub(crate) groups: BTreeSet<GroupId>,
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
        if cancel.is_kept && next_move(shard, moved, num, &mut owner)? == Some(num) {
            fates.sources.insert(shard, cancel.keeper);
        }
    }
    Ok(fates)
}

/// The first configuration after `moved`, up to `last`, that gives the shard another owner.
fn next_move<E>(
    shard: ShardId,
    moved: ConfigNum,
    last: ConfigNum,
    mut owner: impl FnMut(ShardId, ConfigNum) -> Result<Option<GroupId>, E>,
) -> Result<Option<ConfigNum>, E> {
    for later in moved + 1..=last {
        let next = owner(shard, later)?;
        if next.is_some() && next != owner(shard, later - 1)? {
            return Ok(Some(later));
        }
    }
    Ok(None)
}

/// The groups of a cancelled move, if all have settled past it. `latest`: the newest configuration.
pub(crate) fn settled_past<E>(
    cancelled: Move,
    cancel: Cancel,
    records: &Records,
    latest: ConfigNum,
    mut owner: impl FnMut(ShardId, ConfigNum) -> Result<Option<GroupId>, E>,
) -> Result<Option<Concerned>, E> {
    let (shard, moved) = cancelled;
    let Some(later) = next_move(shard, moved, latest, &mut owner)? else {
        return Ok(None);
    };
    let all = [
        Some(cancel.keeper),
        owner(shard, moved)?,
        owner(shard, later)?,
    ];
    let present = |id: &GroupId| records.get(id).is_some_and(|record| !record.has_left());
    let groups = BTreeSet::from_iter(all.into_iter().flatten().filter(present));
    let is_past = groups.iter().all(|id| records[id].settled >= later);
    Ok(is_past.then_some(Concerned { cancelled, groups }))
}

/// Reads the fates of a configuration, linearizably.
pub async fn read(
    ctrlers: &Client,
    num: ConfigNum,
    deadline: Duration,
) -> Result<Fates, ClientError> {
    let request = Request::Fates(num);
    (ctrlers.call_leader(CHANNEL, &request, false, deadline)).await
}

/// Takes a step.
pub async fn take(ctrlers: &Client, step: Step, deadline: Duration) -> Result<(), ClientError> {
    let request = Request::Step(step);
    (ctrlers.call_leader(CHANNEL, &request, true, deadline)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use ctrler_client::config::{Group, Record};

    /// A shard leaves group 1 for group 2 in configuration 2, and goes on to group 3 in 4.
    fn groups(latest: ConfigNum, settled: [ConfigNum; 3], left: Option<u64>) -> Option<Vec<u64>> {
        let record = |id, settled| Record {
            group: Group {
                servers: Vec::new(),
                uid: 0,
            },
            settled,
            holds: false,
            left: left.filter(|_| id == 2),
        };
        let records = (1..).zip(settled).map(|(id, of)| (id, record(id, of)));
        let cancel = Cancel {
            keeper: 1,
            is_kept: true,
        };
        let owner = |_, num| Ok::<_, ()>([None, Some(1), Some(2), None, Some(3)][num as usize]);
        let past = settled_past((0, 2), cancel, &records.collect(), latest, owner);
        Some(past.ok()??.groups.into_iter().collect())
    }

    #[test]
    fn a_move_is_needed_until_its_three_groups_have_settled_the_next_one_or_have_left() {
        assert_eq!(groups(4, [4, 4, 4], None), Some(vec![1, 2, 3]));
        assert_eq!(groups(3, [3, 3, 3], None), None);
        for settled in [[3, 4, 4], [4, 3, 4], [4, 4, 3]] {
            assert_eq!(groups(4, settled, None), None, "{settled:?}");
        }
        assert_eq!(groups(4, [4, 3, 4], Some(3)), Some(vec![1, 3]));
        assert_eq!(groups(4, [4, 2, 4], Some(3)), None);
    }
}
