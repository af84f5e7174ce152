//! The new owner applies the rows of the copy passes, in their order.

use crate::features::apply::Apply;
use crate::features::tombstones::{SWEEP_BYTES, SWEEP_ROWS};
use crate::features::transactions::Transactions;
use crate::formats::chunk::{CopiedRow, MAX_CHANGES, check_row, replace};
use crate::formats::command::{Ack, refused};
use crate::formats::copy_passes::{Delta, Next, Position};
use crate::formats::state::{CopyPasses, Counters, ShardRow};
use crate::formats::{absence, feed, keys};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_wire::api::ShardState;
use raft::store::{Rows, StoreError};

/// Latest time that is accepted from another group. Times must still be able to rise.
const MAX_TIME_MS: u64 = 1 << 62;

/// Applies a delta that begins at the shard's position, or begins a later attempt. With the
/// last one the shard is served.
pub(crate) fn update(
    apply: &mut Apply<'_>,
    txns: &mut Transactions,
    shard: ShardId,
    num: ConfigNum,
    delta: &Delta,
) -> Result<Ack, StoreError> {
    let level = apply.shards.level();
    let Some(here) = apply.shards.fenced(shard, num, ShardState::Arriving) else {
        return refused("not arriving in this configuration");
    };
    let (from, position) = (&delta.from, here.position());
    let begins = from.attempt > position.attempt && *from == Position::start(from.attempt, 0);
    if !begins && *from != position {
        return refused("not at the position of the shard");
    }
    if let Err(reason) = check(shard, here, delta, level) {
        return refused(reason);
    }
    if begins {
        begin_attempt(apply, shard, from.attempt)?;
    }
    let here = apply.shards.row_mut(shard);
    for (key, value) in &delta.rows {
        let prefix = here.prefix_of(shard, key).expect("it was checked");
        // Copied, because the slice would keep the whole delta in memory.
        let value = value.as_deref().map(Bytes::copy_from_slice);
        let key = [&prefix[..], key].concat();
        replace(apply.rows, &key, value, apply.keys.counters_mut(shard))?;
    }
    here.clock = delta.time_ms as i64 - apply.at.time_ms as i64;
    here.copy_passes.received += delta.bytes() as u64;
    match delta.next {
        Next::At(ref next) => {
            (here.copy_passes.pass, here.cursor) = (next.pass, next.cursor.clone());
            apply.keys.put_counters(apply.rows, shard)?;
        }
        Next::End { changes, unix_ms } => {
            complete(apply, txns, shard, changes)?;
            apply.shards.advance(apply.rows, unix_ms)?;
        }
    }
    Ok(Ack::Done)
}

/// Empties an Arriving shard.
fn begin_attempt(apply: &mut Apply<'_>, shard: ShardId, attempt: u8) -> Result<(), StoreError> {
    let empty = Counters::empty(apply.shards.level());
    let here = apply.shards.row_mut(shard);
    here.copy_passes = CopyPasses {
        attempt,
        began_ms: apply.at.time_ms,
        ..CopyPasses::default()
    };
    let (old, incarnation) = (here.generation(), here.incarnation);
    let before = std::mem::replace(apply.keys.counters_mut(shard), empty);
    if before.keys > 0 || before.bytes > 0 {
        world::mark!("round: the copy begins anew");
        here.flushed = Some(keys::generation(apply.at.index));
        apply
            .tombstones
            .bury(apply.rows, shard, old, before.bytes)?;
    }
    feed::discard(apply.rows, shard, incarnation);
    let end = keys::copy_end(shard, incarnation);
    each_row(
        apply.rows,
        keys::sessions(shard, incarnation),
        &end,
        |rows, key, _| rows.delete(key).map(drop),
    )
}

/// Serves a shard whose keys have versions up to `changes`. The caller stores its row.
pub(super) fn complete(
    apply: &mut Apply<'_>,
    txns: &mut Transactions,
    shard: ShardId,
    changes: u64,
) -> Result<(), StoreError> {
    let here = apply.shards.row_mut(shard);
    here.changes = changes;
    apply.keys.counters_mut(shard).more.created = changes;
    // A shard from before level 3 has no such row: any key may have been deleted then.
    let (incarnation, all) = (here.incarnation, absence::ALL_KEYS);
    let flushes = apply.rows.get(&keys::deletions(shard, incarnation, all))?;
    if flushes.is_none() {
        absence::deleted(apply.rows, shard, incarnation, all, changes)?;
    }
    *here = here.served();
    apply.keys.put_counters(apply.rows, shard)?;
    apply.keys.returns.load(apply.rows, shard, incarnation)?;
    txns.load(apply.shards, apply.rows, shard)
}

/// Checks that a delta can be applied. The error says what is wrong with it.
fn check(shard: ShardId, here: &ShardRow, delta: &Delta, level: u32) -> Result<(), String> {
    let from = &delta.from;
    let (is_sound, changes) = match &delta.next {
        Next::At(next) => (next.attempt == from.attempt && next > from, MAX_CHANGES),
        Next::End { changes, unix_ms } => {
            (*changes <= MAX_CHANGES && *unix_ms <= MAX_TIME_MS, *changes)
        }
    };
    if !is_sound || from.attempt == 0 || delta.time_ms > MAX_TIME_MS {
        return Err("a position, a version or a time that cannot be".to_owned());
    }
    for (key, value) in &delta.rows {
        if here.prefix_of(shard, key).is_none() {
            return Err("a row of no known kind".to_owned());
        }
        if let Some(value) = value.clone() {
            let key = key.clone();
            check_row(&CopiedRow { key, value }, changes, 0, level)?;
        }
    }
    Ok(())
}

/// Visits the rows of a range, which `visit` may change.
pub(super) fn each_row(
    rows: &mut Rows,
    mut from: Vec<u8>,
    to: &[u8],
    mut visit: impl FnMut(&mut Rows, &[u8], &Bytes) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    loop {
        let found = rows.range(&from, to, SWEEP_ROWS, SWEEP_BYTES)?;
        let Some((last, _)) = found.last() else {
            return Ok(());
        };
        from = [&last[..], &[0]].concat();
        for (key, value) in &found {
            visit(rows, key, value)?;
        }
    }
}
