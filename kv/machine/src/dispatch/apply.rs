//! Hands each command to its feature.

use super::machine::KvMachine;
use crate::features::moves::{cancel, config};
use crate::formats::command::Command;
use crate::formats::reply::Reply;
use crate::formats::sets::Sets;
use kv_wire::feed::Call;
use kv_wire::txn::slices::AT_ONCE;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

impl KvMachine {
    /// Executes a command in the time of the copy that it changes, and keeps its journal.
    pub(super) fn execute_on_copy(
        &mut self,
        rows: &mut Rows,
        mut at: LogPosition,
        command: Command,
        sets: &Sets<'_>,
    ) -> Result<Reply, StoreError> {
        let here = |shard| Some((shard, self.shards.get(shard)?));
        let Some((shard, here)) = command.changes().and_then(here) else {
            return self.execute_command(rows, at, command, sets);
        };
        at.time_ms = here.time(at.time_ms);
        if !here.has_journal() {
            return self.execute_command(rows, at, command, sets);
        }
        let generation = here.generation();
        let (reply, changed) = rows.noting(|rows| self.execute_command(rows, at, command, sets));
        let reply = reply?;
        self.moves.journal(
            &mut self.shards,
            &self.keys,
            &mut self.tombstones,
            rows,
            shard,
            generation,
            &changed,
        )?;
        Ok(reply)
    }

    /// Applies a command that the group's level allows.
    pub(super) fn execute_command(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: Command,
        sets: &Sets<'_>,
    ) -> Result<Reply, StoreError> {
        let ack = match command {
            Command::Write { shard, seq, ops } => return self.write(rows, at, shard, seq, &ops),
            Command::Step { shard, seq, step } => {
                return self.journaling(rows, |machine, rows| {
                    machine.step(rows, at, shard, seq, &step, sets)
                });
            }
            Command::Open { shard } => {
                return Ok(self.sessions.open(&self.shards, rows, at, shard)?.into());
            }
            Command::Close { shard, session } => {
                return Ok(self
                    .sessions
                    .close(&self.shards, rows, shard, session)?
                    .into());
            }
            Command::Execute { shard, ops } => {
                if let Some(keys) = self.txns.awaited(&self.shards, shard, &ops) {
                    return Ok(Reply::Locked(Command::Execute { shard, ops }.into(), keys));
                }
                return Ok(self.execute(rows, at, shard, &ops)?.into());
            }
            Command::Notice { shard, id, notice } => {
                let ((mut apply, txns), mut left) = (self.lend(rows, at), AT_ONCE);
                let response =
                    txns.notice(&mut apply, shard, id, &notice, at.time_ms, &mut left)?;
                return Ok(response.into());
            }
            Command::Notices(notices) => {
                return self.journaling(rows, |machine, rows| machine.notices(rows, at, &notices));
            }
            Command::Feed(request) => {
                return self.journaling(rows, |machine, rows| {
                    let feeds = &mut machine.feeds;
                    let response = feeds.run_request(&mut machine.shards, rows, at, &request)?;
                    if let Call::SetLimit(database, _) = request.call {
                        machine.keys.drop_unlimited_weights(feeds, database);
                    }
                    Ok(response.into())
                });
            }
            Command::Trim => self.journaling(rows, |machine, rows| {
                machine
                    .feeds
                    .trim(&machine.shards, &machine.space, rows, at.time_ms)
            })?,
            Command::EndFeeds => {
                self.journaling(rows, |machine, rows| machine.feeds.end_feeds(rows))?
            }
            Command::Backup(step) => return self.backup_step(rows, at, step).map(Reply::Backup),
            Command::Clocks(readings) => {
                let shards = &mut self.shards;
                self.outages.take_readings(shards, rows, at, &readings)?
            }
            Command::Bootstrap { id } => self.shards.bootstrap(rows, id)?,
            Command::Level { level } => self.shards.raise_level(rows, level)?,
            Command::Enter(enter) => self.enter(rows, at, &enter)?,
            Command::Skip(skip) => config::skip(&mut self.shards, rows, at, &skip)?,
            Command::Freeze { shard, num } => self.freeze(rows, at, shard, num)?,
            Command::FreezePlain { shard, num } => self.freeze_plain(rows, at, shard, num)?,
            Command::FreezeOlder { shard, num, turn } => {
                self.freeze_older(rows, at, shard, num, turn, 3)?
            }
            Command::FreezeFor {
                shard,
                num,
                turn,
                level,
            } => self.freeze_older(rows, at, shard, num, turn, level)?,
            Command::Cancel { shard, num, keeper } => self.cancel(rows, at, shard, num, keeper)?,
            Command::Redirect { shard, num, from } => {
                let ack = cancel::redirect(&mut self.shards, shard, num, from)?;
                self.stored(rows, at, shard, ack)?
            }
            Command::Evict(victims) => {
                self.journaling(rows, |machine, rows| machine.evict(rows, at, &victims))?
            }
            Command::Index(step) => self.journaling(rows, |machine, rows| {
                let (shards, space) = (&machine.shards, &machine.space);
                machine.indexes.step(shards, space, rows, &step)
            })?,
            Command::List { shard } => self.keys.list(&self.shards, rows, shard)?,
            Command::Install {
                shard,
                num,
                from,
                chunk,
            } => self.install(rows, at, shard, num, &from, &chunk)?,
            Command::Turn(turn) => self.turn(rows, at, turn)?,
            Command::Update { shard, num, delta } => self.update(rows, at, shard, num, &delta)?,
            Command::Salvage { shard, num } => self.salvage(rows, at, shard, num)?,
            Command::Quota { disks } => self.space.set_quota(rows, disks)?,
            Command::Reserve { shard, num, bytes } => {
                self.space.reserve(&self.shards, rows, shard, num, bytes)?
            }
            Command::Release { shard, num } => self.release(rows, at, shard, num)?,
            Command::Sweep { shard, incarnation } => {
                self.tombstones
                    .sweep(&self.shards, rows, shard, incarnation)?
            }
            Command::Expire { shard } => {
                let locked = self.txns.locked(shard);
                self.keys
                    .expire(&self.shards, &mut self.feeds, rows, at, shard, locked)?
            }
            Command::Dated { .. } => return Err(StoreError::Unreadable { index: at.index }),
        };
        Ok(Reply::Ack(ack))
    }
}
