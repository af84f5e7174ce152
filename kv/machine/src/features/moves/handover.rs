//! Freezing a copy, installing its chunks in the new group, and releasing it in the old one.

use super::journal::drop_journal;
use crate::features::keys::Keys;
use crate::features::sessions::Sessions;
use crate::features::shards::Shards;
use crate::features::tombstones::Tombstones;
use crate::features::transactions::Transactions;
use crate::formats::chunk::{self, Chunk};
use crate::formats::command::{Ack, refused};
use crate::formats::state::Cursor;
use crate::formats::{absence, keys};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_wire::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

/// Stops serving a Leaving shard. Its new owner has entered the configuration and asks for it.
pub(crate) fn freeze(
    shards: &mut Shards,
    tombstones: &mut Tombstones,
    rows: &mut Rows,
    at: LogPosition,
    shard: ShardId,
    num: ConfigNum,
) -> Result<Ack, StoreError> {
    let Some(here) = shards.fenced(shard, num, ShardState::Leaving) else {
        world::mark!("move: a late freeze");
        return refused("not leaving in this configuration");
    };
    if here.frozen {
        world::mark!("move: frozen twice");
        return refused("already frozen");
    }
    world::mark!("move: a shard is frozen");
    here.freeze(at);
    drop_journal(shards, tombstones, rows, shard)?;
    Ok(Ack::Done)
}

/// Adds rows to an Arriving shard, if they begin at its cursor. With the last of them the shard
/// is served, even while others of the configuration are still arriving.
pub(crate) fn install(
    shards: &mut Shards,
    keys: &mut Keys,
    rows: &mut Rows,
    at: LogPosition,
    (shard, num): (ShardId, ConfigNum),
    from: &Cursor,
    chunk: &Chunk,
) -> Result<Ack, StoreError> {
    let level = shards.level();
    let Some(here) = shards.fenced(shard, num, ShardState::Arriving) else {
        world::mark!("move: rows of a shard that is not arriving");
        return refused("not arriving in this configuration");
    };
    if here.cursor != *from || here.rounds.attempt > 0 {
        world::mark!("move: rows at a wrong cursor");
        return refused("not at the cursor of the shard");
    }
    let incarnation = here.incarnation;
    if let Err(reason) = chunk::check(from, chunk, at.time_ms, level) {
        return refused(reason);
    }
    let frozen_at = chunk::install(
        rows,
        shard,
        incarnation,
        chunk,
        at.time_ms,
        keys.counters_mut(shard),
    )?;
    here.changes = here.changes.max(chunk.changes);
    if level >= 3 {
        keys.counters_mut(shard).more.created = here.changes;
        // From a group of level 2 no deletions arrive: any key may have been deleted there.
        let (copy, all) = ((shard, incarnation), absence::ALL_KEYS);
        if chunk.next.is_none()
            && rows
                .get(&keys::deletions(shard, incarnation, all))?
                .is_none()
        {
            absence::deleted(rows, copy, all, here.changes)?;
        }
    }
    keys.put_counters(rows, shard)?;
    match &chunk.next {
        Some(next) => here.cursor = next.clone(),
        None => *here = here.served(),
    }
    shards.advance(rows, frozen_at)?;
    Ok(Ack::Done)
}

/// Gives up a shard that its new owner has committed. Its rows are deleted later. Without the
/// number of the configuration, a late command would delete a shard that has come back.
pub(crate) fn release(
    shards: &mut Shards,
    keys: &mut Keys,
    sessions: &mut Sessions,
    tombstones: &mut Tombstones,
    txns: &mut Transactions,
    rows: &mut Rows,
    (shard, num): (ShardId, ConfigNum),
) -> Result<Ack, StoreError> {
    let Some(here) = shards.fenced(shard, num, ShardState::Leaving) else {
        world::mark!("move: a late release");
        return refused("not leaving in this configuration");
    };
    if !here.frozen {
        return refused("not even frozen");
    }
    drop_journal(shards, tombstones, rows, shard)?;
    txns.forget(shard);
    sessions.forget(shard);
    discard(shards, keys, tombstones, rows, shard)?;
    Ok(Ack::Done)
}

/// Makes a shard Absent. The rows of its copy are deleted later.
pub(super) fn discard(
    shards: &mut Shards,
    keys: &mut Keys,
    tombstones: &mut Tombstones,
    rows: &mut Rows,
    shard: ShardId,
) -> Result<(), StoreError> {
    let (incarnation, generation) = (shards[shard].incarnation, shards[shard].generation());
    let bytes = keys.counters(shard).bytes;
    shards.remove(rows, shard)?;
    keys.remove(rows, shard)?;
    tombstones.bury(rows, shard, generation, bytes)?;
    if generation != incarnation {
        tombstones.bury(rows, shard, incarnation, 0)?;
    }
    Ok(())
}
