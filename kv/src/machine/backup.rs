//! The commands of backups and restores, and the hold: a pause of all changes.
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

use super::command::{Ack, Command};
use super::kept::KeptState;
use super::record::{Moment, Record};
use super::reply::Reply;
use super::state::Row;
use super::{KvMachine, keys};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_client::api::{Response, ShardState};
use kv_redis::Now;
use raft::LogPosition;
use raft::session::Seq;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};

/// Longest hold, milliseconds.
pub const MAX_HOLD_MS: u64 = 2000;

/// A step of a backup or of a restore. Logs contain it, so variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Refuses all changes from here on. Every member keeps the state of this index.
    Hold {
        /// The id of the backup.
        id: u128,
        /// The time of day, milliseconds since 1970.
        unix_ms: u64,
        /// After this much log time, a change ends the hold. At most [`MAX_HOLD_MS`].
        limit_ms: u64,
    },
    /// Ends a hold, and says whether it was unbroken. To repeat it is safe.
    Resume {
        /// The id of the backup.
        id: u128,
        /// The log index of the hold.
        index: u64,
    },
    /// Ends a backup: its hold if that lasts, and the states that members keep for it.
    End {
        /// The id of the backup.
        id: u128,
        /// It is finished, and this is the time of day of its cut.
        finished_ms: Option<u64>,
    },
    /// Notes the backup that the cluster is being filled from. `None`, or a
    /// [`History::receipt`]: that is over.
    Restoring(Option<u128>),
    /// Prepares a shard for keys from a backup, and opens a session for them.
    Prepare {
        /// The shard.
        shard: ShardId,
        /// Later versions are higher than this.
        floor: u64,
        /// So are the ids of all sessions: those with lower ones are dropped.
        renumber: bool,
    },
    /// Stores keys of a shard, exactly once.
    Load(Load),
}

/// Keys from a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Their shard.
    pub shard: ShardId,
    /// The session, and the number of this write in it.
    pub seq: Seq,
    /// The time of day, milliseconds since 1970. The leader sets it.
    pub unix_ms: u64,
    /// Keys that exist stay as they are.
    pub keep_existing: bool,
    /// The keys.
    pub records: Vec<Record>,
}

/// What a [`Step`] did. It crosses the wire, and sessions store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Stepped {
    /// It took effect. To Resume: the hold was unbroken.
    Done,
    /// To Hold.
    Held(Held),
    /// To Resume: something may have changed since the hold.
    Broken,
    /// To Prepare: the id of the session.
    Session(u64),
    /// To Load.
    Loaded(Loaded),
    /// To Load: its session is gone.
    NoSession,
    /// The shard is not served here.
    Elsewhere,
    /// Nothing happened. It may work in a moment.
    Busy,
    /// Nothing happened, for this reason. It will not work later.
    Invalid(String),
}

/// A group that holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The log index of the hold.
    pub index: u64,
    /// The time of day there, milliseconds since 1970.
    pub unix_ms: u64,
    /// Its shards that are not Absent.
    pub copies: Vec<ShardCopy>,
}

/// A copy of a shard at a hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardCopy {
    /// The shard.
    pub shard: ShardId,
    /// The configuration with which the copy came to its group.
    pub incarnation: ConfigNum,
    /// It has all rows: it is not arriving.
    pub complete: bool,
    /// The group that it comes from or goes to.
    pub peer: Option<GroupId>,
    /// No key of it has had a higher version.
    pub version: u64,
    /// Its keys, with those that have expired. At least 1 if it has transactions.
    pub keys: u64,
    /// Bytes of these keys and their values.
    pub bytes: u64,
}

/// What became of the first records of a [`Load`]. The others are to be sent again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loaded {
    /// Keys that were stored.
    pub stored: u64,
    /// Keys whose deadline has passed.
    pub expired: u64,
    /// Keys that exist, and were to be kept.
    pub kept: u64,
    /// Records that were pages.
    pub pages: u64,
}

impl std::ops::AddAssign for Loaded {
    fn add_assign(&mut self, more: Loaded) {
        self.stored += more.stored;
        self.expired += more.expired;
        self.kept += more.kept;
        self.pages += more.pages;
    }
}

/// What a group, or a whole cluster, knows of backups and restores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The time of day of the last finished backup's cut, milliseconds since 1970.
    pub last_backup_ms: Option<u64>,
    /// The id of a backup whose restore was begun, and has not finished. In a group it may also be
    /// a [`History::receipt`].
    pub restoring: Option<u128>,
}

impl History {
    /// What a group notes when it has all keys of a backup whose users are still to be added.
    /// Nothing can be noted after them: the cluster may then want a login. So the receipt names the
    /// last change of the users, and is void with the next.
    ///
    /// Its upper half is 0, which tells it from the random id of a backup.
    pub fn receipt(backup: u128, users_change: u128) -> u128 {
        u128::from((backup ^ users_change) as u64)
    }

    /// The id of a backup of which keys are still missing.
    pub fn unfinished(&self) -> Option<u128> {
        self.restoring.filter(|id| id >> 64 != 0)
    }
}

/// The row of a group about backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backups {
    /// The last hold.
    hold: Option<Hold>,
    pub(super) history: History,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hold {
    id: u128,
    index: u64,
    term: u64,
    /// Log time from which a change ends it, milliseconds.
    until_ms: u64,
    state: HoldState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum HoldState {
    Holding,
    Resumed,
    Broken,
}

impl KvMachine {
    /// The reply to a command that a hold refuses. `None`: it may be carried out.
    pub(super) fn held_back(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &Command,
    ) -> Result<Option<Reply>, StoreError> {
        let hold = self.backups.hold.as_mut();
        let Some(hold) = hold.filter(|hold| hold.state == HoldState::Holding) else {
            return Ok(None);
        };
        let refusal = match command {
            Command::Backup(Step::Resume { .. } | Step::End { .. } | Step::Restoring(_)) => {
                return Ok(None);
            }
            Command::Backup(_) => Reply::Backup(Stepped::Busy),
            Command::Open { .. }
            | Command::Close { .. }
            | Command::Write { .. }
            | Command::Step { .. }
            | Command::Notice { .. }
            | Command::Feed(_)
            | Command::Execute { .. } => Response::Busy.into(),
            _ => Reply::Ack(Ack::Refused("the group holds for a backup".to_owned())),
        };
        if at.term == hold.term && at.time_ms < hold.until_ms {
            world::mark!("backup: a hold refuses a command");
            return Ok(Some(refusal));
        }
        world::mark!("backup: a hold ends by itself");
        hold.state = HoldState::Broken;
        rows.put(keys::BACKUPS, &self.backups.to_row())?;
        Ok(None)
    }

    pub(super) fn backup_step(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        step: Step,
    ) -> Result<Stepped, StoreError> {
        let stepped = match step {
            Step::Prepare {
                shard,
                floor,
                renumber,
            } => return self.prepare(rows, at, shard, floor, renumber),
            Step::Load(load) => return self.load_records(rows, at, &load),
            Step::Hold {
                id,
                unix_ms,
                limit_ms,
            } => self.begin_hold(rows, at, id, unix_ms, limit_ms),
            Step::Resume { id, index } => self.resume(id, index),
            Step::End { id, finished_ms } => self.end_backup(id, finished_ms),
            Step::Restoring(backup) => {
                self.backups.history.restoring = backup;
                Stepped::Done
            }
        };
        rows.put(keys::BACKUPS, &self.backups.to_row())?;
        Ok(stepped)
    }

    fn begin_hold(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        id: u128,
        unix_ms: u64,
        limit_ms: u64,
    ) -> Stepped {
        if self.backups.hold.is_some_and(|last| last.id == id) {
            return Stepped::Invalid("this backup has had its hold".to_owned());
        }
        self.backups.hold = Some(Hold {
            id,
            index: at.index,
            term: at.term,
            until_ms: at.time_ms.saturating_add(limit_ms.min(MAX_HOLD_MS)),
            state: HoldState::Holding,
        });
        let copies = self.shards.iter().map(|(shard, here)| ShardCopy {
            shard: *shard,
            incarnation: here.row.incarnation,
            complete: here.row.state != ShardState::Arriving,
            peer: here.row.peer,
            version: here.row.change(at.index),
            keys: (here.counters.keys).max(self.txns.contains_key(shard).into()),
            bytes: here.counters.bytes,
        });
        let copies: Vec<ShardCopy> = copies.collect();
        let complete = copies.iter().filter(|copy| copy.complete);
        let row = |shard: ShardId| (shard, self.shards[&shard].row.clone());
        let now = Now {
            log_ms: at.time_ms,
            unix_ms: self.unix_ms,
        };
        let state = KeptState {
            pin: rows.pin(),
            unfinished: self.unfinished(at.time_ms, unix_ms),
            moment: Moment { now, unix_ms },
            shards: complete.map(|copy| row(copy.shard)).collect(),
        };
        self.wakeup.kept().add(id, at.index, state);
        Stepped::Held(Held {
            index: at.index,
            unix_ms,
            copies,
        })
    }

    fn resume(&mut self, id: u128, index: u64) -> Stepped {
        match &mut self.backups.hold {
            Some(hold) if (hold.id, hold.index) == (id, index) => {
                if hold.state == HoldState::Broken {
                    return Stepped::Broken;
                }
                hold.state = HoldState::Resumed;
                Stepped::Done
            }
            _ => Stepped::Broken,
        }
    }

    fn end_backup(&mut self, id: u128, finished_ms: Option<u64>) -> Stepped {
        if let Some(hold) = &mut self.backups.hold
            && (hold.id, hold.state) == (id, HoldState::Holding)
        {
            hold.state = HoldState::Broken;
        }
        let last = &mut self.backups.history.last_backup_ms;
        *last = finished_ms.max(*last);
        self.wakeup.kept().end(id);
        Stepped::Done
    }
}
