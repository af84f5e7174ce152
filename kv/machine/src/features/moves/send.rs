//! The old owner reads the rows of a copy pass, and decides when a pass is the last.

use super::Moves;
use crate::features::shards::Shards;
use crate::formats::chunk::{self, sent_rows};
use crate::formats::copy_passes::{
    Delta, FROZEN_FIRST, MAX_ATTEMPTS, MAX_PASSES, Next, Position, Turn, row_bytes,
};
use crate::formats::feed;
use crate::formats::keys::{self, COPY_LEN};
use crate::formats::query::PullReply;
use crate::formats::row::number;
use crate::formats::state::{CopyPasses, Cursor, ShardRow};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::level::COPY_PASSES;
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};

/// Rows of a copy pass, each with its value or `None` if it is deleted, and the cursor of the rest
/// of the pass, if there is any.
type Found = (Vec<(Bytes, Option<Bytes>)>, Option<Cursor>);

fn cursor_after(row: &[u8]) -> Cursor {
    let key = [row, &[0]].concat().into();
    Cursor { key }
}

impl Moves {
    /// The answer to a new owner of some level that is at `asked`. If that is not of the present
    /// attempt, it gets the first rows of this one.
    ///
    /// A shard whose feed that level cannot read stays here. If it is frozen already, it is copied
    /// anew without its subscriptions, whose readers are told of the gap. One with such keys or
    /// transactions stays in any case.
    pub(crate) fn send(
        &self,
        shards: &Shards,
        rows: &Rows,
        now_ms: u64,
        shard: ShardId,
        row: &ShardRow,
        asked: &Position,
        level: u32,
    ) -> Result<PullReply, StoreError> {
        if shards.level() < COPY_PASSES {
            return Ok(PullReply::NoCopyPasses);
        }
        let CopyPasses {
            attempt, mut pass, ..
        } = row.copy_passes;
        let is_beyond = feed::is_beyond(rows, shard, row.incarnation, level)?;
        if is_beyond && !row.frozen || chunk::is_beyond(rows, shard, row, shards.level(), level)? {
            return Ok(PullReply::NotYet);
        }
        if row.frozen && (is_beyond || asked.attempt == FROZEN_FIRST) {
            pass = 0;
        }
        let present = match (pass, row.frozen) {
            (0, true) => Some(FROZEN_FIRST),
            (0, false) => None,
            _ => Some(attempt),
        };
        let from = match present == Some(asked.attempt) && asked.pass <= pass {
            true => asked.clone(),
            false => Position::start(present.unwrap_or(attempt), 0),
        };
        let (found, rest) = match from.pass {
            0 => self.all_rows(rows, shard, row, level, &from.cursor)?,
            _ => self.changed_rows(shards, rows, shard, row, &from)?,
        };
        if from.pass == pass && !row.frozen {
            // The shard is frozen when one delta has all that is missing.
            let is_short = rest.is_none();
            return Ok(match pass {
                0 if is_short || attempt >= MAX_ATTEMPTS => PullReply::Freeze,
                _ => PullReply::Turn(Turn {
                    shard,
                    num: shards.config(),
                    attempt,
                    pass,
                    last: is_short || pass >= MAX_PASSES,
                }),
            });
        }
        let next = match rest {
            Some(cursor) => Next::At(Position { cursor, ..from }),
            None if from.pass < pass => Next::At(Position::start(from.attempt, from.pass + 1)),
            None => Next::End {
                changes: row.changes,
                // A script that holds keys may have shown any moment of that millisecond.
                unix_ms: match number(rows, &keys::frozen_at(shard, row.incarnation))? {
                    0 => 0,
                    frozen_at => frozen_at + 1,
                },
            },
        };
        Ok(PullReply::Delta(Delta {
            from,
            rows: found,
            time_ms: row.time(now_ms),
            next,
        }))
    }

    /// Rows of copy pass 0, which sends all rows of the shard.
    fn all_rows(
        &self,
        rows: &Rows,
        shard: ShardId,
        row: &ShardRow,
        level: u32,
        from: &Cursor,
    ) -> Result<Found, StoreError> {
        let found = sent_rows(
            rows,
            shard,
            row,
            level,
            &from.key,
            Threshold::ChunkRows.get(),
            self.chunk_bytes,
        )?;
        let mut rest = found.last().map(|(key, _)| cursor_after(&key[COPY_LEN..]));
        if let Some(next) = &rest
            && sent_rows(rows, shard, row, level, &next.key, 1, 1)?.is_empty()
        {
            rest = None;
        }
        let found = found.into_iter();
        let found = found.map(|(key, value)| (key.slice(COPY_LEN..), Some(value)));
        let copied = found.filter(|(key, _)| row.prefix_of(shard, key).is_some());
        Ok((copied.collect(), rest))
    }

    /// Rows of a later copy pass, as they are now.
    fn changed_rows(
        &self,
        shards: &Shards,
        rows: &Rows,
        shard: ShardId,
        row: &ShardRow,
        from: &Position,
    ) -> Result<Found, StoreError> {
        let journal = keys::journal(shards.config(), from.attempt);
        let note = |cursor: &Cursor| keys::changed(shard, journal, from.pass, &cursor.key);
        let end = keys::changed(shard, journal, from.pass + 1, &[]);
        let notes = rows.range(
            &note(&from.cursor),
            &end,
            Threshold::ChunkRows.get(),
            self.chunk_bytes,
        )?;
        let (mut found, mut bytes) = (Vec::with_capacity(notes.len()), 0);
        for (note, _) in notes {
            let key = note.slice(COPY_LEN + 1..);
            let Some(prefix) = row.prefix_of(shard, &key) else {
                return Err(rows.damaged(format_args!("the journal of a move has {note:02x?}")));
            };
            let value = rows.get(&[&prefix[..], &key].concat())?;
            bytes += row_bytes(&key, value.as_ref());
            if bytes > self.chunk_bytes && !found.is_empty() {
                break;
            }
            found.push((key, value));
        }
        let mut rest = found.last().map(|(key, _)| cursor_after(key));
        if let Some(next) = &rest
            && rows.range(&note(next), &end, 1, 1)?.is_empty()
        {
            rest = None;
        }
        Ok((found, rest))
    }
}
