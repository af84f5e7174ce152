//! The new owner applies the rows of the rounds, in their order.

use super::{Delta, Next, Position};
use crate::machine::chunk::{CopiedRow, MAX_CHANGES, check_row, counted};
use crate::machine::command::Ack;
use crate::machine::keys::{self, COPY_LEN, DATA};
use crate::machine::moves::{SWEEP_BYTES, SWEEP_ROWS, refused};
use crate::machine::state::{Counters, Rounds, Row, ShardRow};
use crate::machine::{KvMachine, Shard, absence, feed, value};
use bytes::Bytes;
use ctrler::report::Arriving;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_client::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

/// Latest time that is accepted from another group. Times must still be able to rise.
const MAX_TIME_MS: u64 = 1 << 62;

impl ShardRow {
    /// The first row that an Arriving shard lacks.
    fn position(&self) -> Position {
        Position {
            attempt: self.rounds.attempt,
            round: self.rounds.round,
            cursor: self.cursor.clone(),
        }
    }
}

impl KvMachine {
    /// Applies a delta that begins at the shard's position, or begins a later attempt. With the
    /// last one the shard is served.
    pub(in crate::machine) fn update(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
        delta: &Delta,
    ) -> Result<Ack, StoreError> {
        let Some(here) = self.fenced(shard, num, ShardState::Arriving) else {
            return refused("not arriving in this configuration");
        };
        let (from, position) = (&delta.from, here.row.position());
        let begins = from.attempt > position.attempt && *from == Position::start(from.attempt, 0);
        if !begins && *from != position {
            return refused("not at the position of the shard");
        }
        if let Err(reason) = check(shard, &here.row, delta) {
            return refused(reason);
        }
        if begins {
            self.begin_attempt(rows, at, shard, from.attempt)?;
        }
        let here = self.served(shard);
        for (key, value) in &delta.rows {
            let prefix = here.row.prefix_of(shard, key).expect("it was checked");
            // Copied, because the slice would keep the whole delta in memory.
            let value = value.as_deref().map(Bytes::copy_from_slice);
            let key = [&prefix[..], key].concat();
            replace(rows, &key, value, &mut here.counters)?;
        }
        here.row.clock = delta.time_ms as i64 - at.time_ms as i64;
        here.row.rounds.received += delta.bytes() as u64;
        match delta.next {
            Next::At(ref next) => {
                (here.row.rounds.round, here.row.cursor) = (next.round, next.cursor.clone());
                rows.put(&keys::counters(shard), &here.counters.to_row())?;
            }
            Next::End { changes, unix_ms } => {
                self.complete(rows, shard, changes)?;
                self.advance(rows, unix_ms)?;
            }
        }
        self.put_shard(rows, at, shard)?;
        Ok(Ack::Done)
    }

    /// Empties an Arriving shard.
    fn begin_attempt(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        attempt: u8,
    ) -> Result<(), StoreError> {
        let empty = Counters::empty(self.meta.level);
        let here = self.served(shard);
        here.row.rounds = Rounds {
            attempt,
            began_ms: at.time_ms,
            ..Rounds::default()
        };
        let (old, incarnation) = (here.row.generation(), here.row.incarnation);
        let before = std::mem::replace(&mut here.counters, empty);
        if before.keys > 0 || before.bytes > 0 {
            world::mark!("round: the copy begins anew");
            here.row.flushed = Some(keys::generation(at.index));
            self.bury(rows, shard, old, before.bytes)?;
        }
        feed::table::discard(rows, shard, incarnation);
        let end = keys::copy_end(shard, incarnation);
        each_row(
            rows,
            keys::sessions(shard, incarnation),
            &end,
            |rows, key, _| rows.delete(key).map(drop),
        )
    }

    /// Serves a shard whose keys have versions up to `changes`. The caller stores its row.
    pub(super) fn complete(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        changes: u64,
    ) -> Result<(), StoreError> {
        let here = self.served(shard);
        here.row.changes = changes;
        here.counters.more.created = changes;
        // A shard from before level 3 has no such row: any key may have been deleted then.
        let (incarnation, all) = (here.row.incarnation, absence::ALL_KEYS);
        let flushes = rows.get(&keys::deletions(shard, incarnation, all))?;
        if flushes.is_none() {
            absence::deleted(rows, (shard, incarnation), all, changes)?;
        }
        *here = Shard::new(shard, here.row.served(), here.counters);
        rows.put(&keys::counters(shard), &here.counters.to_row())?;
        self.load_txns(rows, shard)
    }

    /// The shards that arrive in rounds, at a log time.
    pub(in crate::machine) fn arrivals(&self, now_ms: u64) -> Vec<Arriving> {
        let arriving = |(shard, here): (&ShardId, &Shard)| {
            let rounds = here.row.rounds;
            (here.row.state == ShardState::Arriving && rounds.attempt > 0).then(|| Arriving {
                shard: *shard,
                round: rounds.round,
                received: rounds.received,
                elapsed_ms: now_ms.saturating_sub(rounds.began_ms),
            })
        };
        self.shards.iter().filter_map(arriving).collect()
    }
}

/// Checks that a delta can be applied. The error says what is wrong with it.
fn check(shard: ShardId, here: &ShardRow, delta: &Delta) -> Result<(), String> {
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
            check_row(&CopiedRow { key, value }, changes, 0, 3)?;
        }
    }
    Ok(())
}

/// Sets or deletes a row of a copy, with its rows in the indices and its share in the counters.
pub(in crate::machine) fn replace(
    rows: &mut Rows,
    key: &[u8],
    value: Option<Bytes>,
    counters: &mut Counters,
) -> Result<(), StoreError> {
    let row = &key[COPY_LEN..];
    let before = rows.get(key)?;
    if let Some(before) = &before {
        counters.bytes -= counted(row, before);
        if row[0] == DATA {
            let deadline = value::head(rows, before)?.expires();
            counters.remove(0, deadline.is_some());
            for index in deadline.into_iter().flat_map(|at| keys::indices(at, key)) {
                rows.delete(&index)?;
            }
        }
    }
    let Some(value) = value else {
        if rows.known(key, before).remove().is_some() {
            world::mark!("round: a row that was copied is deleted");
        }
        return Ok(());
    };
    counters.bytes += counted(row, &value);
    if row[0] == DATA {
        let deadline = value::head(rows, &value)?.expires();
        counters.add(0, deadline.is_some());
        for index in deadline.into_iter().flat_map(|at| keys::indices(at, key)) {
            world::mark!("round: a key arrives with its deadline");
            rows.put(&index, &[])?;
        }
    }
    rows.known(key, before).set(value);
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
