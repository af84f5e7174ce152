//! Applies the commands of the first release as it did, to the byte: other members have rows that
//! it has stored. Sessions and the life cycle of shards are the same at all levels. What is here
//! reads or writes the rows of keys.

use super::OldCursor;
use crate::machine::command::{Ack, Command, LEVEL};
use crate::machine::keys::{self, COPY_LEN, DATA, SESSIONS};
use crate::machine::reply::Reply;
use crate::machine::state::Row;
use crate::machine::write::MAX_ACTUAL;
use crate::machine::{KvMachine, Shard};
use bytes::{Bytes, BytesMut};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_client::api::{MAX_FOUND_BYTES, MAX_VALUE, Op, Outcome, Response, ShardState};
use raft::store::{Rows, StoreError};
use raft::{LogPosition, session};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use world::codec::decode;

/// The first byte of [`Command::Install`], the one command that has other fields at level 1.
const INSTALL: u8 = 7;

#[derive(Deserialize)]
struct Install {
    shard: ShardId,
    num: ConfigNum,
    from: OldCursor,
    pieces: Vec<Piece>,
    next: Option<OldCursor>,
}

/// A row, or a part of its value.
#[derive(Deserialize)]
struct Piece {
    /// Without the prefix of the copy.
    key: Bytes,
    offset: u64,
    value: Bytes,
}

impl KvMachine {
    pub(super) fn replay(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Reply, StoreError> {
        let unreadable = StoreError::Unreadable { index: at.index };
        if let Some(install) = command.strip_prefix(&[INSTALL]) {
            let install = decode(install).ok_or(unreadable)?;
            return self.install_pieces(rows, at, &install).map(Reply::Ack);
        }
        let is_old = |op: &Op| !matches!(op, Op::Redis(_) | Op::Expect { .. });
        match Command::from_bytes(command).ok_or(unreadable)? {
            Command::Sweep { shard, incarnation } => {
                let swept = self.sweep_counting(rows, shard, incarnation, counted);
                swept.map(Reply::Ack)
            }
            Command::Write { shard, seq, ops } if ops.iter().all(is_old) => {
                self.write(rows, at, shard, seq, &ops)
            }
            command @ (Command::Bootstrap { .. }
            | Command::Open { .. }
            | Command::Close { .. }
            | Command::Enter(_)
            | Command::Freeze { .. }
            | Command::Release { .. }) => self.carry_out(rows, at, command),
            Command::Level { level } => {
                StoreError::check_level(level, 0..=LEVEL)?;
                Ok(Reply::Ack(Ack::Refused("the level is 1".to_owned())))
            }
            // Of a leader that had not applied the beginning of the log yet.
            _ => Ok(Response::Busy.into()),
        }
    }

    fn install_pieces(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        install: &Install,
    ) -> Result<Ack, StoreError> {
        let shard = install.shard;
        let here = self.fenced(shard, install.num, ShardState::Arriving);
        let Some(here) = here.filter(|here| here.row.cursor == install.from.packed()) else {
            return Ok(Ack::Refused("not arriving at this cursor".to_owned()));
        };
        let prefix = keys::copy(shard, here.row.incarnation);
        if !fits(rows, &prefix, install, at.time_ms)? {
            return Ok(Ack::Refused("not a chunk for this cursor".to_owned()));
        }
        for Piece { key, offset, value } in &install.pieces {
            let row = [&prefix[..], key].concat();
            if key[0] == SESSIONS {
                let value = session::incoming(&key[1..], value, at.time_ms)
                    .map_err(|refusal| rows.damaged(format_args!("session row: {refusal}")))?;
                rows.put(&row, &value)?;
            } else if *offset == 0 {
                here.counters.add(counted(key, value), false);
                rows.put(&row, value)?;
            } else {
                here.counters.bytes += value.len() as u64;
                let begun = rows.get(&row)?.unwrap_or_default();
                rows.put(&row, &[&begun[..], value].concat())?;
            }
        }
        rows.put(&keys::counters(shard), &here.counters.to_row())?;
        match &install.next {
            Some(next) => here.row.cursor = next.packed(),
            None => *here = Shard::new(shard, here.row.served(), here.counters),
        }
        self.put_shard(rows, at, shard)?;
        Ok(Ack::Done)
    }
}

/// Whether the first release accepted the pieces at their cursor.
fn fits(rows: &Rows, prefix: &[u8], install: &Install, now_ms: u64) -> Result<bool, StoreError> {
    let Install {
        from, pieces, next, ..
    } = install;
    if from.offset > 0 {
        let begun = rows.get(&[prefix, &from.key].concat())?;
        let continues = pieces.first().is_some_and(|piece| piece.key == from.key);
        if !continues || begun.map(|value| value.len() as u64) != Some(from.offset) {
            return Ok(false);
        }
    }
    let is_sound = |Piece { key, offset, value }: &Piece| {
        let is_known = match key.first() {
            Some(&SESSIONS) => session::incoming(&key[1..], value, now_ms).is_ok(),
            kind => kind == Some(&DATA),
        };
        let begun = if *key == from.key { from.offset } else { 0 };
        is_known && *key >= from.key && *offset == begun
    };
    let advances =
        |next: &OldCursor| next > from && pieces.last().is_none_or(|last| next.key >= last.key);
    Ok(pieces.iter().all(is_sound)
        && pieces.is_sorted_by(|a, b| a.key < b.key)
        && next.as_ref().is_none_or(advances))
}

/// The bytes of a row that count as the size of its shard. `key` is without the prefix of the copy.
fn counted(key: &[u8], value: &Bytes) -> u64 {
    match key.split_first() {
        Some((&DATA, key)) => (key.len() + value.len()) as u64,
        _ => 0,
    }
}

/// The row of a key that a write names.
struct Touched {
    before: Option<Bytes>,
    now: Option<Bytes>,
}

/// Executes the operations of a write on a shard: all of them, or none.
pub(in crate::machine) fn execute(
    rows: &mut Rows,
    shard: ShardId,
    here: &mut Shard,
    ops: &[Op],
) -> Result<Vec<Outcome>, StoreError> {
    let prefix = keys::copy(shard, here.row.incarnation);
    let mut touched = BTreeMap::new();
    let mut outcomes = Vec::with_capacity(ops.len());
    let mut found = 0;
    for op in ops {
        let touched = match touched.entry([&prefix[..], &[DATA], op.keys()[0]].concat()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let before = rows.get(entry.key())?;
                found += before.as_ref().map_or(0, Bytes::len);
                let now = before.clone();
                entry.insert(Touched { before, now })
            }
        };
        // The texts are stored with the session.
        let outcome = match found {
            0..=MAX_FOUND_BYTES => run(op, &mut touched.now),
            _ => Outcome::TooLarge(format!(
                "the keys of this write have values of {found} bytes together: the limit is \
                 {MAX_FOUND_BYTES}"
            )),
        };
        if outcome.fails() {
            let at = outcomes.len();
            outcomes = vec![Outcome::Aborted; ops.len()];
            outcomes[at] = outcome;
            return Ok(outcomes);
        }
        outcomes.push(outcome);
    }
    for (row, Touched { before, now }) in touched {
        let counters = &mut here.counters;
        if let Some(before) = &before {
            counters.remove(counted(&row[COPY_LEN..], before), false);
        }
        let entry = rows.known(&row, before);
        match now {
            Some(value) => {
                counters.add(counted(&row[COPY_LEN..], &value), false);
                entry.set(Bytes::copy_from_slice(&value));
            }
            None => drop(entry.remove()),
        }
    }
    rows.put(&keys::counters(shard), &here.counters.to_row())?;
    Ok(outcomes)
}

/// Runs an operation on the value of its key.
fn run(op: &Op, now: &mut Option<Bytes>) -> Outcome {
    let written = |len: usize| Outcome::Written { len: len as u64 };
    match op {
        Op::Put { value, .. } => written(now.insert(value.clone()).len()),
        Op::Append { value, .. } => {
            let len = now.as_ref().map_or(0, Bytes::len) + value.len();
            if len > MAX_VALUE {
                let reason = format!("the value would have {len} bytes: the limit is {MAX_VALUE}");
                return Outcome::TooLarge(reason);
            }
            // Grows in place after the first time: a write may append a thousand times.
            let mut whole = now.take().map_or_else(BytesMut::new, BytesMut::from);
            whole.extend_from_slice(value);
            written(now.insert(whole.freeze()).len())
        }
        Op::Delete { .. } => Outcome::Deleted {
            existed: now.take().is_some(),
        },
        Op::CompareAndSet {
            expected, value, ..
        } if now == expected => {
            now.clone_from(value);
            Outcome::Swapped
        }
        Op::CompareAndSet { .. } => Outcome::Mismatch {
            exists: now.is_some(),
            actual: now.clone().filter(|value| value.len() <= MAX_ACTUAL),
        },
        Op::Redis(_) | Op::Expect { .. } => unreachable!("`replay` keeps these out"),
    }
}
