//! Makes the [lists](crate::formats::lists) of small databases, in bounded steps.

use super::Keys;
use crate::features::shards::Shards;
use crate::formats::command::{Ack, refused};
use crate::formats::keys::{self, COPY_LEN, DATA, Place};
use crate::formats::ledger::Ledger;
use crate::formats::lists::{Lists, bit};
use ctrler_client::config::ShardId;
use kv_redis::database;
use kv_redis::level::DATABASE_LISTS;
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};

/// A database is small if it has at most one of so many keys of its shard.
const SMALL: u64 = 4;

impl Keys {
    /// The keys of each database of a shard that has any.
    pub(super) fn databases(
        &self,
        shards: &Shards,
        rows: &Rows,
        shard: ShardId,
    ) -> Result<Vec<(u8, u64)>, StoreError> {
        let others = Ledger(shard, shards[shard].incarnation).databases(rows)?;
        let mut all = Vec::from_iter(others.iter().map(|(database, count)| (*database, count.0)));
        let counted = all.iter().map(|(_, keys)| keys).sum();
        all.push((0, self.counters(shard).keys.saturating_sub(counted)));
        all.retain(|(_, keys)| *keys > 0);
        Ok(all)
    }

    /// The bits of the databases of a served shard whose lists are to be made, or completed.
    fn unlisted(&self, shards: &Shards, rows: &Rows, shard: ShardId) -> Result<u16, StoreError> {
        let all = self.counters(shard).keys;
        if all <= Threshold::ScanKeys.get() as u64 {
            return Ok(0);
        }
        let listed = Lists(shard, shards[shard].generation()).listed(rows)?;
        if listed.growing != 0 {
            return Ok(listed.growing);
        }
        let databases = self.databases(shards, rows, shard)?.into_iter();
        let small = databases.filter(|(_, keys)| *keys <= all / SMALL);
        Ok(small.map(|(database, _)| bit(database)).sum::<u16>() & !listed.complete)
    }

    /// The served shards that have such databases.
    pub(crate) fn with_unlisted(
        &self,
        shards: &Shards,
        rows: &Rows,
    ) -> Result<Vec<ShardId>, StoreError> {
        let mut all = Vec::new();
        for (shard, _) in shards
            .all_served()
            .filter(|_| shards.level() >= DATABASE_LISTS)
        {
            if self.unlisted(shards, rows, *shard)? != 0 {
                all.push(*shard);
            }
        }
        Ok(all)
    }

    /// Takes the next step. It is refused when none is left.
    pub(crate) fn list(
        &self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
    ) -> Result<Ack, StoreError> {
        let growing = match shards.serves(shard) {
            true => self.unlisted(shards, rows, shard)?,
            false => 0,
        };
        if growing == 0 {
            return refused("nothing to list");
        }
        world::mark!("scan: keys are added to the list of their database");
        let lists = Lists(shard, shards[shard].generation());
        let mut listed = lists.listed(rows)?;
        let prefix = [&keys::copy(shard, lists.1)[..], &[DATA]].concat();
        let from = Place::from_cursor(listed.cursor).unwrap_or_default();
        let (found, next) =
            super::listing::step(rows, &prefix, from, Threshold::ScanKeys.get(), usize::MAX)?;
        for key in found
            .iter()
            .filter_map(|(row, _)| keys::key_in(&row[COPY_LEN..]))
        {
            if growing & bit(database::of(key)) != 0 {
                lists.add(rows, key)?;
            }
        }
        (listed.growing, listed.cursor) = next.map_or((0, 0), |next| (growing, next.cursor()));
        listed.complete |= growing & !listed.growing;
        lists.put(rows, listed).map(|()| Ack::Done)
    }
}
