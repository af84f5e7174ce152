//! The oldest lock of a group, and what it waits for.

use super::{Picture, report};
use ctrler_client::config::{GroupId, ShardId};
use kv_admin::survey::Group;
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
    pub(super) fn old_lock(&self, group: &Group) -> Option<OldLock> {
        let lock = report(group)?.lock.filter(|lock| lock.age_ms >= OLD_MS)?;
        let decided_by = *self
            .survey
            .config
            .as_ref()?
            .shards
            .get(lock.home as usize)?;
        let decider = decided_by.and_then(|owner| self.survey.group(owner)?.leader());
        Some(OldLock {
            shard: lock.shard,
            age_ms: lock.age_ms,
            decided_by,
            waits_for: match decider.is_some() {
                true => "its client, or another of its shards",
                false => "a leader",
            },
        })
    }
}

impl fmt::Display for OldLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shard, age) = (self.shard, self.age_ms / 1000);
        let primary = self
            .decided_by
            .map_or("no group".into(), |group| format!("group {group}"));
        write!(
            f,
            "keys of shard {shard} are locked for {age} s: a transaction in {primary} waits for {}",
            self.waits_for
        )
    }
}
