//! The quota: the bytes of rows that the smallest disk of the group holds. From level 3 on.
//!
//! It is part of the state, so it counts a member that is away, also under a leader that has never
//! heard of that member. It refuses only what stores something, by the live bytes at that position
//! of the log. So a deletion makes room at once, before any disk has freed a byte.

use super::command::Ack;
use super::moves::refused;
use super::state::{self, Row};
use super::{KvMachine, keys, scan};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_client::api::{Op, ShardState};
use raft::protocol::NodeId;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Bytes of the writes of which [`Usage::limitation`] says whether they are refused.
const SHORT_WRITE: u64 = 1 << 10;
const LONG_WRITE: u64 = 1 << 20;
/// Words that every refusal by the quota has.
pub(crate) const BY_QUOTA: &str = "of its quota";

/// The row of the quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The bytes of rows that the disk of each voter holds, by its last report.
    pub disks: BTreeMap<NodeId, u64>,
    /// The limit is not below this: what the group had before it got a quota, or less if it has
    /// shrunk since.
    pub least: u64,
}

/// A quota, and how much of it is taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The quota.
    pub quota: Quota,
    /// Bytes of all rows, and those that are reserved for arriving shards.
    pub used: u64,
}

impl Usage {
    /// Why the quota refuses writes, or long ones.
    pub(crate) fn limitation(&self) -> Option<String> {
        let sizes = [(SHORT_WRITE, ""), (LONG_WRITE, " when they are long")];
        sizes.into_iter().find_map(|(bytes, which)| {
            let why = self.quota.refusal(self.used, bytes)?;
            Some(format!("refused{which}: {why}"))
        })
    }
}

impl Quota {
    /// The member with the smallest disk, and the limit in bytes. `None`: there is no limit.
    pub fn limit(&self) -> Option<(NodeId, u64)> {
        let (node, bytes) = self.disks.iter().min_by_key(|(_, bytes)| **bytes)?;
        Some((*node, self.least.max(*bytes)))
    }

    /// Why `more` bytes do not fit beside `used` ones, if they do not.
    pub fn refusal(&self, used: u64, more: u64) -> Option<String> {
        let (node, limit) = self.limit()?;
        (used.saturating_add(more) > limit).then(|| {
            format!(
                "{used} bytes {BY_QUOTA} of {limit} are taken, which the disk of node {node} sets"
            )
        })
    }
}

/// The rows of the quota and of the reservations, in memory.
#[derive(Default)]
pub(super) struct Space {
    quota: Quota,
    /// The bytes that are yet to come of each arriving shard, and of all.
    shards: BTreeMap<ShardId, u64>,
    reserved: u64,
}

impl Space {
    pub(super) fn load(rows: &Rows) -> Result<Space, StoreError> {
        let mut space = Space::default();
        if let Some(row) = rows.get(keys::QUOTA)? {
            space.quota = Quota::from_row(&row)?;
        }
        let (from, to) = keys::all_reserved();
        for (key, _) in scan(rows, &from, &to)? {
            let bytes = state::number(rows, &key)?;
            space.shards.extend(keys::shard_of(&key).zip(Some(bytes)));
            space.reserved += bytes;
        }
        Ok(space)
    }

    /// The quota in bytes, if there is one.
    pub(super) fn limit(&self) -> Option<u64> {
        self.quota.limit().map(|(_, bytes)| bytes)
    }

    fn used(&self, rows: &Rows) -> u64 {
        rows.bytes() + self.reserved
    }

    pub(super) fn usage(&self, rows: &Rows) -> Usage {
        let (quota, used) = (self.quota.clone(), self.used(rows));
        Usage { quota, used }
    }

    /// Replaces the reservation of a shard. One of 0 bytes has no row.
    fn reserve(&mut self, rows: &mut Rows, shard: ShardId, bytes: u64) -> Result<(), StoreError> {
        self.reserved = self.reserved + bytes - self.shards.remove(&shard).unwrap_or(0);
        if bytes == 0 {
            return rows.delete(&keys::reserved(shard)).map(drop);
        }
        self.shards.insert(shard, bytes);
        rows.put(&keys::reserved(shard), &bytes.to_row())
    }
}

impl KvMachine {
    pub(super) fn set_quota(
        &mut self,
        rows: &mut Rows,
        disks: BTreeMap<NodeId, u64>,
    ) -> Result<Ack, StoreError> {
        let quota = &mut self.space.quota;
        let least = match quota.disks.is_empty() {
            true => rows.bytes(),
            false => rows.bytes().min(quota.least),
        };
        *quota = Quota { disks, least };
        rows.put(keys::QUOTA, &quota.to_row())?;
        Ok(Ack::Done)
    }

    /// Why the group has no space for `bytes` more bytes, if it has none.
    pub(super) fn lacks_space(&self, rows: &Rows, bytes: u64) -> Option<String> {
        let why = self.space.quota.refusal(self.space.used(rows), bytes)?;
        world::mark!("quota: refuses what would store something");
        let group = self.group;
        Some(format!(
            "group {group} is nearly full: {why}; delete keys, move shards or add disk space"
        ))
    }

    /// The same for the operations of a write. Those that store nothing always have space.
    pub(super) fn lacks_space_for(&self, rows: &Rows, ops: &[Op]) -> Option<String> {
        let stored = ops.iter().filter(|op| op.stores()).map(Op::bytes);
        self.lacks_space(rows, stored.reduce(|a, b| a + b)? as u64)
    }

    /// Sets `bytes` of the quota aside for an arriving shard, in place of what it had.
    pub(super) fn reserve(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        num: ConfigNum,
        bytes: u64,
    ) -> Result<Ack, StoreError> {
        if self.fenced(shard, num, ShardState::Arriving).is_none() {
            return refused("not arriving in this configuration");
        }
        let had = self.space.shards.get(&shard).copied().unwrap_or(0);
        if self.space.quota.disks.is_empty() || bytes <= had {
            return Ok(Ack::Done);
        }
        if let Some(reason) = self.lacks_space(rows, bytes - had) {
            return refused(reason);
        }
        self.space.reserve(rows, shard, bytes)?;
        Ok(Ack::Done)
    }

    /// Runs a command that brings rows of a shard. They take the place of its reservation.
    pub(super) fn arriving(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        command: impl FnOnce(&mut KvMachine, &mut Rows) -> Result<Ack, StoreError>,
    ) -> Result<Ack, StoreError> {
        let before = rows.bytes();
        let ack = command(self, rows)?;
        if let Some(had) = self.space.shards.get(&shard) {
            let left = match self.shards.get(&shard).map(|here| here.row.state) {
                Some(ShardState::Arriving) => {
                    had.saturating_sub(rows.bytes().saturating_sub(before))
                }
                _ => 0,
            };
            self.space.reserve(rows, shard, left)?;
        }
        Ok(ack)
    }

    /// Bytes of the rows of a shard; 0 if it is not here.
    pub(super) fn row_bytes(&self, rows: &Rows, shard: ShardId) -> u64 {
        let Some(row) = self.shards.get(&shard).map(|here| &here.row) else {
            return 0;
        };
        let prefixes = std::iter::once(row.incarnation).chain(row.flushed);
        let families = |n| rows.families(&keys::copy(shard, n), &keys::copy_end(shard, n));
        prefixes.flat_map(families).map(|(_, bytes)| bytes).sum()
    }
}
