//! The steps of backups and restores, their replies, and the row of a group about them.

use super::archive::Stamp;
use super::record::Record;
use super::row::row;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_redis::level;
use raft::session::Seq;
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
        /// The wall-clock time, in Unix milliseconds. In a request it is 0 if the sender cannot
        /// read [slices](crate::txn::Unfinished::Staged), and else 1.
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
        /// The wall-clock time of the backup's cut, if the backup is finished.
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
    /// The hold of an archiver. Level 5.
    Cut {
        /// As in [`Step::Hold`].
        id: u128,
        /// The wall-clock time. The leader sets it.
        unix_ms: u64,
        /// As in [`Step::Hold`].
        limit_ms: u64,
        /// Who sends it.
        stamp: Stamp,
        /// The earlier cuts whose states members go on keeping: the last stored one, and a base.
        keep: Vec<u128>,
    },
    /// Notes that a cut can be restored. Level 5.
    Archived {
        /// Who sends it.
        stamp: Stamp,
        /// The wall-clock time of the cut. `None`: archiving is over.
        newest_ms: Option<u64>,
        /// As in [`Step::Cut`].
        keep: Vec<u128>,
    },
}

impl Step {
    /// The lowest feature level of a group in which it may be proposed.
    pub fn level(&self) -> u32 {
        match self {
            Step::Cut { .. } | Step::Archived { .. } => level::ARCHIVES,
            Step::Load(load) if load.records.iter().any(Record::is_json) => level::JSON,
            Step::Load(load) if load.records.iter().any(Record::is_of_level_4) => {
                level::EXTENDED_VALUES
            }
            Step::Hold { .. } | Step::Resume { .. } | Step::End { .. } => level::BACKUPS,
            Step::Restoring(_) | Step::Prepare { .. } | Step::Load(_) => level::BACKUPS,
        }
    }
}

/// Keys from a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Their shard.
    pub shard: ShardId,
    /// The session, and the number of this write in it.
    pub seq: Seq,
    /// The wall-clock time, in Unix milliseconds. The leader sets it.
    pub unix_ms: u64,
    /// Keys that exist stay as they are.
    pub keep_existing: bool,
    /// The keys.
    pub records: Vec<Record>,
}

/// What a [`Step`] did. It crosses the wire, and sessions store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BackupStepReply {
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
    /// To Cut and Archived: nothing happened, since the group has had this higher stamp.
    Superseded(Stamp),
}

/// A group that holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The log index of the hold.
    pub index: u64,
    /// The wall-clock time there, milliseconds since 1970.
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
    /// The wall-clock time of the last finished backup's cut, milliseconds since 1970.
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
pub(crate) struct BackupsRow {
    /// The last hold.
    pub(crate) hold: Option<Hold>,
    pub(crate) history: History,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hold {
    pub(crate) id: u128,
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// Log time from which a change ends it, milliseconds.
    pub(crate) until_ms: u64,
    pub(crate) state: HoldState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HoldState {
    Holding,
    Resumed,
    Broken,
}

row!(BackupsRow, "the row about backups");
