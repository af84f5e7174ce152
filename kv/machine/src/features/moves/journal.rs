//! The old owner's journal: which rows have changed in which copy pass.

use super::Moves;
use crate::features::keys::Keys;
use crate::features::shards::Shards;
use crate::features::tombstones::Tombstones;
use crate::formats::command::{Ack, refused};
use crate::formats::copy_passes::{MAX_ATTEMPTS, MAX_PASSES, Turn};
use crate::formats::keys;
use crate::formats::row::{Row, number};
use crate::formats::state::ShardRow;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::api::ShardState;
use raft::LogPosition;
use raft::store::{Key, Rows, StoreError};
use std::collections::BTreeSet;

/// Ends a copy pass, if it is the one that takes the changes.
pub(crate) fn turn(shards: &mut Shards, at: LogPosition, turn: Turn) -> Result<Ack, StoreError> {
    let Some(here) = shards.fenced(turn.shard, turn.num, ShardState::Leaving) else {
        return refused("not leaving in this configuration");
    };
    let copy_passes = &mut here.copy_passes;
    if here.frozen || (copy_passes.attempt, copy_passes.pass) != (turn.attempt, turn.pass) {
        return refused("the round has ended");
    }
    match (turn.pass, turn.last) {
        (0, false) if copy_passes.attempt < MAX_ATTEMPTS => {
            copy_passes.attempt += 1;
            copy_passes.pass = 1;
        }
        (1..MAX_PASSES, false) => {
            world::mark!("round: a further one");
            copy_passes.pass += 1;
        }
        (1.., true) => {
            world::mark!("round: frozen for the last");
            here.freeze(at);
        }
        _ => return refused("no such round"),
    }
    Ok(Ack::Done)
}

impl Moves {
    /// Notes the rows that a command has changed in any shards. It has flushed none.
    pub(crate) fn journal_all(
        &self,
        shards: &mut Shards,
        keys: &Keys,
        tombstones: &mut Tombstones,
        rows: &mut Rows,
        changed: &BTreeSet<Key>,
    ) -> Result<(), StoreError> {
        let touched: BTreeSet<_> = changed
            .iter()
            .filter_map(|key| keys::shard_of(key))
            .collect();
        for shard in touched {
            if let Some(here) = shards.get(shard).filter(|here| here.has_journal()) {
                let generation = here.generation();
                self.journal(shards, keys, tombstones, rows, shard, generation, changed)?;
            }
        }
        Ok(())
    }

    /// Notes the rows that a command has changed. `generation` is that of the keys before it.
    pub(crate) fn journal(
        &self,
        shards: &mut Shards,
        keys: &Keys,
        tombstones: &mut Tombstones,
        rows: &mut Rows,
        shard: ShardId,
        generation: u64,
        changed: &BTreeSet<Key>,
    ) -> Result<(), StoreError> {
        let here = &shards[shard];
        let journal = keys::journal(shards.config(), here.copy_passes.attempt);
        let size = keys::journal_bytes(shard, journal);
        let before = number(rows, &size)?;
        let mut bytes = before;
        for (prefix, row) in changed.iter().filter_map(|key| key.split_first_chunk()) {
            if here.prefix_of(shard, row) == Some(*prefix) {
                let note = keys::changed(shard, journal, here.copy_passes.pass, row);
                let entry = rows.entry(&note)?;
                if entry.get().is_none() {
                    entry.set(Bytes::new());
                    bytes += note.len() as u64;
                }
            }
        }
        if bytes > before {
            rows.put_hot(&size, &bytes.to_row())?;
        }
        let is_flushed = here.generation() != generation;
        let least = Threshold::JournalBytes.get() as u64;
        if is_flushed || bytes > keys.counters(shard).bytes.max(least) {
            drop_journal(shards, tombstones, rows, shard)?;
            shards.put_again(rows, shard)?;
            self.shared.changed();
        }
        Ok(())
    }
}

/// Ends the attempt of a shard that has a journal. The caller stores the shard's row.
pub(crate) fn drop_journal(
    shards: &mut Shards,
    tombstones: &mut Tombstones,
    rows: &mut Rows,
    shard: ShardId,
) -> Result<(), StoreError> {
    if !shards.get(shard).is_some_and(ShardRow::has_journal) {
        return Ok(());
    }
    let (config, here) = (shards.config(), shards.row_mut(shard));
    here.copy_passes.pass = 0;
    let journal = keys::journal(config, here.copy_passes.attempt);
    tombstones.bury(rows, shard, journal, 0)
}
