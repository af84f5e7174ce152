//! What is left of a shard whose last copy passes were lost with the majority of its new owner.
//!
//! The rows of such a copy are of different moments. A key in one row is one that existed. The rows
//! of a long value, a large collection, a session, a transaction or a feed may not fit together,
//! and that of a popped key may lack a pop, so those are dropped.

use super::receive::{complete, each_row};
use crate::features::apply::Apply;
use crate::features::transactions::Transactions;
use crate::formats::chunk::replace;
use crate::formats::command::{Ack, refused};
use crate::formats::copy_passes::LOST_CHANGES;
use crate::formats::keys::{self, COPY_LEN, DATA, SESSIONS, TRANSACTIONS};
use crate::formats::ledger::Ledger;
use crate::formats::{absence, feed, value};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_wire::api::ShardState;
use raft::store::StoreError;

/// Reads the whole copy in one command. The group serves nothing at that time.
pub(crate) fn salvage(
    apply: &mut Apply<'_>,
    txns: &mut Transactions,
    shard: ShardId,
    num: ConfigNum,
) -> Result<Ack, StoreError> {
    let Some(here) = apply.shards.fenced(shard, num, ShardState::Arriving) else {
        return refused("not arriving in this configuration");
    };
    let (generation, incarnation) = (here.generation(), here.incarnation);
    let (mut changes, ledger) = (LOST_CHANGES, Ledger(shard, incarnation));
    ledger.clear(apply.rows)?;
    for (number, first, end) in [
        (generation, DATA, SESSIONS),
        (incarnation, SESSIONS, TRANSACTIONS + 1),
        (incarnation, keys::POPS, keys::POPS + 1),
    ] {
        let key = |kind| [&keys::copy(shard, number)[..], &[kind]].concat();
        each_row(apply.rows, key(first), &key(end), |rows, key, row| {
            if key[COPY_LEN] == DATA {
                let head = value::head(rows, row)?;
                changes = changes.max(head.change.saturating_add(LOST_CHANGES));
                if head.value.pieces() == 0
                    && head.value.paged().is_none()
                    && !head.value.is_of_level_4()
                {
                    if head.value.kind() != kv_redis::Kind::String {
                        ledger.open(rows)?;
                    }
                    return ledger.count(
                        rows,
                        &key[keys::DATA_PREFIX_LEN..],
                        [None, Some(head.deadline.is_some())],
                    );
                }
            }
            replace(rows, key, None, apply.keys.counters_mut(shard))
        })?;
    }
    feed::discard(apply.rows, shard, incarnation);
    absence::deleted(apply.rows, shard, incarnation, absence::ALL_KEYS, changes)?;
    complete(apply, txns, shard, changes)?;
    apply
        .sessions
        .table(apply.shards, shard)
        .renumber(apply.rows, changes)?;
    Ok(Ack::Done)
}
