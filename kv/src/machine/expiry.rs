//! Deletes the rows of expired keys in bounded steps. For reads and writes a key does not exist
//! from its deadline on, whether its rows are deleted or not.

use super::command::Ack;
use super::query::Deadline;
use super::state::Row;
use super::value::{self, pieces};
use super::{KvMachine, keys};
use ctrler_client::config::ShardId;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

/// Most keys that one command deletes.
const EXPIRE_KEYS: usize = 256;
/// A command that has deleted this many pieces of long values deletes no further key.
const EXPIRE_PIECES: u32 = 64;

impl KvMachine {
    /// Deletes expired keys of a shard, the earliest deadline first.
    pub(super) fn expire(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
    ) -> Result<Ack, StoreError> {
        let Some(here) = self.shards.get_mut(&shard).filter(|s| s.row.accepts()) else {
            return Ok(Ack::Refused("the shard is not served here".to_owned()));
        };
        let incarnation = here.row.incarnation;
        let (from, to) = keys::deadlines(shard, incarnation, at.time_ms);
        let expired = rows.range(&from, &to, EXPIRE_KEYS, usize::MAX)?;
        if expired.is_empty() {
            return Ok(Ack::Done);
        }
        world::mark!("expiry: rows of keys that have expired are deleted");
        let mut dropped = 0;
        for (row, _) in expired {
            if dropped >= EXPIRE_PIECES {
                break;
            }
            let Some((_, key)) = keys::deadline_in(&row) else {
                return Err(rows.damaged("the row of a deadline is too short"));
            };
            let Some(head) = rows.take(&keys::data(shard, incarnation, key))? else {
                return Err(rows.damaged("a deadline of a key that does not exist"));
            };
            let len = value::head(rows, &head)?.value.len();
            if len > value::PIECE_BYTES {
                for number in 0..pieces(len) {
                    rows.delete(&keys::piece(shard, incarnation, key, number))?;
                }
                dropped += pieces(len);
            }
            rows.delete(&row)?;
            here.counters.keys -= 1;
            here.counters.bytes -= (key.len() + len) as u64;
        }
        rows.put(&keys::counters(shard), &here.counters.to_row())?;
        Ok(Ack::Done)
    }

    /// The earliest deadline of all keys in the shards that are served here.
    pub(super) fn next_deadline(&self, rows: &Rows) -> Result<Option<Deadline>, StoreError> {
        let mut next: Option<Deadline> = None;
        for (shard, here) in self.shards.iter().filter(|(_, here)| here.row.accepts()) {
            if !here.may_expire.get() {
                continue;
            }
            let (from, to) = keys::deadlines(*shard, here.row.incarnation, u64::MAX);
            let first = rows.range(&from, &to, 1, 1)?.pop();
            here.may_expire.set(first.is_some());
            let Some((deadline, _)) = first.as_ref().and_then(|(row, _)| keys::deadline_in(row))
            else {
                continue;
            };
            if next.is_none_or(|(_, earliest)| deadline < earliest) {
                next = Some((*shard, deadline));
            }
        }
        Ok(next)
    }
}
