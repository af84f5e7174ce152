//! The store as its owner sees it. The owner calls [`Store::maybe_flush`] after applying entries,
//! and waits for [`Store::done`] in its loop.
//!
//! One job at a time changes the state on disk: a flush, a bounded step of merges, or a switch. So
//! each one begins with the newest manifest. Every job is a task of its own, so a dropped future
//! loses nothing: the next call of [`Store::done`] takes over its result.

use super::base::Base;
use super::cold::{Cold, Prefetched, Reach};
use super::files::remove;
use super::install::{Install, Installed};
use super::open::{Lost, find};
use super::options::StoreOptions;
use super::plan::Shape;
use super::rows::Rows;
use super::running::{LongMerge, Outcome, Running, wait};
use super::runs::{Directory, Run};
use super::scrub::Pass;
use super::snapshot::Snapshot;
use super::{Stamp, StoreError};
use crate::measure::StoreMeasures;
use crate::space::policy::Shortage;
use crate::space::{Claim, Ledger};
use raft_protocol::Membership;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use world::Boxed;
use world::clock::{Instant, now};
use world::disk::Disk;
use world::sync::lock;

/// What [`Store::done`] has taken over.
#[expect(clippy::large_enum_variant, reason = "one at a time, moved once")]
pub enum Done {
    /// A flush ended. [`Store::durable`] has risen.
    Flushed,
    /// The snapshot that [`Store::start_snapshot`] asked for.
    SnapshotTaken(Snapshot),
    /// A merge ended, took a step or was put off, and the rows are the same. (They are others if
    /// the future of a [`Store::switch`] was dropped before it ended.)
    Rewritten,
}

/// Sums over the runs of the state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    files: u64,
    /// About the bytes that a merge of the largest part writes.
    pub(super) largest_merge: u64,
}

impl Sizes {
    pub(super) fn of(base: &Base) -> Sizes {
        let merges = base.parts.iter().map(|part| Shape::of(part).merge_cost());
        Sizes {
            files: base.bytes(),
            largest_merge: merges.max().unwrap_or(0),
        }
    }
}

/// What [`Store::open`] found.
pub enum Opened {
    /// The state as of its stamp. The stamp has index 0 on a fresh disk.
    Ready(Box<Store>),
    /// The state existed and is damaged or missing, with the reason. The store is empty: rebuild it
    /// from index 1 of the log, or fill it by an install. Until then every start finds the loss
    /// again.
    Lost(Box<Store>, String),
}

/// The store of one replica. The task that applies entries owns it. Methods that use the disk run
/// their own jobs.
pub struct Store {
    pub(super) directory: Directory,
    pub(super) options: StoreOptions,
    pub(super) rows: Rows,
    /// What the rows in memory cover. Digest and row count are outdated: see [`Store::stamp`].
    pub(super) applied: Stamp,
    /// The job that changes the state on disk.
    pub(super) running: Option<Running<Outcome>>,
    /// The long merge, between its steps.
    pub(super) merging: LongMerge,
    /// The jobs of merges since the last flush began.
    pub(super) merge_jobs: u64,
    /// The runs whose indexes the first step of the scrub loads.
    pub(super) unloaded: Vec<Weak<Run>>,
    /// A step of the scrub.
    pub(super) scrubbing: Option<Running<Pass>>,
    /// Where the scrub continues.
    pub(super) scrub_at: Pass,
    /// When the scrub continues.
    pub(super) scrub_due: Instant,
    /// A snapshot is asked for that covers at least this index.
    pub(super) wanted: Option<u64>,
    /// Alive while an install is in progress.
    pub(super) installing: Weak<()>,
    /// Files of a lost state, to be removed at the latest when another one is current.
    pub(super) lost: Option<Vec<String>>,
    /// The last flush started when it was due, so the next one keeps its distance from those of the
    /// other members.
    pub(super) in_turn: bool,
    /// The last flush was of a full overlay, and entries have not ceased since.
    pub(super) loaded: bool,
    /// Something has changed since a merge was last found not due, or put off.
    pub(super) may_merge: bool,
    /// A job failed. Nothing is started after that.
    pub(super) failed: bool,
    pub(super) sizes: Sizes,
    /// Bytes of a usual part, as of the last flush.
    pub(super) part_bytes: u64,
    pub(super) shortage: Shortage,
}

impl Store {
    /// Opens the state on `disk` and removes files that earlier runs left unfinished. A state in
    /// the format of an earlier release is converted.
    ///
    /// # Errors
    ///
    /// The disk failed, or has no space for the conversion. A damaged or missing state is not an
    /// error, but [`Opened::Lost`].
    pub fn open(disk: &Disk, options: StoreOptions) -> Boxed<'_, Result<Opened, StoreError>> {
        Box::pin(async move {
            let directory = Directory::new(disk, &options);
            let (place, wanted) = (directory.clone(), options.clone());
            let work = move || {
                let found = find(&place, &wanted)?;
                Ok::<_, StoreError>((found, place.free()?, Pass::read(&place.disk)))
            };
            let (found, free, scrub_at) = disk.job(work).await?;
            let (base, lost, reason) = match found {
                Ok(base) => (base, None, None),
                Err(Lost { reason, files }) => (Base::default(), Some(files), Some(reason)),
            };
            base.measure(&directory.measures);
            let store = Box::new(Store {
                directory,
                applied: base.stamp.clone(),
                sizes: Sizes::of(&base),
                unloaded: base.runs().map(Arc::downgrade).collect(),
                part_bytes: options
                    .part_bytes_on(base.sums.all.bytes, free.saturating_add(base.bytes())),
                rows: Rows::new(Arc::new(base)).named(disk),
                options,
                running: None,
                merging: None,
                merge_jobs: 0,
                scrubbing: None,
                scrub_at,
                scrub_due: now(),
                wanted: None,
                installing: Weak::new(),
                lost,
                in_turn: false,
                loaded: false,
                may_merge: true,
                failed: false,
                shortage: Shortage::None,
            });
            Ok(match reason {
                None => Opened::Ready(store),
                Some(reason) => Opened::Lost(store, reason),
            })
        })
    }

    pub(super) fn disk(&self) -> &Disk {
        &self.directory.disk
    }

    /// The ledger of its disk. All that write to the disk should share it.
    pub fn ledger(&self) -> &Ledger {
        &self.directory.ledger
    }

    /// The rows, for reading.
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    /// The rows, for applying entries.
    pub fn rows_mut(&mut self) -> &mut Rows {
        &mut self.rows
    }

    /// Declares that the rows cover the entry at `index`. Index and time never decrease.
    pub fn applied(&mut self, index: u64, term: u64, time_ms: u64) {
        debug_assert!(index >= self.applied.index && time_ms >= self.applied.time_ms);
        self.applied.index = index;
        self.applied.term = term;
        self.applied.time_ms = time_ms;
    }

    /// Records the membership of a membership entry that was applied.
    pub fn set_configuration(&mut self, membership: Membership) {
        self.applied.membership = membership;
    }

    /// What the rows in memory cover.
    pub fn stamp(&self) -> Stamp {
        let mut stamp = self.applied.clone();
        stamp.digest = self.rows.sums.all.digest;
        stamp.rows = self.rows.sums.all.rows;
        stamp
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.applied.index
    }

    /// What the state on disk covers durably.
    pub fn durable(&self) -> Stamp {
        self.rows.base.stamp.clone()
    }

    /// Length of the files of the state.
    pub fn bytes(&self) -> u64 {
        self.sizes.files
    }

    /// What it counts.
    pub fn measures(&self) -> &Arc<StoreMeasures> {
        &self.directory.measures
    }

    /// Whether a read has waited for the disk since the last call.
    pub(crate) fn has_waited(&mut self) -> bool {
        let waited = std::mem::take(self.rows.waited.get_mut());
        if waited > 0 {
            self.directory.measures.blocking_reads.add(waited);
        }
        waited > 0
    }

    /// True while a job changes the state on disk.
    pub fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    /// True while the files of a lost state are on the disk. The next flush removes them.
    pub(crate) fn keeps_lost_files(&self) -> bool {
        self.lost.is_some()
    }

    /// True when a job has failed. The store does nothing more, and its server must stop.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Asks for a snapshot that covers at least what is applied. [`Store::done`] returns it.
    /// Ignored while another one is asked for, and when nothing is applied yet.
    pub fn start_snapshot(&mut self) {
        if self.wanted.is_none() && self.applied.index > 0 {
            self.wanted = Some(self.applied.index);
            self.advance_snapshot();
        }
    }

    /// Waits for the next job to end and takes over its result. Pending forever when no job runs.
    /// The future may be dropped at any time.
    ///
    /// # Errors
    ///
    /// A job failed. The store does nothing more.
    pub async fn done(&mut self) -> Result<Done, StoreError> {
        loop {
            if let Some(snapshot) = self.take_snapshot() {
                return Ok(Done::SnapshotTaken(snapshot));
            }
            tokio::select! {
                biased;
                ended = wait(&mut self.running) => {
                    self.running = None;
                    if let Some(done) = self.take_over(ended)? {
                        return Ok(done);
                    }
                }
                ended = wait(&mut self.scrubbing) => {
                    self.scrubbing = None;
                    self.scrub_at = ended.inspect_err(|_| self.failed = true)?;
                }
                () = world::clock::sleep_until(self.scrub_due), if self.may_scrub() => {
                    self.start_scrub();
                }
            }
        }
    }

    /// Begins the runs of a snapshot that covers `stamp`, if the disk has `bytes` bytes free for
    /// them. A lost state, and what pins keep, are removed first.
    pub fn install(&mut self, stamp: Stamp, bytes: u64) -> Boxed<'_, Result<Install, StoreError>> {
        Box::pin(async move {
            let token = Arc::new(());
            self.installing = Arc::downgrade(&token);
            let (directory, options) = (self.directory.clone(), self.options.clone());
            let (lost, readers) = (self.lost.clone(), self.rows.pins.readers());
            let own = self.bytes();
            let work = move || {
                readers.close_if(|kept| kept > 0);
                remove(&directory.disk, &lost.unwrap_or_default())?;
                let free = directory.free()?;
                let part_bytes = options.part_bytes_on(bytes, free.saturating_add(own));
                let reserve = Claim::Install.leaves(options.reserve_bytes, free);
                Install::create(&directory, stamp, bytes, reserve, part_bytes, token)
            };
            self.disk().job(work).await
        })
    }

    /// Makes an installed state current, durably, and drops the overlay. False, with nothing
    /// changed, when its stamp is not above what is applied here. The old state's files are removed
    /// when this returns: the log starts anew next, and may need their space.
    pub fn switch(&mut self, installed: Installed) -> Boxed<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            // A flush or a merge belongs to the state that it started from.
            self.settle().await?;
            if self.failed {
                return Err(StoreError::Io {
                    path: self.disk().path(""),
                    source: std::io::Error::other("an earlier write failed"),
                });
            }
            if installed.stamp.index <= self.applied.index {
                world::mark!("store: a switch is refused, the state is past it");
                self.disk().job(move || drop(installed)).await;
                return Ok(false);
            }
            let (directory, old) = (self.directory.clone(), self.rows.base.clone());
            let work = move |_: &AtomicBool| {
                installed.base.commit(&directory, &old)?;
                Ok(Outcome::Switched(*installed.base))
            };
            self.running = Some(Running::start(self.disk(), false, work));
            self.settle().await?;
            self.end_scrub().await?;
            Ok(true)
        })
    }

    /// Flushes everything and closes the files.
    pub fn close(mut self) -> Boxed<'static, Result<(), StoreError>> {
        Box::pin(async move {
            self.wanted = None;
            self.settle().await?;
            if self.is_behind() && !self.failed {
                self.start_flush();
                self.settle().await?;
            }
            self.end_scrub().await?;
            let (disk, rows) = (self.disk().clone(), self.rows);
            disk.job(move || drop(rows)).await;
            Ok(())
        })
    }

    /// Frees what copies of rows take of the disk: a running merge is cancelled, and pins that keep
    /// replaced runs are closed.
    pub async fn make_room(&mut self) -> Result<(), StoreError> {
        self.settle().await?;
        let readers = self.rows.pins.readers();
        if readers.keep_space() {
            let close = move || readers.close_if(|kept| kept > 0);
            self.disk().job(close).await;
        }
        Ok(())
    }

    /// Lends `read` rows whose reads fail at a [cold](StoreError::cold) block. Also returns what it
    /// has [prefetched](Rows::prefetch).
    pub(crate) fn without_waiting<T>(
        &mut self,
        read: impl FnOnce(&mut Rows) -> T,
    ) -> (T, Prefetched) {
        self.rows.reach = Reach::Cache;
        let result = read(&mut self.rows);
        self.rows.reach = Reach::Disk;
        (result, std::mem::take(&mut lock(&self.rows.prefetched)))
    }

    /// Work for a job: brings what is cold into the caches, and `ahead` bytes behind a block.
    pub(crate) fn loader(&self, cold: Cold, ahead: u64) -> impl FnOnce() + Send + use<> {
        let run = self.rows.base.runs().find(|run| run.entry.id == cold.run);
        let run = run.cloned();
        move || run.into_iter().for_each(|run| run.load(cold.missed, ahead))
    }

    /// Waits for a step of the scrub, which keeps the runs that it began with.
    async fn end_scrub(&mut self) -> Result<(), StoreError> {
        if let Some(scrubbing) = &self.scrubbing {
            scrubbing.cancel();
            let ended = wait(&mut self.scrubbing).await;
            self.scrubbing = None;
            self.scrub_at = ended.inspect_err(|_| self.failed = true)?;
        }
        Ok(())
    }

    /// Cancels all merges, and waits until no job changes the state on disk.
    async fn settle(&mut self) -> Result<(), StoreError> {
        while let Some(running) = &self.running {
            if running.is_merge {
                running.cancel();
            }
            let ended = wait(&mut self.running).await;
            self.running = None;
            self.take_over(ended)?;
        }
        if let Some(merging) = self.merging.take() {
            // That removes its files, as the job of a cancelled merge does.
            self.clean(merging);
            return Box::pin(self.settle()).await;
        }
        Ok(())
    }
}
