//! The rows of [cancelled](crate::cancel) moves.

use super::{Cluster, Controller};
use crate::cancel::{self, Cancel, Cancels, Move, Step};
use crate::change;
use crate::history::{self, damaged, decode_row, encode_row};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use raft::store::{Rows, StoreError};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use world::codec::encode;

/// Begins the query for the fates. No request has these bytes.
pub(super) const QUERY: &[u8] = b"\xfffates";
/// The query for the moves that all their groups have settled past, and for those groups.
pub(crate) const SETTLED_QUERY: &[u8] = b"\xffsettled";
const ROW: u8 = b'x';
/// Most moves in one answer to it, and so in one command that forgets them.
const FORGET_AT_ONCE: usize = 4096;

fn key(shard: ShardId, num: ConfigNum) -> Vec<u8> {
    [&[ROW][..], &shard.to_be_bytes(), &num.to_be_bytes()].concat()
}

/// Reads the owner of a shard in a configuration. Shards that were cancelled together ask for the
/// same configurations, so those are kept.
fn owners(rows: &Rows) -> impl FnMut(ShardId, ConfigNum) -> Result<Option<GroupId>, StoreError> {
    let mut read = BTreeMap::new();
    move |shard, num| {
        let owners = match read.entry(num) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(history::get(rows, num)?.shards),
        };
        Ok(owners[shard as usize])
    }
}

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
            rows.put(&key(shard, num), &encode_row(&row))?;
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
        let fates = cancel::fates(&self.cancels, num.min(self.latest()), owners(rows));
        fates.map(|fates| encode(&fates))
    }

    pub(super) fn settled_cancels(&self, rows: &Rows) -> Result<Bytes, StoreError> {
        let (mut owner, mut moves) = (owners(rows), Vec::new());
        for (cancelled, cancel) in &self.cancels {
            moves.extend(cancel::settled_past(
                *cancelled,
                *cancel,
                &self.records,
                self.latest(),
                &mut owner,
            )?);
        }
        // The oldest first: servers that lag hold up only later ones.
        moves.sort_by_key(|one| one.cancelled.1);
        moves.truncate(FORGET_AT_ONCE);
        let ids = moves.iter().flat_map(|one| &one.groups);
        let groups = BTreeMap::from_iter(ids.map(|id| (id, &self.records[id].group)));
        Ok(encode(&(&moves, groups)))
    }

    /// A late step cannot bring a move back, because its keeper has settled it.
    pub(super) fn forget_cancels(
        &mut self,
        rows: &mut Rows,
        moves: &[Move],
    ) -> Result<Result<bool, String>, StoreError> {
        for cancelled @ (shard, num) in moves {
            rows.delete(&key(*shard, *num))?;
            self.cancels.remove(cancelled);
        }
        Ok(Ok(true))
    }
}
