//! What is left of a shard whose last rounds were lost with the majority of its new owner.
//!
//! The rows of such a copy are of different moments. A key in one row is one that existed. The rows
//! of a long value, a large collection, a session, a transaction or a feed may not fit together,
//! so those are dropped.

use super::receive::{each_row, replace};
use crate::machine::command::Ack;
use crate::machine::keys::{self, COPY_LEN, DATA, SESSIONS, TRANSACTIONS};
use crate::machine::ledger::Ledger;
use crate::machine::moves::refused;
use crate::machine::{KvMachine, absence, feed, value};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_client::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

/// No shard has changed this often, or has had this many sessions.
pub const LOST_CHANGES: u64 = 1 << 48;

impl KvMachine {
    /// Reads the whole copy in one command. The group serves nothing at that time.
    pub(in crate::machine) fn salvage(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
    ) -> Result<Ack, StoreError> {
        let Some(here) = self.fenced(shard, num, ShardState::Arriving) else {
            return refused("not arriving in this configuration");
        };
        let (generation, incarnation) = (here.row.generation(), here.row.incarnation);
        let (mut changes, ledger) = (LOST_CHANGES, Ledger(shard, incarnation));
        ledger.clear(rows)?;
        for (number, first, end) in [
            (generation, DATA, SESSIONS),
            (incarnation, SESSIONS, TRANSACTIONS + 1),
        ] {
            let key = |kind| [&keys::copy(shard, number)[..], &[kind]].concat();
            each_row(rows, key(first), &key(end), |rows, key, row| {
                if key[COPY_LEN] == DATA {
                    let head = value::head(rows, row)?;
                    changes = changes.max(head.change.saturating_add(LOST_CHANGES));
                    if head.value.pieces() == 0 && head.value.paged().is_none() {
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
                replace(rows, key, None, &mut here.counters)
            })?;
        }
        feed::table::discard(rows, shard, incarnation);
        absence::deleted(rows, (shard, incarnation), absence::ALL_KEYS, changes)?;
        self.complete(rows, shard, changes)?;
        self.served(shard).table.renumber(rows, changes)?;
        self.put_shard(rows, at, shard)?;
        Ok(Ack::Done)
    }
}
