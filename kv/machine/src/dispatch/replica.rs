//! The machine as a replica calls it.

use super::look_ahead;
use super::machine::KvMachine;
use crate::features::keys::reading;
use crate::formats::command::Command;
use crate::formats::query::{Answer, Query};
use crate::formats::reply::Reply;
use crate::formats::row::encoded_len;
use crate::formats::sets;
use bytes::Bytes;
use kv_redis::level::BASELINE;
use kv_wire::api::Response;
use kv_wire::txn::Fact;
use raft::footprint::{Footprint, Unapplied};
use raft::store::{Rows, StoreError};
use raft::{LogPosition, Machine, TypedMachine};
use world::codec::{decode, encode};

impl Machine for KvMachine {
    fn start(&mut self, node: u64) {
        self.shards.start(node);
    }

    fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.rebuild(rows)
    }

    fn feature_level(&self) -> u32 {
        self.shards.level()
    }

    fn is_unused(&self) -> bool {
        // Only a configuration gives a group shards.
        self.shards.config() == 0
    }

    fn is_of_first_release(&self, commands: &[Bytes]) -> bool {
        // Only a leader whose first entry is committed proposes this command.
        let begins =
            |bytes: &Bytes| matches!(Command::from_bytes(bytes), Some(Command::Bootstrap { .. }));
        self.shards.is_at_level_1() || self.shards.uid().is_none() && commands.iter().any(begins)
    }

    fn first_release(&mut self) {
        self.shards.first_release();
    }

    fn apply(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Bytes, StoreError> {
        self.apply_typed(rows, at, command).map(Reply::into_bytes)
    }

    fn look_ahead(&self, rows: &mut Rows, time_ms: u64, command: &[u8]) {
        self.read_ahead(rows, time_ms, command);
    }

    fn footprint(&self, command: &[u8]) -> Option<Footprint> {
        self.footprint_of(command)
    }

    fn is_chore(&self, command: &[u8]) -> bool {
        look_ahead::is_expiry(command)
    }

    fn read(&self, rows: &Rows, time_ms: u64, query: &[u8]) -> Result<Bytes, StoreError> {
        Ok(match decode(query) {
            Some(query) => encode(&self.answer(rows, time_ms, &query)?),
            None => encode(&Response::Malformed(
                "not a query of this version".to_owned(),
            )),
        })
    }

    fn least_answer(&self, rows: &Rows, query: &[u8]) -> Result<usize, StoreError> {
        decode(query).map_or(Ok(0), |query| {
            reading::value_bytes(&self.shards, rows, &query)
        })
    }
}

impl TypedMachine for KvMachine {
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;

    fn apply_typed(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Reply, StoreError> {
        if self.shards.is_at_level_1() {
            return self.apply_at_level_1(rows, at, command);
        }
        world::show!(&Fact::Entry(self.shards.group(), at.index));
        // A group has no level until it is bootstrapped: that command sets it.
        let level = self.shards.level().max(BASELINE);
        let unreadable = StoreError::Unreadable { index: at.index };
        let (command, sets) = sets::decode(command).ok_or(unreadable)?;
        let command = match command {
            // No leader proposes one. Released builds answer it in this way, and go on.
            command if command.level() > level => {
                return Ok(Response::Malformed("not a command of this version".to_owned()).into());
            }
            Command::Dated { unix_ms, command } => {
                if self.shards.unix_ms() > 0 || command.names_unix_time() {
                    self.shards.advance(rows, unix_ms)?;
                }
                *command
            }
            command => command,
        };
        if let Some(refusal) = self.backups.held_back(rows, at, &command)? {
            return Ok(refusal);
        }
        if let Some(refusal) = self.outages.refusal(at, &command) {
            return Ok(refusal);
        }
        self.keys.is_indexed = self.indexes.exist();
        let reply = self.execute_on_copy(rows, at, command, &sets)?;
        if !self.keys.rewritten.is_empty() {
            self.mark_rewritten(rows, at.time_ms)?;
        }
        if self.feeds.has_grown() {
            self.journaling(rows, |machine, rows| {
                machine.feeds.shed(&machine.space, rows)
            })?;
        }
        world::check!(
            self.keys.unstored_bytes() == 0,
            "an entry stores the sizes that it changes"
        );
        world::check!(
            self.txns.add_up(),
            "the line and the limits know of all locks and records"
        );
        world::check!(
            self.feeds.add_up(&self.shards),
            "feeds are counted, and of served shards"
        );
        Ok(reply)
    }

    fn read_typed(&self, rows: &Rows, time_ms: u64, query: &Query) -> Result<Answer, StoreError> {
        (self.answer(rows, time_ms, query)).inspect_err(|_| self.prefetch_query(rows, query))
    }

    fn read_early(
        &self,
        rows: &Rows,
        time_ms: u64,
        query: &Query,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Answer>, StoreError> {
        let answer = || self.answer_early(rows, time_ms, query, unapplied);
        self.shards.at_date(unapplied.unix_ms(), answer)
    }

    fn least_answer_typed(&self, rows: &Rows, query: &Query) -> Result<usize, StoreError> {
        reading::value_bytes(&self.shards, rows, query)
    }

    /// What it has when it is sent.
    fn answer_bytes(answer: &Answer) -> usize {
        encoded_len(answer)
    }
}
