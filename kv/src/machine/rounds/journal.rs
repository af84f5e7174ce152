//! The old owner's journal: which rows have changed in which round.

use super::{MAX_ATTEMPTS, MAX_ROUNDS, Turn};
use crate::machine::KvMachine;
use crate::machine::command::Ack;
use crate::machine::keys::{self, COPY_LEN, DATA, DELETIONS, PIECES, SESSIONS, TRANSACTIONS};
use crate::machine::moves::refused;
use crate::machine::state::{Row, ShardRow, number};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::ShardState;
use raft::LogPosition;
use raft::store::{Key, Rows, StoreError};
use std::collections::BTreeSet;

/// A journal is dropped when it has more bytes than this, and more than its shard. That happens
/// while the new owner is down.
pub const LEAST_JOURNAL_LIMIT: u64 = 16 << 20;

impl ShardRow {
    /// Whether this copy leaves in rounds.
    pub fn has_journal(&self) -> bool {
        self.state == ShardState::Leaving && self.rounds.round > 0
    }

    /// The prefix of a row that rounds copy. `row` is without it. `None`: rows of this kind are
    /// made by each copy itself.
    pub(super) fn prefix_of(&self, shard: ShardId, row: &[u8]) -> Option<[u8; COPY_LEN]> {
        match *row.first()? {
            DATA | PIECES | keys::PAGES | keys::GRAVES => {
                Some(keys::copy(shard, self.generation()))
            }
            SESSIONS | DELETIONS | TRANSACTIONS | keys::FEED | keys::LEDGER => {
                Some(keys::copy(shard, self.incarnation))
            }
            _ => None,
        }
    }
}

impl KvMachine {
    /// Ends a round, if it is the one that takes the changes.
    pub(in crate::machine) fn turn(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        turn: Turn,
    ) -> Result<Ack, StoreError> {
        let Some(here) = self.fenced(turn.shard, turn.num, ShardState::Leaving) else {
            return refused("not leaving in this configuration");
        };
        let rounds = &mut here.row.rounds;
        if here.row.frozen || (rounds.attempt, rounds.round) != (turn.attempt, turn.round) {
            return refused("the round has ended");
        }
        match (turn.round, turn.last) {
            (0, false) if rounds.attempt < MAX_ATTEMPTS => {
                rounds.attempt += 1;
                rounds.round = 1;
            }
            (1..MAX_ROUNDS, false) => {
                world::mark!("round: a further one");
                rounds.round += 1;
            }
            (1.., true) => {
                world::mark!("round: frozen for the last");
                here.row.freeze(at);
            }
            _ => return refused("no such round"),
        }
        self.put_shard(rows, at, turn.shard)?;
        Ok(Ack::Done)
    }

    /// Runs a command that may change any shards, and flushes none. Keeps their journals.
    pub(in crate::machine) fn journaling<T>(
        &mut self,
        rows: &mut Rows,
        command: impl FnOnce(&mut KvMachine, &mut Rows) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if self.moving.is_empty() {
            return command(self, rows);
        }
        let (reply, changed) = rows.noting(|rows| command(self, rows));
        let reply = reply?;
        let shards: BTreeSet<_> = changed
            .iter()
            .filter_map(|key| keys::shard_of(key))
            .collect();
        for shard in shards {
            let row = self.shards.get(&shard).map(|here| &here.row);
            if let Some(generation) = row
                .filter(|row| row.has_journal())
                .map(ShardRow::generation)
            {
                self.journal(rows, shard, generation, &changed)?;
            }
        }
        Ok(reply)
    }

    /// Notes the rows that a command has changed. `generation` is that of the keys before it.
    pub(in crate::machine) fn journal(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        generation: u64,
        changed: &BTreeSet<Key>,
    ) -> Result<(), StoreError> {
        let here = &self.shards[&shard];
        let journal = keys::journal(self.meta.config, here.row.rounds.attempt);
        let size = keys::journal_bytes(shard, journal);
        let before = number(rows, &size)?;
        let mut bytes = before;
        for (prefix, row) in changed.iter().filter_map(|key| key.split_first_chunk()) {
            if here.row.prefix_of(shard, row) == Some(*prefix) {
                let note = keys::changed(shard, journal, here.row.rounds.round, row);
                let entry = rows.entry(&note)?;
                if entry.get().is_none() {
                    entry.set(Bytes::new());
                    bytes += note.len() as u64;
                }
            }
        }
        if bytes > before {
            rows.put_hot(&size, &bytes.to_row())?;
        }
        let is_flushed = here.row.generation() != generation;
        if is_flushed || bytes > here.counters.bytes.max(LEAST_JOURNAL_LIMIT) {
            self.drop_journal(rows, shard)?;
            rows.put(&keys::shard(shard), &self.shards[&shard].row.to_row())?;
            self.wakeup.changed();
        }
        Ok(())
    }

    /// Ends the attempt of a shard that has a journal. The caller stores the shard's row.
    pub(in crate::machine) fn drop_journal(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        let here = self.shards.get_mut(&shard);
        let Some(here) = here.filter(|here| here.row.has_journal()) else {
            return Ok(());
        };
        here.row.rounds.round = 0;
        let journal = keys::journal(self.meta.config, here.row.rounds.attempt);
        self.bury(rows, shard, journal, 0)
    }
}
