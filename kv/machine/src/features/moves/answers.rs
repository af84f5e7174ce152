//! What the mover and other groups ask about moves.

use super::Moves;
use crate::features::shards::Shards;
use crate::features::tombstones::Tombstones;
use crate::features::transactions::Transactions;
use crate::formats::chunk;
use crate::formats::ledger::Ledger;
use crate::formats::query::{Arrival, Departure, PENDING_WORK_ENTRIES, PendingWork, PullReply};
use crate::formats::state::{Cursor, ShardRow};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use ctrler_client::report::Arriving;
use kv_wire::api::ShardState;
use raft::store::{Rows, StoreError};

impl Moves {
    pub(crate) fn pending_work(&self, shards: &Shards, tombstones: &Tombstones) -> PendingWork {
        let row = |shard| shards.get(shard);
        let arriving = self.moving.first(true).filter_map(|(shard, from)| {
            let ShardRow {
                cursor,
                copy_passes,
                ..
            } = row(shard)?;
            Some(Arrival {
                shard,
                from,
                cursor: cursor.clone(),
                attempt: copy_passes.attempt,
                pass: copy_passes.pass,
            })
        });
        let leaving = self.moving.first(false).filter_map(|(shard, to)| {
            let frozen = row(shard)?.frozen;
            Some(Departure { shard, to, frozen })
        });
        PendingWork {
            uid: shards.uid(),
            config: shards.config(),
            arriving: arriving.collect(),
            leaving: leaving.collect(),
            settled: self.settled(),
            holds: !shards.is_empty(),
            kept: shards.kept().to_vec(),
            dead: tombstones.prefixes().take(PENDING_WORK_ENTRIES).collect(),
        }
    }

    /// Reads rows for the new owner of a shard. Only a frozen copy is read: it does not change.
    pub(crate) fn pull(
        &self,
        shards: &Shards,
        txns: &Transactions,
        rows: &Rows,
        shard: ShardId,
        num: ConfigNum,
        from: &Cursor,
        by: (GroupId, u128),
        level: u32,
    ) -> Result<PullReply, StoreError> {
        let row = match asked_for(shards, shard, num, by) {
            Ok(row) => row,
            Err(refusal) => return Ok(refusal),
        };
        if needs_copy_passes(txns, rows, shard, row)? {
            return Ok(PullReply::NotYet);
        }
        if !row.frozen {
            return Ok(PullReply::Freeze);
        }
        chunk::export(rows, shard, row, from, self.chunk_bytes, level).map(PullReply::Chunk)
    }
}

/// Whether a shard has transactions, collections or databases. Only copy passes transfer those.
pub(crate) fn needs_copy_passes(
    txns: &Transactions,
    rows: &Rows,
    shard: ShardId,
    row: &ShardRow,
) -> Result<bool, StoreError> {
    Ok(txns.has(shard) || Ledger(shard, row.incarnation).is_open(rows)?)
}

/// Whether a shard that moved here in configuration `num` is installed. It is if the group has
/// entered a later configuration. Once true, this stays true.
pub(crate) fn installed(shards: &Shards, shard: ShardId, num: ConfigNum) -> bool {
    if shards.config() != num {
        return shards.config() > num;
    }
    shards
        .get(shard)
        .is_some_and(|here| here.state == ShardState::Serving)
}

/// The row of a shard, if it is leaving to this group in this configuration.
pub(crate) fn leaving_to(
    shards: &Shards,
    shard: ShardId,
    num: ConfigNum,
    to: (GroupId, u128),
) -> Option<&ShardRow> {
    let row = shards.get(shard)?;
    let same_peer = row.peer == Some(to.0) && row.peer_uid == Some(to.1);
    (shards.config() == num && row.state == ShardState::Leaving && same_peer).then_some(row)
}

/// The row of a shard that this group may copy in this configuration, or why it may not.
pub(crate) fn asked_for(
    shards: &Shards,
    shard: ShardId,
    num: ConfigNum,
    by: (GroupId, u128),
) -> Result<&ShardRow, PullReply> {
    if shards.config() < num {
        return Err(PullReply::NotYet);
    }
    let leaving = shards.get(shard).filter(|h| h.state == ShardState::Leaving);
    if shards.config() > num || leaving.is_none() {
        return Err(PullReply::Gone);
    }
    leaving_to(shards, shard, num, by).ok_or(PullReply::Foreign)
}

/// The shards that arrive in copy passes, at a log time.
pub(crate) fn arrivals(shards: &Shards, now_ms: u64) -> Vec<Arriving> {
    let arriving = |(shard, here): (&ShardId, &ShardRow)| {
        let copy_passes = here.copy_passes;
        (here.state == ShardState::Arriving && copy_passes.attempt > 0).then(|| Arriving {
            shard: *shard,
            round: copy_passes.pass,
            received: copy_passes.received,
            elapsed_ms: now_ms.saturating_sub(copy_passes.began_ms),
        })
    };
    shards.iter().filter_map(arriving).collect()
}
