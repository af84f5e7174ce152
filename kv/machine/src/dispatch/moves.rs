//! What a move means for the other features, and what their changes mean for a move.

use super::machine::KvMachine;
use crate::features::moves::{answers, cancel, config, handover, journal, receive, salvage};
use crate::formats::chunk::{self, Chunk};
use crate::formats::command::{Ack, Enter, refused};
use crate::formats::copy_passes::{Delta, Turn};
use crate::formats::state::Cursor;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use raft::LogPosition;
use raft::store::{Rows, StoreError};

impl KvMachine {
    /// Enters the next configuration, and changes the shards as it says.
    pub(super) fn enter(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        enter: &Enter,
    ) -> Result<Ack, StoreError> {
        let changes = match self
            .moves
            .enter(&mut self.shards, &self.tombstones, rows, at, enter)?
        {
            Ok(changes) => changes,
            Err(reason) => return refused(reason),
        };
        for (shard, change) in changes {
            config::change(&mut self.lend(rows, at).0, shard, change)?;
            self.put_shard(rows, at, shard)?;
        }
        Ok(Ack::Done)
    }

    pub(super) fn freeze(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
    ) -> Result<Ack, StoreError> {
        let ack = handover::freeze(&mut self.lend(rows, at).0, shard, num)?;
        self.stored(rows, at, shard, ack)
    }

    /// Freezes a shard for a new owner that cannot use copy passes, unless the shard needs them.
    /// The leader has checked that, but the state may have changed before this entry. A frozen
    /// shard that its new owner cannot fetch would be served by nobody.
    pub(super) fn freeze_plain(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
    ) -> Result<Ack, StoreError> {
        match self.shards.get(shard) {
            Some(row) if answers::needs_copy_passes(&self.txns, rows, shard, row)? => {
                refused("it has what only rounds carry")
            }
            _ => self.freeze(rows, at, shard, num),
        }
    }

    /// Freezes a shard, or applies `turn`, for a new owner of `level`, which is 3 or higher.
    /// Refused if the shard has rows which that level cannot read.
    pub(super) fn freeze_older(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
        turn: Option<Turn>,
        level: u32,
    ) -> Result<Ack, StoreError> {
        match (self.shards.get(shard), turn) {
            (Some(row), _) if chunk::is_beyond(rows, shard, row, self.shards.level(), level)? => {
                refused(format!("it has rows of level {}", level + 1))
            }
            (_, Some(turn)) => self.turn(rows, at, turn),
            (_, None) => self.freeze(rows, at, shard, num),
        }
    }

    pub(super) fn turn(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        turn: Turn,
    ) -> Result<Ack, StoreError> {
        let ack = journal::turn(&mut self.shards, at, turn)?;
        self.stored(rows, at, turn.shard, ack)
    }

    pub(super) fn install(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
        from: &Cursor,
        chunk: &Chunk,
    ) -> Result<Ack, StoreError> {
        let before = rows.bytes();
        let ack = handover::install(&mut self.lend(rows, at).0, shard, num, from, chunk)?;
        self.brought(rows, at, shard, before, ack)
    }

    pub(super) fn update(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
        delta: &Delta,
    ) -> Result<Ack, StoreError> {
        let before = rows.bytes();
        let (mut apply, txns) = self.lend(rows, at);
        let ack = receive::update(&mut apply, txns, shard, num, delta)?;
        self.brought(rows, at, shard, before, ack)
    }

    pub(super) fn salvage(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
    ) -> Result<Ack, StoreError> {
        let before = rows.bytes();
        let (mut apply, txns) = self.lend(rows, at);
        let ack = salvage::salvage(&mut apply, txns, shard, num)?;
        self.brought(rows, at, shard, before, ack)
    }

    pub(super) fn release(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
    ) -> Result<Ack, StoreError> {
        let (mut apply, txns) = self.lend(rows, at);
        let ack = handover::release(&mut apply, txns, shard, num)?;
        if ack == Ack::Done {
            self.moves
                .shard_changed(&self.shards, &self.keys, at, shard);
        }
        Ok(ack)
    }

    pub(super) fn cancel(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
        keeper: GroupId,
    ) -> Result<Ack, StoreError> {
        if keeper == self.shards.group() {
            let ack = cancel::keep(&mut self.lend(rows, at).0, shard, num)?;
            return self.stored(rows, at, shard, ack);
        }
        let ack = cancel::abandon(&mut self.lend(rows, at).0, shard, num, keeper)?;
        if ack == Ack::Done {
            self.space.arrived(&self.shards, rows, shard, 0)?;
            self.moves
                .shard_changed(&self.shards, &self.keys, at, shard);
        }
        Ok(ack)
    }

    /// Ends a command that brings rows of a shard to a group that had `before` bytes. They take the
    /// place of its reservation.
    fn brought(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        before: u64,
        ack: Ack,
    ) -> Result<Ack, StoreError> {
        let ack = self.stored(rows, at, shard, ack)?;
        self.space.arrived(&self.shards, rows, shard, before)?;
        Ok(ack)
    }

    /// Stores the row of a shard after a command of its move, unless that was refused.
    pub(super) fn stored(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        ack: Ack,
    ) -> Result<Ack, StoreError> {
        if ack == Ack::Done {
            self.put_shard(rows, at, shard)?;
        }
        Ok(ack)
    }

    /// Stores the row of a shard, lets its feed and its indexes follow, and notifies the mover.
    fn put_shard(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        self.shards.put(rows, shard)?;
        self.feeds.follow_shard(&mut self.shards, rows, shard)?;
        self.indexes.follow_shard(&self.shards, rows, shard)?;
        self.moves
            .shard_changed(&self.shards, &self.keys, at, shard);
        Ok(())
    }

    /// Runs a command that may change any shards, and flushes none. Keeps their journals.
    pub(super) fn journaling<T>(
        &mut self,
        rows: &mut Rows,
        command: impl FnOnce(&mut KvMachine, &mut Rows) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if self.moves.settled() {
            return command(self, rows);
        }
        let (reply, changed) = rows.noting(|rows| command(self, rows));
        let reply = reply?;
        let (shards, tombstones) = (&mut self.shards, &mut self.tombstones);
        self.moves
            .journal_all(shards, &self.keys, tombstones, rows, &changed)?;
        Ok(reply)
    }
}
