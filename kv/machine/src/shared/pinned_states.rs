//! The states that this member pins for backups and for the archive. They are not replicated and
//! not durable: every member pins its own rows when it applies a hold.

use crate::formats::archive::{Compared, StateName, Wanted};
use crate::formats::difference;
use crate::formats::record::{self, Batch, Mark, Moment};
use crate::formats::state::ShardRow;
use crate::formats::txn::{KnownOutcome, Stage, Staging, Unfinished};
use ctrler_client::config::ShardId;
use raft::store::{Pin, Rows, StoreError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::{Instant, now, timeout};
use world::disk::Disk;
use world::sync::lock;

/// Most states that a member pins for backups. A further one replaces the oldest.
pub const MAX_BACKUP_STATES: usize = 2;
/// Most states that a member pins for the archive: the last stored cut, the new cut, and the cut of
/// a base.
pub const MAX_CUTS: usize = 3;
/// A state of a backup is given up when nobody has asked for it for this long.
pub const LEASE: Duration = Duration::from_secs(300);
/// No state is kept for longer, whoever asks for it.
pub const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// How often both are checked while a state is kept.
const CHECK: Duration = Duration::from_secs(10);

/// What a state is pinned for. Neither kind displaces the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Backup,
    Archive,
}

/// The state of a group at a hold.
pub struct PinnedState {
    pub(crate) pin: Pin,
    pub(crate) moment: Moment,
    /// The row of each complete copy.
    pub(crate) shards: BTreeMap<ShardId, ShardRow>,
    pub(crate) unfinished: Vec<Unfinished>,
    pub(crate) staged: Vec<PinnedSlices>,
}

/// The slices of a transaction in a shard. They stay in their rows.
pub(crate) struct PinnedSlices {
    pub(crate) shard: ShardId,
    pub(crate) stage: Stage,
    pub(crate) staging: Staging,
    /// The wall-clock time at which its keys were locked.
    pub(crate) unix_ms: u64,
}

impl PinnedState {
    /// What it knows of transactions, from this place on: a batch's bytes, or one longer item.
    /// `None`: the store has closed the state. Blocks.
    pub fn unfinished(&self, from: usize) -> Option<Result<Vec<Unfinished>, StoreError>> {
        let slices = self.staged.iter().flat_map(|pinned| {
            let numbers = pinned.staging.slices.clone();
            numbers.map(move |number| (pinned, number))
        });
        self.pin.read(|rows| {
            let read = |(pinned, number): (&PinnedSlices, u32)| {
                let Staging { lock, outcome, .. } = pinned.staging;
                world::mark!("backup: a slice is staged at the cut");
                Ok(Unfinished::Staged {
                    of: (lock.id, pinned.shard),
                    locked: (lock.version, pinned.unix_ms),
                    is_committed: outcome == KnownOutcome::Committed,
                    part: pinned.stage.get(rows, number)?.part.into(),
                })
            };
            let slices = slices.skip(from.saturating_sub(self.unfinished.len()));
            let (others, mut bytes) = (self.unfinished.iter().skip(from).cloned(), 0);
            let fits = |item: &Result<Unfinished, StoreError>| {
                let is_first = bytes == 0;
                bytes += item.as_ref().map_or(0, Unfinished::bytes);
                is_first || bytes <= record::BATCH_BYTES
            };
            others
                .map(Ok)
                .chain(slices.map(read))
                .take_while(fits)
                .collect()
        })
    }

    /// The keys of a shard that follow `after`. `None`: the store has closed the state, or
    /// it has no complete copy of the shard. Blocks.
    pub fn batch(&self, shard: ShardId, after: Option<&Mark>) -> Option<Result<Batch, StoreError>> {
        let row = self.shards.get(&shard)?;
        let (generation, moment) = (row.generation(), self.moment_of(row));
        // Its transaction may change a part of it, and keep the rest.
        let is_kept = |key: &_, has_pages: bool| {
            let is_staged = |(id, shard)| {
                let mut all = self.staged.iter();
                all.any(|pinned| (pinned.stage.1, pinned.shard) == (id, shard))
            };
            self.unfinished.iter().any(|item| {
                matches!(item, Unfinished::Locks { of, keys, .. }
                    if keys.binary_search(key).is_ok() && (has_pages || is_staged(*of)))
            })
        };
        self.pin
            .read(|rows| record::batch(rows, shard, generation, moment, after, is_kept))
    }

    /// What has changed in a shard since `older`, which must be an earlier state. `None` as with
    /// [`PinnedState::batch`]. Blocks.
    pub fn compare(
        &self,
        older: Option<&PinnedState>,
        wanted: &Wanted,
    ) -> Option<Result<Compared, StoreError>> {
        let row = self.shards.get(&wanted.shard)?;
        let (generation, moment) = (row.generation(), self.moment_of(row));
        let read = |older: Option<&Rows>| {
            let edits = |rows: &Rows| difference::edits(rows, older, generation, moment, wanted);
            Some(self.pin.read(edits)?.map(Compared::Edits))
        };
        let Some(older) = older else {
            return read(None);
        };
        let same = |was: &&ShardRow| was.incarnation == row.incarnation;
        match older.shards.get(&wanted.shard).filter(same) {
            None => Some(Ok(Compared::Moved)),
            Some(was) if was.generation() != generation => Some(Ok(Compared::Flushed)),
            Some(_) => older.pin.read(|older| read(Some(older)))?,
        }
    }

    /// The clocks of a copy.
    fn moment_of(&self, row: &ShardRow) -> Moment {
        let mut moment = self.moment;
        // The next owner continues the time of a frozen copy, so its keys do not age here.
        moment.now.log_ms = match row.frozen {
            true => row.frozen_ms,
            false => row.time(moment.now.log_ms),
        };
        moment
    }
}

struct Lease {
    name: StateName,
    purpose: Purpose,
    state: Arc<PinnedState>,
    /// When the lease began, and when it was renewed. `apply` reads no clock, so the next check
    /// sets them.
    since: Option<Instant>,
    renewed: Option<Instant>,
    ended: bool,
}

impl Lease {
    fn is_over(&mut self, now: Instant) -> bool {
        let age = now.saturating_duration_since(*self.since.get_or_insert(now));
        let idle = now.saturating_duration_since(*self.renewed.get_or_insert(now));
        let is_forgotten = self.purpose == Purpose::Backup && idle >= LEASE;
        self.ended || is_forgotten || age >= MAX_AGE || self.state.pin.is_closed()
    }
}

/// The states that one member has pinned, each with its lease.
#[derive(Default)]
pub struct PinnedStates {
    leases: Mutex<Vec<Lease>>,
    changed: Notify,
}

impl std::fmt::Debug for PinnedStates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Kept({})", lock(&self.leases).len())
    }
}

impl PinnedStates {
    pub(crate) fn add(&self, name: StateName, purpose: Purpose, state: PinnedState) {
        let mut leases = lock(&self.leases);
        let most = match purpose {
            Purpose::Backup => MAX_BACKUP_STATES,
            Purpose::Archive => MAX_CUTS,
        };
        let of_purpose = (0..leases.len()).filter(|at| leases[*at].purpose == purpose);
        if of_purpose.clone().count() >= most
            && let Some(first) = of_purpose.min_by_key(|at| !leases[*at].ended)
        {
            leases.remove(first);
        }
        leases.push(Lease {
            name,
            purpose,
            state: Arc::new(state),
            since: None,
            renewed: None,
            ended: false,
        });
        self.changed.notify_one();
    }

    /// Gives up the state of a backup.
    pub(crate) fn end(&self, id: u128) {
        for lease in lock(&self.leases).iter_mut() {
            lease.ended |= lease.name.0 == id;
        }
        self.changed.notify_one();
    }

    /// Gives up the states of the archive, but for those of these cuts.
    pub(crate) fn end_cuts(&self, keep: &[u128]) {
        for lease in lock(&self.leases).iter_mut() {
            lease.ended |= lease.purpose == Purpose::Archive && !keep.contains(&lease.name.0);
        }
        self.changed.notify_one();
    }

    /// The state of a backup whose hold has this log index. Renews its lease.
    pub fn get(&self, id: u128, index: u64) -> Option<Arc<PinnedState>> {
        let mut leases = lock(&self.leases);
        let lease = leases.iter_mut().find(|lease| lease.name == (id, index))?;
        lease.renewed = None;
        (!lease.ended && !lease.state.pin.is_closed()).then(|| lease.state.clone())
    }

    /// Removes the states whose leases are over at `now`, and returns them.
    pub fn take_expired(&self, now: Instant) -> Vec<Arc<PinnedState>> {
        let mut leases = lock(&self.leases);
        let over = leases.extract_if(.., |lease| lease.is_over(now));
        over.map(|lease| lease.state).collect()
    }

    /// Frees the states whose leases are over, until the future is dropped.
    pub async fn run(&self, disk: Disk) {
        loop {
            if lock(&self.leases).is_empty() {
                self.changed.notified().await;
            } else {
                let _ = timeout(CHECK, self.changed.notified()).await;
            }
            for state in self.take_expired(now()) {
                disk.job(move || state.pin.close()).await;
            }
        }
    }
}
