//! Copies that were handed off, generations that were flushed, and journals that have ended,
//! as long as they still have rows.

use crate::features::shards::Shards;
use crate::formats::command::{Ack, refused};
use crate::formats::row::{Row, scan};
use crate::formats::state::Tombstone;
use crate::formats::{chunk, keys};
use crate::shared::member_shared::MemberShared;
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::level::BULK_DELETES;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Most rows that one sweep deletes.
pub(crate) const SWEEP_ROWS: usize = 1000;
/// Most bytes of rows that one sweep deletes. A longer row is deleted alone.
pub(crate) const SWEEP_BYTES: usize = 256 << 10;

/// The prefixes, by shard and number, whose rows are still to be deleted.
pub(crate) struct Tombstones {
    dead: BTreeMap<(ShardId, ConfigNum), Tombstone>,
    shared: Arc<MemberShared>,
}

impl Tombstones {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Tombstones {
        Tombstones {
            dead: BTreeMap::new(),
            shared,
        }
    }

    pub(crate) fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.dead.clear();
        let (from, to) = keys::all_dead();
        for (key, value) in scan(rows, &from, &to)? {
            let Some(copy) = keys::copy_of(&key) else {
                continue;
            };
            self.dead.insert(copy, Tombstone::from_row(&value)?);
        }
        Ok(())
    }

    /// Their shards and numbers, in order.
    pub(crate) fn prefixes(&self) -> impl ExactSizeIterator<Item = (ShardId, ConfigNum)> {
        self.dead.keys().copied()
    }

    /// Bytes of the keys and values that are not deleted yet.
    pub(crate) fn bytes(&self) -> u64 {
        self.dead.values().map(|dead| dead.bytes).sum()
    }

    /// Whether a shard has one.
    pub(crate) fn has(&self, shard: ShardId) -> bool {
        self.dead
            .range((shard, 0)..=(shard, ConfigNum::MAX))
            .next()
            .is_some()
    }

    /// Notes that the rows under a prefix are to be deleted. They have `bytes` of keys and values.
    pub(crate) fn bury(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        number: u64,
        bytes: u64,
    ) -> Result<(), StoreError> {
        // The first generation of a copy may be noted already.
        let dead: &mut Tombstone = self.dead.entry((shard, number)).or_default();
        dead.bytes += bytes;
        dead.swept = Bytes::new();
        rows.put(&keys::dead(shard, number), &dead.to_row())
    }

    /// Deletes rows under a prefix that has a tombstone: from level 3 on all of them, unread. When
    /// none are left, deletes that too.
    pub(crate) fn sweep(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        incarnation: ConfigNum,
    ) -> Result<Ack, StoreError> {
        self.sweep_counting(shards, rows, shard, incarnation, chunk::counted)
    }

    /// Deletes rows under a prefix like [`Tombstones::sweep`]. `counted` takes the place of
    /// [`chunk::counted`], for rows of another format.
    pub(crate) fn sweep_counting(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        incarnation: ConfigNum,
        counted: fn(&[u8], &Bytes) -> u64,
    ) -> Result<Ack, StoreError> {
        let Some(dead) = self.dead.get_mut(&(shard, incarnation)) else {
            return refused("nothing to sweep");
        };
        let prefix = keys::copy(shard, incarnation);
        let start = [&prefix[..], &dead.swept].concat();
        // The first generation of a copy that is still here shares its prefix with the sessions.
        let end = match shards.get(shard) {
            Some(here) if here.incarnation == incarnation => keys::sessions(shard, incarnation),
            _ => keys::copy_end(shard, incarnation).to_vec(),
        };
        let mut found = Vec::new();
        if shards.level() >= BULK_DELETES {
            for (family, _) in rows.families(&prefix, &end) {
                rows.drop_family(family);
            }
        } else {
            found = rows.range(&start, &end, SWEEP_ROWS, SWEEP_BYTES)?;
        }
        for (row, value) in &found {
            rows.delete(row)?;
            let bytes = counted(&row[keys::COPY_LEN..], value);
            dead.bytes = dead.bytes.saturating_sub(bytes);
        }
        match found.last() {
            Some((last, _)) => {
                dead.swept = Bytes::from([&last[keys::COPY_LEN..], &[0]].concat());
                rows.put(&keys::dead(shard, incarnation), &dead.to_row())?;
            }
            None => {
                self.dead.remove(&(shard, incarnation));
                rows.delete(&keys::dead(shard, incarnation))?;
                self.shared.changed();
            }
        }
        Ok(Ack::Done)
    }
}
