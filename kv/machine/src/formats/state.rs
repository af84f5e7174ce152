//! The rows of a group and of its shards, besides those of keys and sessions.
//! `kv/machine/tests/machine/golden.rs` has their bytes.

use super::keys::{self, COPY_LEN, DATA, DELETIONS, PIECES, SESSIONS, TRANSACTIONS};
use super::row::{Nothing, Row, decode, encode, row, unreadable, versioned};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_redis::Deadline;
use kv_redis::level::DATABASES;
use kv_wire::api::ShardState;
use raft::LogPosition;
use raft::store::StoreError;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use world::codec::{try_decode, with_encoded};

/// What is true of the whole group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// The bootstrap id: a random number from the first command of the log, which identifies the
    /// group's data. `None`: not bootstrapped, and nothing is served.
    pub uid: Option<u128>,
    /// The feature level. Commands of a higher level are refused, because some member may not know
    /// them.
    pub level: u32,
    /// The configuration that the group has entered; 0 before the first.
    pub config: ConfigNum,
}

/// Owner and holder of every shard in the group's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Owner of each shard, by its number.
    pub owners: Vec<Option<GroupId>>,
    /// The group that has its data: the last owner, unless the move there was cancelled. `None`: it
    /// never had one.
    pub holders: Vec<Option<GroupId>>,
}

impl Layout {
    /// The group that serves a shard if the next configuration gives it this owner. That is
    /// another one while a cancelled move lasts.
    pub fn real(&self, shard: ShardId, owner: Option<GroupId>) -> Option<GroupId> {
        match self.owners.get(shard as usize) {
            Some(same @ Some(_)) if *same == owner => self.holders[shard as usize],
            _ => owner,
        }
    }
}

/// A run of consecutive shards with the same owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRange {
    /// How many shards.
    pub shards: u32,
    /// Their owner.
    pub owner: Option<GroupId>,
}

/// Encodes the owners of all shards as runs.
pub fn to_runs(owners: &[Option<GroupId>]) -> Vec<ShardRange> {
    let mut runs: Vec<ShardRange> = Vec::new();
    for owner in owners {
        match runs.last_mut() {
            Some(run) if run.owner == *owner => run.shards += 1,
            _ => runs.push(ShardRange {
                shards: 1,
                owner: *owner,
            }),
        }
    }
    runs
}

/// The owners of all shards. `None`: the runs have more shards than a cluster can have.
pub fn from_runs(runs: &[ShardRange]) -> Option<Vec<Option<GroupId>>> {
    let total: u64 = runs.iter().map(|r| u64::from(r.shards)).sum();
    if total > u64::from(*ctrler_client::config::SHARDS.end()) {
        return None;
    }
    Some(
        runs.iter()
            .flat_map(|r| (0..r.shards).map(|_| r.owner))
            .collect(),
    )
}

/// A position in the rows of a copy of a shard: the first row that is not copied yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cursor {
    /// The key of that row, without the prefix of the copy. Empty: the first row.
    pub key: Bytes,
}

/// The row of a shard that is not Absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRow {
    /// Its state.
    pub state: ShardState,
    /// The configuration with which this copy came to the group.
    pub incarnation: ConfigNum,
    /// A Leaving shard whose new owner has asked for it: it is not served, and does not change.
    pub frozen: bool,
    /// The copy's [time](ShardRow::time) at which it was frozen, milliseconds. The idle time of its
    /// sessions and the remaining time of its keys are computed for this moment.
    pub frozen_ms: u64,
    /// Arriving: the group it comes from. Leaving: the group it goes to.
    pub peer: Option<GroupId>,
    /// Leaving: the bootstrap id of that group. No other group gets the rows.
    pub peer_uid: Option<u128>,
    /// Arriving: the first row that is missing.
    pub cursor: Cursor,
    /// The version of a changed key is this plus the log index of the change. In a frozen copy: the
    /// highest version that a key can have. The next owner continues above it.
    pub changes: u64,
    /// The generation that the last flush of this copy began. From level 3 on.
    #[serde(skip)]
    pub flushed: Option<u64>,
    /// Milliseconds by which the copy's time is ahead of the group's log time. From level 3 on.
    #[serde(skip)]
    pub clock: i64,
    /// How far a move in copy passes is. From level 3 on.
    #[serde(skip)]
    pub copy_passes: CopyPasses,
}

/// The state of a move in [copy passes](super::copy_passes), on either side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPasses {
    /// The number of the attempt, from 1. 0: none has begun.
    pub attempt: u8,
    /// Leaving: the copy pass whose journal takes the changes, or 0 without a journal. Arriving:
    /// the copy pass that the cursor belongs to.
    pub pass: u8,
    /// Arriving: log time at which the attempt began, milliseconds.
    pub began_ms: u64,
    /// Arriving: bytes of the rows that it has brought.
    pub received: u64,
}

impl ShardRow {
    /// A served shard whose copy came with the configuration `incarnation`.
    pub fn serving(incarnation: ConfigNum) -> ShardRow {
        ShardRow {
            state: ShardState::Serving,
            incarnation,
            frozen: false,
            frozen_ms: 0,
            peer: None,
            peer_uid: None,
            cursor: Cursor::default(),
            changes: 0,
            flushed: None,
            clock: 0,
            copy_passes: CopyPasses::default(),
        }
    }

    /// A shard to be fetched from the group `from`.
    pub fn arriving(incarnation: ConfigNum, from: GroupId) -> ShardRow {
        ShardRow {
            state: ShardState::Arriving,
            peer: Some(from),
            ..ShardRow::serving(incarnation)
        }
    }

    /// The number in the prefix of the rows of keys.
    pub fn generation(&self) -> u64 {
        self.flushed.unwrap_or(self.incarnation)
    }

    /// The version of a key that is changed at a log index.
    pub fn change(&self, index: u64) -> u64 {
        self.changes.saturating_add(index)
    }

    /// The copy's time at a log time. Its rows have deadlines and the activity of sessions in this
    /// time, which continues that of the copy that it was made from in copy passes.
    pub fn time(&self, log_ms: u64) -> u64 {
        log_ms.saturating_add_signed(self.clock)
    }

    /// The reverse of [`ShardRow::time`].
    pub fn log_time(&self, time_ms: u64) -> u64 {
        time_ms.saturating_add_signed(-self.clock)
    }

    /// Converts a deadline in the copy's time into one in the group's log time.
    pub fn log_deadline(&self, at: Deadline) -> Deadline {
        let log_ms = self.log_time(at.log_ms);
        Deadline { log_ms, ..at }
    }

    /// Stops serving the shard, at a position of the log.
    pub fn freeze(&mut self, at: LogPosition) {
        self.frozen = true;
        self.frozen_ms = self.time(at.time_ms);
        self.changes = self.change(at.index);
    }

    /// The row of the same copy when it is served, for the first time or again.
    pub fn served(&self) -> ShardRow {
        ShardRow {
            changes: self.changes,
            flushed: self.flushed,
            clock: self.clock,
            ..ShardRow::serving(self.incarnation)
        }
    }

    /// Whether the shard accepts reads and writes.
    pub fn accepts(&self) -> bool {
        match self.state {
            ShardState::Serving => true,
            ShardState::Leaving => !self.frozen,
            ShardState::Absent | ShardState::Arriving | ShardState::Held => false,
        }
    }

    /// Whether this copy leaves in copy passes.
    pub fn has_journal(&self) -> bool {
        self.state == ShardState::Leaving && self.copy_passes.pass > 0
    }

    /// The prefix of a row that copy passes transfer. `row` is without it. `None`: rows of this
    /// kind are made by each copy itself.
    pub(crate) fn prefix_of(&self, shard: ShardId, row: &[u8]) -> Option<[u8; COPY_LEN]> {
        match *row.first()? {
            DATA | keys::INDEXES..=keys::POSTINGS | PIECES | keys::PAGES | keys::GRAVES => {
                Some(keys::copy(shard, self.generation()))
            }
            SESSIONS | DELETIONS | TRANSACTIONS | keys::FEED | keys::LEDGER | keys::POPS => {
                Some(keys::copy(shard, self.incarnation))
            }
            _ => None,
        }
    }
}

/// The size of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Number of keys. Those that have expired count until their rows are deleted.
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// What is counted from level 3 on.
    #[serde(skip)]
    pub more: MoreCounters,
}

/// The counters of a shard that level 2 does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoreCounters {
    /// Number of keys with a deadline. `None`: the shard had keys before they were counted.
    pub expiring: Option<u64>,
    /// No key was created by a change with a higher version.
    pub created: u64,
}

impl Counters {
    /// The counters of a shard without keys, in a group of this feature level.
    pub fn empty(level: u32) -> Counters {
        let mut counters = Counters::default();
        counters.more.expiring = (level >= DATABASES).then_some(0);
        counters
    }

    /// Passes the bytes of its row to `with`, without an allocation.
    pub(crate) fn with_row<R>(&self, with: impl FnOnce(&[u8]) -> R) -> R {
        let more = (self.more != MoreCounters::default()).then_some(self.more);
        with_encoded(&versioned(self, more), with)
    }

    /// Counts a key that is stored. `bytes`: its length and that of its value.
    pub fn add(&mut self, bytes: u64, expires: bool) {
        self.keys += 1;
        self.bytes += bytes;
        if let Some(expiring) = &mut self.more.expiring {
            *expiring += u64::from(expires);
        }
    }

    /// The reverse of [`Counters::add`].
    pub fn remove(&mut self, bytes: u64, expires: bool) {
        self.keys -= 1;
        self.bytes -= bytes;
        if let Some(expiring) = &mut self.more.expiring {
            *expiring -= u64::from(expires);
        }
    }
}

/// A copy that was handed off, or a generation that was flushed, whose rows are being deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// Bytes of keys and values that are not deleted yet.
    pub bytes: u64,
    /// All rows below this key (without the prefix of the copy) are deleted.
    pub swept: Bytes,
}

#[derive(Serialize, Deserialize)]
struct LayoutV1 {
    owners: Vec<ShardRange>,
    holders: Vec<ShardRange>,
}

row!(Meta, "the group's row");
row!(Tombstone, "the row of a copy handed off");

/// The versions of a shard's row. Those from level 3 on add to the first.
#[derive(Serialize, Deserialize)]
enum ShardVersion<R> {
    V1(R),
    V2(R, u64),
    V3(R, Option<u64>, i64, CopyPasses),
}

impl Row for ShardRow {
    fn to_row(&self) -> Vec<u8> {
        let is_plain = self.clock == 0 && self.copy_passes == CopyPasses::default();
        let row = match self.flushed {
            None if is_plain => ShardVersion::V1(self),
            Some(flushed) if is_plain => ShardVersion::V2(self, flushed),
            flushed => ShardVersion::V3(self, flushed, self.clock, self.copy_passes),
        };
        postcard::to_vec(&row).expect("rows are plain data")
    }
    fn from_row(bytes: &[u8]) -> Result<ShardRow, StoreError> {
        let version = try_decode(bytes).map_err(|error| unreadable("a shard's row", error))?;
        Ok(match version {
            ShardVersion::V1(row) => row,
            ShardVersion::V2(row, flushed) => ShardRow {
                flushed: Some(flushed),
                ..row
            },
            ShardVersion::V3(row, flushed, clock, copy_passes) => ShardRow {
                flushed,
                clock,
                copy_passes,
                ..row
            },
        })
    }
}

impl Row for Counters {
    fn to_row(&self) -> Vec<u8> {
        self.with_row(<[u8]>::to_vec)
    }
    fn from_row(bytes: &[u8]) -> Result<Counters, StoreError> {
        let (row, more) = decode(bytes, "a shard's counters")?;
        let more = more.unwrap_or_default();
        Ok(Counters { more, ..row })
    }
}

impl Row for Layout {
    fn to_row(&self) -> Vec<u8> {
        let runs = LayoutV1 {
            owners: to_runs(&self.owners),
            holders: to_runs(&self.holders),
        };
        encode(runs, None::<Nothing>)
    }
    fn from_row(bytes: &[u8]) -> Result<Layout, StoreError> {
        let (runs, _) = decode::<LayoutV1, Nothing>(bytes, "the configuration's row")?;
        match (from_runs(&runs.owners), from_runs(&runs.holders)) {
            (Some(owners), Some(holders)) if owners.len() == holders.len() => {
                Ok(Layout { owners, holders })
            }
            _ => Err(StoreError::Damaged {
                path: PathBuf::from("state"),
                reason: "the configuration's row: impossible number of shards".to_owned(),
            }),
        }
    }
}
