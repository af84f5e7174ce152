//! The rows of [cancelled](crate::cancel) moves.

use super::{Cluster, Controller};
use crate::cancel::{self, Cancel, Cancels, Step};
use crate::change;
use crate::history::{self, damaged, decode_row, encode_row};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use raft::store::{Rows, StoreError};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use world::codec::encode;

/// Begins the query for the fates. No request has these bytes.
pub(super) const QUERY: &[u8] = b"\xfffates";
const ROW: u8 = b'x';

/// The query for the [`Fates`](cancel::Fates) of a configuration.
pub(crate) fn fates_query(num: ConfigNum) -> Bytes {
    [QUERY, &encode(&num)].concat().into()
}

pub(super) fn load(rows: &Rows) -> Result<Cancels, StoreError> {
    let all = rows.range(&[ROW], &[ROW + 1], usize::MAX, usize::MAX)?;
    let read = |(_, row): &(Bytes, Bytes)| {
        decode_row(row).ok_or_else(|| damaged("a cancelled move", 0, "does not decode"))
    };
    all.iter().map(read).collect()
}

impl Controller {
    pub(super) fn cancel(
        &mut self,
        rows: &mut Rows,
        step: &Step,
    ) -> Result<Result<bool, String>, StoreError> {
        let &Step {
            num,
            keeper,
            is_kept,
            ..
        } = step;
        let mut shards = step.shards.clone();
        let known = |shard: &ShardId| self.cancels.get(&(*shard, num));
        if is_kept {
            shards.retain(|shard| known(shard).is_some_and(|asked| asked.keeper == keeper));
        } else {
            // After the end of the moves, it would only move the shards back.
            let is_late = (self.records.get(&keeper)).is_some_and(|of| of.settled >= num);
            shards.retain(|shard| known(shard).is_none() && !is_late);
            match self.give_back(rows, &shards, step)? {
                Ok(effect) => self.store(rows, effect)?,
                Err(reason) => return Ok(Err(reason)),
            }
        }
        for shard in shards {
            let row = ((shard, num), Cancel { keeper, is_kept });
            let key = [&[ROW][..], &shard.to_be_bytes(), &num.to_be_bytes()].concat();
            rows.put(&key, &encode_row(&row))?;
            self.cancels.extend([row]);
        }
        Ok(Ok(true))
    }

    /// Gives those shards to their keeper that have had no other owner since their move.
    fn give_back(
        &self,
        rows: &Rows,
        shards: &BTreeSet<ShardId>,
        &Step { num, keeper, .. }: &Step,
    ) -> Result<Result<change::Effect, String>, StoreError> {
        let cluster = self.cluster.as_ref();
        let Some(Cluster { latest, .. }) = cluster.filter(|of| (1..=of.latest.num).contains(&num))
        else {
            return Ok(Err(format!("no shard moves in configuration {num}")));
        };
        let (before, then) = (history::get(rows, num - 1)?, history::get(rows, num)?);
        let moves = |shard: &ShardId| {
            let owner = then.shards.get(*shard as usize).copied().flatten();
            owner.is_some_and(|to| to != keeper) && owner != before.shards[*shard as usize]
        };
        if let Some(shard) = shards.iter().find(|shard| !moves(shard)) {
            let reason =
                format!("shard {shard} does not leave group {keeper} in configuration {num}");
            return Ok(Err(reason));
        }
        let mut stayed = shards.clone();
        for later in num + 1..=latest.num {
            let later = history::get(rows, later)?.shards;
            stayed.retain(|shard| later[*shard as usize] == then.shards[*shard as usize]);
        }
        Ok(change::give_back(latest, &stayed, keeper))
    }

    pub(super) fn fates(&self, rows: &Rows, num: ConfigNum) -> Result<Bytes, StoreError> {
        // Shards that were cancelled together ask for the same configurations.
        let mut read = BTreeMap::new();
        let owner = |shard: ShardId, num| {
            let owners = match read.entry(num) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(history::get(rows, num)?.shards),
            };
            Ok(owners[shard as usize])
        };
        cancel::fates(&self.cancels, num.min(self.latest()), owner).map(|fates| encode(&fates))
    }
}
