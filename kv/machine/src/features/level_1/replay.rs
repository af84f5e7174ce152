//! Applies the commands of the first release as it did, to the byte: other members have rows that
//! it has stored. Sessions and the life cycle of shards are the same at all levels. What is here
//! reads or writes the rows of keys.

use crate::features::keys::Keys;
use crate::features::shards::Shards;
use crate::formats::command::Ack;
use crate::formats::keys::{self, COPY_LEN, DATA, SESSIONS};
use crate::formats::level_1::{Install, OldCursor, Piece};
use bytes::{Bytes, BytesMut};
use ctrler_client::config::ShardId;
use kv_wire::api::{MAX_FOUND_BYTES, MAX_VALUE, Op, Outcome, ShardState};
use kv_wire::execute::MAX_ACTUAL;
use raft::store::{Rows, StoreError};
use raft::{LogPosition, session};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Adds rows to an Arriving shard. When it is done, the caller stores the row of the shard.
pub(crate) fn install_pieces(
    shards: &mut Shards,
    keys: &mut Keys,
    rows: &mut Rows,
    at: LogPosition,
    install: &Install,
) -> Result<Ack, StoreError> {
    let shard = install.shard;
    let here = shards.fenced(shard, install.num, ShardState::Arriving);
    let Some(here) = here.filter(|here| here.cursor == install.from.packed()) else {
        return Ok(Ack::Refused("not arriving at this cursor".to_owned()));
    };
    let prefix = keys::copy(shard, here.incarnation);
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
            keys.counters_mut(shard).add(counted(key, value), false);
            rows.put(&row, value)?;
        } else {
            keys.counters_mut(shard).bytes += value.len() as u64;
            let begun = rows.get(&row)?.unwrap_or_default();
            rows.put(&row, &[&begun[..], value].concat())?;
        }
    }
    keys.put_counters(rows, shard)?;
    match &install.next {
        Some(next) => here.cursor = next.packed(),
        None => *here = here.served(),
    }
    Ok(Ack::Done)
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
pub(crate) fn counted(key: &[u8], value: &Bytes) -> u64 {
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
pub(crate) fn execute(
    shards: &Shards,
    keys: &mut Keys,
    rows: &mut Rows,
    shard: ShardId,
    ops: &[Op],
) -> Result<Vec<Outcome>, StoreError> {
    let prefix = keys::copy(shard, shards[shard].incarnation);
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
        let counters = keys.counters_mut(shard);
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
    keys.put_counters(rows, shard)?;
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
        Op::Redis(_) | Op::Expect { .. } => unreachable!("the dispatch keeps these out"),
    }
}
