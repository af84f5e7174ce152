//! Backups and restores, and the hold: a pause of all changes.
//!
//! ```text
//!          Hold            Resume
//!   ───────────▶ Holding ──────────▶ Resumed     nothing was changed in between
//!                   │
//!                   └──────────────▶ Broken      End; or a change that came after the hold's
//!                                                time, or from a later leader
//! ```
//!
//! No command is needed to end a hold, so a backup or a leader that dies stops nothing.

pub(crate) mod restore;

use crate::features::keys::Keys;
use crate::features::shards::Shards;
use crate::features::transactions::Transactions;
use crate::formats::archive::{Archiving, Stamp};
use crate::formats::backup::{
    BackupStepReply, BackupsRow, Held, History, Hold, HoldState, MAX_HOLD_MS, ShardCopy,
};
use crate::formats::command::Command;
use crate::formats::keys;
use crate::formats::record::Moment;
use crate::formats::reply::Reply;
use crate::formats::row::Row;
use crate::shared::member_shared::MemberShared;
use crate::shared::pinned_states::{PinnedState, Purpose};
use ctrler_client::config::ShardId;
use kv_redis::Now;
use kv_wire::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use std::sync::Arc;

/// The last hold, backup and restore of a group. The caller of a step stores them.
pub(crate) struct Backups {
    row: BackupsRow,
    archiving: Archiving,
    shared: Arc<MemberShared>,
}

/// What a backup or an archiver asks for when it begins a hold.
pub(crate) struct HoldRequest {
    /// The id of the backup, or of the archive's cut.
    pub(crate) id: u128,
    /// The wall-clock time of the hold, in Unix milliseconds.
    pub(crate) unix_ms: u64,
    /// After this much log time a change ends the hold. It is capped at [`MAX_HOLD_MS`].
    pub(crate) limit_ms: u64,
    pub(crate) purpose: Purpose,
}

impl Backups {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Backups {
        Backups {
            row: BackupsRow::default(),
            archiving: Archiving::default(),
            shared,
        }
    }

    pub(crate) fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.row = match rows.get(keys::BACKUPS)? {
            Some(row) => BackupsRow::from_row(&row)?,
            None => BackupsRow::default(),
        };
        let archiving = rows
            .get(keys::ARCHIVE)?
            .map(|row| Archiving::from_row(&row));
        self.archiving = archiving.transpose()?.unwrap_or_default();
        Ok(())
    }

    pub(crate) fn put(&self, rows: &mut Rows) -> Result<(), StoreError> {
        rows.put(keys::BACKUPS, &self.row.to_row())
    }

    pub(crate) fn history(&self) -> History {
        self.row.history
    }

    pub(crate) fn archiving(&self) -> Archiving {
        self.archiving
    }

    /// Takes in a step of an archiver, unless a later one has come. Gives up the states of its
    /// cuts, but for those in `keep`.
    pub(crate) fn archive(
        &mut self,
        rows: &mut Rows,
        stamp: Stamp,
        is_on: bool,
        newest_ms: Option<u64>,
        keep: &[u128],
    ) -> Result<BackupStepReply, StoreError> {
        if stamp < self.archiving.stamp {
            return Ok(BackupStepReply::Superseded(self.archiving.stamp));
        }
        self.archiving = Archiving {
            stamp,
            is_on,
            newest_ms,
        };
        rows.put(keys::ARCHIVE, &self.archiving.to_row())?;
        self.shared.pinned_states().end_cuts(keep);
        Ok(BackupStepReply::Done)
    }

    /// Notes the backup that the cluster is being filled from.
    pub(crate) fn restoring(&mut self, backup: Option<u128>) -> BackupStepReply {
        self.row.history.restoring = backup;
        BackupStepReply::Done
    }

    /// The reply to a command that a hold refuses. `None`: it may be executed.
    pub(crate) fn held_back(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &Command,
    ) -> Result<Option<Reply>, StoreError> {
        let hold = self.row.hold.as_mut();
        let Some(hold) = hold.filter(|hold| hold.state == HoldState::Holding) else {
            return Ok(None);
        };
        let Some(refusal) = Reply::try_again(command, "the group holds for a backup") else {
            return Ok(None);
        };
        if at.term == hold.term && at.time_ms < hold.until_ms {
            world::mark!("backup: a hold refuses a command");
            return Ok(Some(refusal));
        }
        world::mark!("backup: a hold ends by itself");
        hold.state = HoldState::Broken;
        self.put(rows)?;
        Ok(None)
    }

    /// Refuses all changes from here on, and pins the present state.
    pub(crate) fn begin_hold(
        &mut self,
        shards: &Shards,
        keys: &Keys,
        txns: &Transactions,
        rows: &mut Rows,
        at: LogPosition,
        HoldRequest {
            id,
            unix_ms,
            limit_ms,
            purpose,
        }: HoldRequest,
    ) -> BackupStepReply {
        if self.row.hold.is_some_and(|last| last.id == id) {
            return BackupStepReply::Invalid("this backup has had its hold".to_owned());
        }
        self.row.hold = Some(Hold {
            id,
            index: at.index,
            term: at.term,
            until_ms: at.time_ms.saturating_add(limit_ms.min(MAX_HOLD_MS)),
            state: HoldState::Holding,
        });
        let copies = shards.iter().map(|(shard, here)| ShardCopy {
            shard: *shard,
            incarnation: here.incarnation,
            complete: here.state != ShardState::Arriving,
            peer: here.peer,
            version: here.change(at.index),
            keys: keys.counters(*shard).keys.max(txns.has(*shard).into()),
            bytes: keys.counters(*shard).bytes,
        });
        let copies: Vec<ShardCopy> = copies.collect();
        let complete = copies.iter().filter(|copy| copy.complete);
        let row = |shard: ShardId| (shard, shards[shard].clone());
        let now = Now {
            log_ms: at.time_ms,
            unix_ms: shards.unix_ms(),
        };
        let (unfinished, staged) = txns.unfinished(shards, at.time_ms, unix_ms);
        let state = PinnedState {
            pin: rows.pin(),
            unfinished,
            staged,
            moment: Moment { now, unix_ms },
            shards: complete.map(|copy| row(copy.shard)).collect(),
        };
        self.shared
            .pinned_states()
            .add((id, at.index), purpose, state);
        BackupStepReply::Held(Held {
            index: at.index,
            unix_ms,
            copies,
        })
    }

    /// Ends a hold, and says whether it was unbroken.
    pub(crate) fn resume(&mut self, id: u128, index: u64) -> BackupStepReply {
        match &mut self.row.hold {
            Some(hold) if (hold.id, hold.index) == (id, index) => {
                if hold.state == HoldState::Broken {
                    return BackupStepReply::Broken;
                }
                hold.state = HoldState::Resumed;
                BackupStepReply::Done
            }
            _ => BackupStepReply::Broken,
        }
    }

    /// Ends the hold of a backup if that lasts, and the state that is kept for it.
    pub(crate) fn end_backup(&mut self, id: u128, finished_ms: Option<u64>) -> BackupStepReply {
        if let Some(hold) = &mut self.row.hold
            && (hold.id, hold.state) == (id, HoldState::Holding)
        {
            hold.state = HoldState::Broken;
        }
        let last = &mut self.row.history.last_backup_ms;
        *last = finished_ms.max(*last);
        self.shared.pinned_states().end(id);
        BackupStepReply::Done
    }
}
