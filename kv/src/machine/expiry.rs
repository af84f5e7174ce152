//! Deletes the rows of expired keys in bounded steps. For reads and writes a key does not exist
//! from its deadline on, whether its rows are deleted or not.

use super::command::Ack;
use super::feed::Report;
use super::keys::{DATES, DEADLINES};
use super::keyspace::Target;
use super::pages::Pages;
use super::query::Deadline;
use super::state::{Counters, Row};
use super::{KvMachine, absence, keys, value};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

/// Most keys that one command deletes.
const EXPIRE_KEYS: usize = 256;
/// A command that has deleted this many pieces of long values deletes no further key.
const EXPIRE_PIECES: u32 = 64;

impl KvMachine {
    /// Advances the time of day. It never goes back.
    pub(super) fn advance(&mut self, rows: &mut Rows, unix_ms: u64) -> Result<(), StoreError> {
        if unix_ms > self.unix_ms {
            self.unix_ms = unix_ms;
            rows.put_hot(keys::TIME_OF_DAY, &unix_ms.to_row())?;
        }
        Ok(())
    }

    /// Deletes expired keys of a shard, the earliest deadline first, and pages that no key has.
    pub(super) fn expire(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
    ) -> Result<Ack, StoreError> {
        let Some(here) = self.shards.get(&shard).filter(|s| s.row.accepts()) else {
            return Ok(Ack::Refused("the shard is not served here".to_owned()));
        };
        let (target, mut counters) = (self.target(shard, here, at.time_ms, 0), here.counters);
        let due = |index, until_ms| {
            let (from, to) = keys::deadlines(shard, target.generation, index, until_ms);
            self.free_deadlines(rows, shard, (&from, &to), EXPIRE_KEYS)
        };
        let mut expired = due(DEADLINES, at.time_ms)?;
        if expired.is_empty() && self.unix_ms > 0 {
            expired = due(DATES, self.unix_ms)?;
        }
        target.pages().reap(rows, &mut counters)?;
        let is_unchanged = expired.is_empty() && counters == here.counters;
        self.served(shard).reaped_ms = at.time_ms;
        if is_unchanged {
            return Ok(Ack::Done);
        }
        let (mut dropped, mut report) = (0, self.feeds.report(shard));
        for (row, _) in expired {
            if dropped >= EXPIRE_PIECES {
                break;
            }
            let Some((_, key)) = keys::deadline_in(&row) else {
                return Err(rows.damaged("the row of a deadline is too short"));
            };
            world::mark!("expiry: rows of keys that have expired are deleted");
            dropped += delete(rows, &target, key, &mut counters, &mut report)?;
            self.wakeup.expired.add(1);
        }
        self.announce(rows, (shard, at.time_ms), report.entries)?;
        rows.put(&keys::counters(shard), &counters.to_row())?;
        self.shards
            .entry(shard)
            .and_modify(|here| here.counters = counters);
        Ok(Ack::Done)
    }

    /// The first rows in a range of deadlines. A locked key does not expire: its transaction may
    /// have seen it.
    fn free_deadlines(
        &self,
        rows: &Rows,
        shard: ShardId,
        (from, to): (&[u8], &[u8]),
        count: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let mut found = rows.range(from, to, count + self.locked(shard).len(), usize::MAX)?;
        found.retain(|(row, _)| {
            let key = keys::deadline_in(row).map(|(_, key)| row.slice_ref(key));
            !self.is_locked(shard, key.iter())
        });
        found.truncate(count);
        Ok(found)
    }

    /// The earliest time in an index of deadlines ([`DEADLINES`] or [`DATES`]), of all shards that
    /// are served here. Pages that no key has are due since the last were deleted, so a queue
    /// that leaves some all the time takes turns with the other shards.
    pub(super) fn next_deadline(
        &self,
        rows: &Rows,
        index: u8,
    ) -> Result<Option<Deadline>, StoreError> {
        let mut next: Option<Deadline> = None;
        let mut offer = |shard, deadline| {
            if next.is_none_or(|(_, earliest)| deadline < earliest) {
                next = Some((shard, deadline));
            }
        };
        for (shard, here) in self.shards.iter().filter(|(_, here)| here.row.accepts()) {
            if !here.may_expire.get() || (index == DATES && self.unix_ms == 0) {
                continue;
            }
            if index == DEADLINES
                && !Pages(*shard, here.row.generation())
                    .graves(rows, 1)?
                    .is_empty()
            {
                offer(*shard, here.reaped_ms);
                continue;
            }
            let (from, to) = keys::deadlines(*shard, here.row.generation(), index, u64::MAX);
            let first = self.free_deadlines(rows, *shard, (&from, &to), 1)?.pop();
            // Every key that expires is in this index.
            if index == DEADLINES {
                here.may_expire
                    .set(first.is_some() || self.locked(*shard).len() > 0);
            }
            let Some((deadline, _)) = first.as_ref().and_then(|(row, _)| keys::deadline_in(row))
            else {
                continue;
            };
            let deadline = match index {
                DEADLINES => here.row.log_time(deadline),
                _ => deadline,
            };
            offer(*shard, deadline);
        }
        Ok(next)
    }
}

/// Deletes all rows of an expired key. Returns the number of its pieces.
fn delete(
    rows: &mut Rows,
    target: &Target,
    key: &[u8],
    counters: &mut Counters,
    report: &mut Report<'_>,
) -> Result<u32, StoreError> {
    let data = keys::data(target.shard, target.generation, key);
    let Some(row) = rows.take(&data)? else {
        return Err(rows.damaged("a deadline of a key that does not exist"));
    };
    let head = value::head(rows, &row)?;
    for number in 0..head.value.pieces() {
        rows.delete(&keys::piece(target.shard, target.generation, key, number))?;
    }
    let Some(deadline) = head.expires() else {
        return Err(rows.damaged("a deadline of a key that has none"));
    };
    for row in keys::indices(deadline, &data) {
        rows.delete(&row)?;
    }
    counters.remove((key.len() + head.value.len()) as u64, true);
    if target.level >= 3 {
        let copy = (target.shard, target.incarnation);
        absence::deleted(rows, copy, absence::bucket(key), head.change)?;
        target.ledger().count(rows, key, [Some(true), None])?;
    }
    if let Some(collection) = head.value.paged() {
        target.pages().dig(rows, collection, 0)?;
    }
    report.expired(key, head.change);
    Ok(head.value.pieces())
}
