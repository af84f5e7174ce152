//! The steps of backups and restores.

use super::machine::KvMachine;
use crate::features::backups::{HoldRequest, restore};
use crate::formats::backup::{BackupStepReply, Load, Step};
use crate::formats::record::Record;
use crate::shared::pinned_states::Purpose;
use raft::LogPosition;
use raft::session::{Refusal, Verdict};
use raft::store::{Rows, StoreError};
use world::codec::{decode, encode};

impl KvMachine {
    /// Executes a step of a backup or of a restore.
    pub(super) fn backup_step(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        step: Step,
    ) -> Result<BackupStepReply, StoreError> {
        let reply = match step {
            Step::Prepare {
                shard,
                floor,
                renumber,
            } => {
                return restore::prepare(
                    &mut self.shards,
                    &mut self.sessions,
                    rows,
                    at,
                    shard,
                    floor,
                    renumber,
                );
            }
            Step::Load(load) => return self.load_records(rows, at, &load),
            Step::Hold {
                id,
                unix_ms,
                limit_ms,
            } => {
                let hold = HoldRequest {
                    id,
                    unix_ms,
                    limit_ms,
                    purpose: Purpose::Backup,
                };
                self.backups
                    .begin_hold(&self.shards, &self.keys, &self.txns, rows, at, hold)
            }
            Step::Cut {
                id,
                unix_ms,
                limit_ms,
                stamp,
                keep,
            } => {
                let newest_ms = self.backups.archiving().newest_ms;
                match self.backups.archive(rows, stamp, true, newest_ms, &keep)? {
                    BackupStepReply::Done => {}
                    refusal => return Ok(refusal),
                }
                let hold = HoldRequest {
                    id,
                    unix_ms,
                    limit_ms,
                    purpose: Purpose::Archive,
                };
                self.backups
                    .begin_hold(&self.shards, &self.keys, &self.txns, rows, at, hold)
            }
            Step::Archived {
                stamp,
                newest_ms,
                keep,
            } => {
                return (self.backups).archive(rows, stamp, newest_ms.is_some(), newest_ms, &keep);
            }
            Step::Resume { id, index } => self.backups.resume(id, index),
            Step::End { id, finished_ms } => self.backups.end_backup(id, finished_ms),
            Step::Restoring(backup) => self.backups.restoring(backup),
        };
        self.backups.put(rows)?;
        Ok(reply)
    }

    /// Stores keys from a backup, exactly once.
    fn load_records(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        load: &Load,
    ) -> Result<BackupStepReply, StoreError> {
        let shard = load.shard;
        if let Some(refusal) = restore::not_here(&self.shards, shard) {
            return Ok(refusal);
        }
        if let Err(reason) = restore::check_load(load, self.shards.total()) {
            return Ok(BackupStepReply::Invalid(reason));
        }
        match self
            .sessions
            .table(&self.shards, shard)
            .judge(rows, at, load.seq)?
        {
            Verdict::Execute => {}
            Verdict::Repeat(stored) => {
                return Ok(decode(&stored).unwrap_or(BackupStepReply::NoSession));
            }
            Verdict::Refused(Refusal::SessionExpired) => return Ok(BackupStepReply::NoSession),
            Verdict::Refused(Refusal::Busy) => return Ok(BackupStepReply::Busy),
            Verdict::Refused(refusal) => return Ok(BackupStepReply::Invalid(refusal.to_string())),
        }
        if self
            .txns
            .locked(shard)
            .has_any(load.records.iter().map(|record| &record.key))
        {
            return Ok(BackupStepReply::Busy);
        }
        if self.shards.is_read_only(shard) {
            return Ok(BackupStepReply::Invalid(
                kv_wire::read_only::READ_ONLY.to_owned(),
            ));
        }
        let bytes: usize = load.records.iter().map(Record::bytes).sum();
        if let Some(reason) = self.space.lacks_space(rows, bytes as u64) {
            return Ok(BackupStepReply::Invalid(reason));
        }
        let mut expiries = load.records.iter().filter_map(|record| record.expiry);
        if expiries.any(|expiry| expiry.dated) || load.records.iter().any(|one| one.is_timed()) {
            self.shards.advance(rows, load.unix_ms)?;
        }
        let here = &self.shards[shard];
        let target = self
            .shards
            .target(shard, here, at.time_ms, here.change(at.index));
        let reply = restore::store_records(&mut self.keys, &mut self.feeds, rows, target, load)?;
        let table = self.sessions.table(&self.shards, shard);
        table.store(rows, at, load.seq, &encode(&reply))?;
        Ok(reply)
    }
}
