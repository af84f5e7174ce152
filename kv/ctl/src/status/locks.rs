//! The oldest lock of a group, and what it waits for.

use super::{Picture, leads, speaker};
use ctrler_client::config::{GroupId, ShardId};
use serde::Serialize;
use std::fmt;

/// Younger locks are not shown, milliseconds.
const OLD_MS: u64 = 1000;

#[derive(Serialize)]
pub(super) struct OldLock {
    shard: ShardId,
    age_ms: u64,
    /// The group that decides its transaction.
    decided_by: Option<GroupId>,
    waits_for: &'static str,
}

impl Picture {
    pub(super) fn old_lock(&self, group: GroupId) -> Option<OldLock> {
        let lock = self
            .report(group)?
            .lock
            .filter(|lock| lock.age_ms >= OLD_MS)?;
        let decided_by = *self.config.as_ref().ok()?.shards.get(lock.home as usize)?;
        let decider = decided_by.and_then(|owner| speaker(self.groups.get(&owner)?));
        Some(OldLock {
            shard: lock.shard,
            age_ms: lock.age_ms,
            decided_by,
            waits_for: match decider.is_some_and(leads) {
                true => "its client, or another of its shards",
                false => "a leader",
            },
        })
    }
}

impl fmt::Display for OldLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shard, age) = (self.shard, self.age_ms / 1000);
        let home = self
            .decided_by
            .map_or("no group".into(), |group| format!("group {group}"));
        write!(
            f,
            "keys of shard {shard} are locked for {age} s: a transaction in {home} waits for {}",
            self.waits_for
        )
    }
}
