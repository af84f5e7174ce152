//! The quota: the bytes of rows that the smallest disk of the group holds. From level 3 on.
//!
//! It is part of the state, so it counts a member that is away, also under a leader that has never
//! heard of that member. It refuses only what stores something, by the live bytes at that position
//! of the log. So a deletion makes room at once, before any disk has freed a byte.
//!
//! From level 4 on, what only moves data or sends a message may exceed it a little.

use crate::features::shards::Shards;
use crate::formats::command::{Ack, refused};
use crate::formats::keys;
use crate::formats::quota::{Quota, Usage};
use crate::formats::row::{Row, number, scan};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_redis::level::QUOTA_OVERDRAFT;
use kv_wire::api::{Op, ShardState};
use raft::protocol::NodeId;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;

/// The quota divided by this is how far it may be exceeded: twice what feeds may take of it.
const OVERDRAFT: u64 = 8;

/// The rows of the quota and of the reservations, in memory.
pub(crate) struct Space {
    group: GroupId,
    quota: Quota,
    /// The bytes of its [limit](Quota::limit), which every write asks for.
    limit: Option<u64>,
    /// The bytes that are yet to come of each arriving shard, and of all.
    arriving: BTreeMap<ShardId, u64>,
    reserved: u64,
}

impl Space {
    pub(crate) fn new(group: GroupId) -> Space {
        Space {
            group,
            quota: Quota::default(),
            limit: None,
            arriving: BTreeMap::new(),
            reserved: 0,
        }
    }

    pub(crate) fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        *self = Space::new(self.group);
        if let Some(row) = rows.get(keys::QUOTA)? {
            self.adopt(Quota::from_row(&row)?);
        }
        let (from, to) = keys::all_reserved();
        for (key, _) in scan(rows, &from, &to)? {
            let bytes = number(rows, &key)?;
            self.arriving.extend(keys::shard_of(&key).zip(Some(bytes)));
            self.reserved += bytes;
        }
        Ok(())
    }

    fn adopt(&mut self, quota: Quota) {
        self.limit = quota.limit().map(|(_, bytes)| bytes);
        self.quota = quota;
    }

    /// The quota in bytes, if there is one.
    pub(crate) fn limit(&self) -> Option<u64> {
        self.limit
    }

    fn used(&self, rows: &Rows) -> u64 {
        rows.bytes() + self.reserved
    }

    pub(crate) fn usage(&self, rows: &Rows) -> Usage {
        let (quota, used) = (self.quota.clone(), self.used(rows));
        Usage { quota, used }
    }

    /// Replaces the reservation of a shard. One of 0 bytes has no row.
    fn set_aside(&mut self, rows: &mut Rows, shard: ShardId, bytes: u64) -> Result<(), StoreError> {
        self.reserved = self.reserved + bytes - self.arriving.remove(&shard).unwrap_or(0);
        if bytes == 0 {
            return rows.delete(&keys::reserved(shard)).map(drop);
        }
        self.arriving.insert(shard, bytes);
        rows.put(&keys::reserved(shard), &bytes.to_row())
    }

    pub(crate) fn set_quota(
        &mut self,
        rows: &mut Rows,
        disks: BTreeMap<NodeId, u64>,
    ) -> Result<Ack, StoreError> {
        let quota = &self.quota;
        let least = match quota.disks.is_empty() {
            true => rows.bytes(),
            false => rows.bytes().min(quota.least),
        };
        self.adopt(Quota { disks, least });
        rows.put(keys::QUOTA, &self.quota.to_row())?;
        Ok(Ack::Done)
    }

    /// The bytes that the quota still allows.
    pub(crate) fn free(&self, rows: &Rows) -> u64 {
        (self.limit().unwrap_or(u64::MAX)).saturating_sub(self.used(rows))
    }

    pub(crate) fn has_space(&self, rows: &Rows, bytes: u64) -> bool {
        (self.limit()).is_none_or(|limit| self.used(rows).saturating_add(bytes) <= limit)
    }

    /// Why the group has no space for `bytes` more bytes, if it has none.
    pub(crate) fn lacks_space(&self, rows: &Rows, bytes: u64) -> Option<String> {
        let why = self.quota.refusal(self.used(rows), bytes)?;
        world::mark!("quota: refuses what would store something");
        let group = self.group;
        Some(format!(
            "group {group} is nearly full: {why}; delete keys, move shards or add disk space"
        ))
    }

    /// Why the group has no space for `bytes` more bytes, if it has none. From level 4 on, a write
    /// that only moves data (`adds` is false) may exceed the quota a little.
    pub(crate) fn lacks_space_to(
        &self,
        rows: &Rows,
        level: u32,
        bytes: u64,
        adds: bool,
    ) -> Option<String> {
        let has_overdraft =
            |limit| self.used(rows).saturating_add(bytes) <= limit + limit / OVERDRAFT;
        match !adds && level >= QUOTA_OVERDRAFT && self.limit().is_some_and(has_overdraft) {
            true => None,
            false => self.lacks_space(rows, bytes),
        }
    }

    /// Why the group has no space for the operations of a write, if it has none. Operations that
    /// store nothing always have space.
    pub(crate) fn lacks_space_for(&self, rows: &Rows, level: u32, ops: &[Op]) -> Option<String> {
        let stored = ops.iter().filter(|op| op.stores()).map(Op::bytes);
        let bytes = stored.reduce(|a, b| a + b)? as u64;
        self.quota.refusal(self.used(rows), bytes)?;
        self.lacks_space_to(rows, level, bytes, ops.iter().any(Op::adds))
    }

    /// Sets `bytes` of the quota aside for an arriving shard, in place of what it had.
    pub(crate) fn reserve(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        num: ConfigNum,
        bytes: u64,
    ) -> Result<Ack, StoreError> {
        let state = shards.get(shard).map(|here| here.state);
        if shards.config() != num || state != Some(ShardState::Arriving) {
            return refused("not arriving in this configuration");
        }
        let had = self.arriving.get(&shard).copied().unwrap_or(0);
        if self.quota.disks.is_empty() || bytes <= had {
            return Ok(Ack::Done);
        }
        if let Some(reason) = self.lacks_space(rows, bytes - had) {
            return refused(reason);
        }
        self.set_aside(rows, shard, bytes)?;
        Ok(Ack::Done)
    }

    /// Takes in that a command has brought rows of a shard to a group that had `before` bytes. They
    /// take the place of its reservation.
    pub(crate) fn arrived(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        before: u64,
    ) -> Result<(), StoreError> {
        if let Some(had) = self.arriving.get(&shard) {
            let left = match shards.get(shard).map(|here| here.state) {
                Some(ShardState::Arriving) => {
                    had.saturating_sub(rows.bytes().saturating_sub(before))
                }
                _ => 0,
            };
            self.set_aside(rows, shard, left)?;
        }
        Ok(())
    }
}
