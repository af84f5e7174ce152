//! Freezing a copy, installing its chunks in the new group, and releasing it in the old one.

use super::journal::drop_journal;
use crate::features::apply::Apply;
use crate::features::transactions::Transactions;
use crate::formats::chunk::{self, Chunk};
use crate::formats::command::{Ack, refused};
use crate::formats::state::Cursor;
use crate::formats::{absence, keys};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::level::ABSENT_VERSIONS;
use kv_wire::api::ShardState;
use raft::store::StoreError;

/// Stops serving a Leaving shard. Its new owner has entered the configuration and asks for it.
pub(crate) fn freeze(
    apply: &mut Apply<'_>,
    shard: ShardId,
    num: ConfigNum,
) -> Result<Ack, StoreError> {
    let Some(here) = apply.shards.fenced(shard, num, ShardState::Leaving) else {
        world::mark!("move: a late freeze");
        return refused("not leaving in this configuration");
    };
    if here.frozen {
        world::mark!("move: frozen twice");
        return refused("already frozen");
    }
    world::mark!("move: a shard is frozen");
    here.freeze(apply.at);
    drop_journal(apply.shards, apply.tombstones, apply.rows, shard)?;
    Ok(Ack::Done)
}

/// Adds rows to an Arriving shard, if they begin at its cursor. With the last of them the shard
/// is served, even while others of the configuration are still arriving.
pub(crate) fn install(
    apply: &mut Apply<'_>,
    shard: ShardId,
    num: ConfigNum,
    from: &Cursor,
    chunk: &Chunk,
) -> Result<Ack, StoreError> {
    let level = apply.shards.level();
    let Some(here) = apply.shards.fenced(shard, num, ShardState::Arriving) else {
        world::mark!("move: rows of a shard that is not arriving");
        return refused("not arriving in this configuration");
    };
    if here.cursor != *from || here.copy_passes.attempt > 0 {
        world::mark!("move: rows at a wrong cursor");
        return refused("not at the cursor of the shard");
    }
    let incarnation = here.incarnation;
    if let Err(reason) = chunk::check(from, chunk, apply.at.time_ms, level) {
        return refused(reason);
    }
    let frozen_at = chunk::install(
        apply.rows,
        shard,
        incarnation,
        chunk,
        apply.at.time_ms,
        apply.keys.counters_mut(shard),
    )?;
    here.changes = here.changes.max(chunk.changes);
    if level >= ABSENT_VERSIONS {
        apply.keys.counters_mut(shard).more.created = here.changes;
        // From a group of level 2 no deletions arrive: any key may have been deleted there.
        let all = absence::ALL_KEYS;
        if chunk.next.is_none()
            && apply
                .rows
                .get(&keys::deletions(shard, incarnation, all))?
                .is_none()
        {
            absence::deleted(apply.rows, shard, incarnation, all, here.changes)?;
        }
    }
    apply.keys.put_counters(apply.rows, shard)?;
    match &chunk.next {
        Some(next) => here.cursor = next.clone(),
        None => {
            *here = here.served();
            apply.keys.returns.load(apply.rows, shard, incarnation)?;
        }
    }
    apply.shards.advance(apply.rows, frozen_at)?;
    Ok(Ack::Done)
}

/// Gives up a shard that its new owner has committed. Its rows are deleted later. Without the
/// number of the configuration, a late command would delete a shard that has come back.
pub(crate) fn release(
    apply: &mut Apply<'_>,
    txns: &mut Transactions,
    shard: ShardId,
    num: ConfigNum,
) -> Result<Ack, StoreError> {
    let Some(here) = apply.shards.fenced(shard, num, ShardState::Leaving) else {
        world::mark!("move: a late release");
        return refused("not leaving in this configuration");
    };
    if !here.frozen {
        return refused("not even frozen");
    }
    drop_journal(apply.shards, apply.tombstones, apply.rows, shard)?;
    txns.forget(shard);
    apply.sessions.forget(shard);
    discard(apply, shard)?;
    Ok(Ack::Done)
}

/// Makes a shard Absent. The rows of its copy are deleted later.
pub(super) fn discard(apply: &mut Apply<'_>, shard: ShardId) -> Result<(), StoreError> {
    let (incarnation, generation) = (
        apply.shards[shard].incarnation,
        apply.shards[shard].generation(),
    );
    let bytes = apply.keys.counters(shard).bytes;
    apply.shards.remove(apply.rows, shard)?;
    apply.keys.remove(apply.rows, shard)?;
    apply
        .tombstones
        .bury(apply.rows, shard, generation, bytes)?;
    if generation != incarnation {
        apply.tombstones.bury(apply.rows, shard, incarnation, 0)?;
    }
    Ok(())
}
