//! The store as its owner sees it. The owner calls [`Store::maybe_flush`] after applying entries,
//! and waits for [`Store::done`] in its loop.
//!
//! One job at a time changes generations: a flush, a rewrite or a switch. A snapshot may be spooled
//! beside it, on a read transaction of its own. Every job is a task of its own, so a dropped future
//! loses nothing: the next call of [`Store::done`] takes over its result.

use super::current::Current;
use super::direct::Readers;
use super::generation::Place;
use super::install::{Install, Installed};
use super::open::{State, find, remove_lost};
use super::options::{Shortage, StoreOptions};
use super::rows::Rows;
use super::running::{Outcome, Running, wait};
use super::scrub::Pass;
use super::snapshot::Snapshot;
use super::{Stamp, StoreError, Totals};
use raft_protocol::Membership;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use tokio::task::JoinHandle;
use world::clock::{Instant, now};
use world::disk::Disk;

/// What [`Store::done`] has taken over.
#[expect(clippy::large_enum_variant, reason = "one at a time, moved once")]
pub enum Done {
    /// A flush ended. [`Store::durable`] has risen.
    Flushed,
    /// The snapshot that [`Store::start_snapshot`] asked for.
    SnapshotTaken(Snapshot),
    /// Another generation file is in use, with the same rows. (With other rows if the future of a
    /// [`Store::switch`] was dropped before it ended.)
    Rewritten,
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
    pub(super) disk: Disk,
    pub(super) options: StoreOptions,
    pub(super) rows: Rows,
    /// What the rows in memory cover. Digest and row count are outdated: see [`Store::stamp`].
    pub(super) applied: Stamp,
    pub(super) durable: Stamp,
    /// Number of the next generation.
    pub(super) next: u64,
    /// The job that changes generations.
    pub(super) running: Option<Running<Outcome>>,
    /// The job that writes a snapshot file.
    pub(super) spooling: Option<Running<Option<Snapshot>>>,
    /// A step of the scrub. Returns the generation's number and where the pass continues.
    pub(super) scrubbing: Option<Running<(u64, Pass)>>,
    /// Where the scrub continues.
    pub(super) scrub_at: (u64, Pass),
    /// When the scrub continues.
    pub(super) scrub_due: Instant,
    /// A snapshot is asked for that covers at least this index.
    pub(super) wanted: Option<u64>,
    /// Snapshots that are read from a state file.
    pub(super) readers: Readers,
    /// Alive while an install is in progress.
    pub(super) installing: Weak<()>,
    /// Generations of a lost state, to be removed at the latest when another one is current.
    pub(super) leftover: Vec<Place>,
    /// Removes what a switch or rewrite has replaced.
    pub(super) cleaning: Option<JoinHandle<()>>,
    /// The last flush started when it was due, so the next one keeps its distance from those of the
    /// other members.
    pub(super) in_turn: bool,
    /// The last flush was of a full overlay, and entries have not ceased since.
    pub(super) loaded: bool,
    /// A job failed. Nothing is started after that.
    pub(super) failed: bool,
    /// Bytes of the current generation file.
    pub(super) file_bytes: u64,
    /// Bytes flushed since the file was last rewritten.
    pub(super) flushed_bytes: u64,
    /// The last rewrite gave way to a flush.
    pub(super) gave_way: bool,
    pub(super) shortage: Shortage,
    /// Bytes of the file and of its rows just after the last rewrite or install: how small a file
    /// of such rows can be.
    pub(super) fresh: Option<(u64, u64)>,
}

impl Store {
    /// Opens the current generation of `disk` and removes files that earlier runs left unfinished.
    ///
    /// # Errors
    ///
    /// The disk failed. A damaged or missing state is not an error, but [`Opened::Lost`].
    pub async fn open(disk: &Disk, options: StoreOptions) -> Result<Opened, StoreError> {
        let (place, cache) = (disk.clone(), options.cache_bytes);
        let found = disk.job(move || find(&place, cache)).await?;
        let (base, applied, totals, file_bytes, lost) = match found.state {
            State::Ready {
                base,
                stamp,
                totals,
                bytes,
            } => (Some(base), stamp, totals, bytes, None),
            State::Fresh => (None, Stamp::default(), Totals::default(), 0, None),
            State::Lost(reason) => (None, Stamp::default(), Totals::default(), 0, Some(reason)),
        };
        let store = Box::new(Store {
            disk: disk.clone(),
            options,
            rows: Rows::new(base, totals),
            durable: applied.clone(),
            applied,
            next: found.next,
            running: None,
            spooling: None,
            scrubbing: None,
            scrub_at: (0, Pass::default()),
            scrub_due: now(),
            wanted: None,
            readers: Readers::default(),
            installing: Weak::new(),
            leftover: found.leftover,
            cleaning: None,
            in_turn: false,
            loaded: false,
            failed: false,
            file_bytes,
            flushed_bytes: 0,
            gave_way: false,
            shortage: Shortage::None,
            fresh: None,
        });
        Ok(match lost {
            None => Opened::Ready(store),
            Some(reason) => Opened::Lost(store, reason),
        })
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
        stamp.digest = self.rows.totals.digest;
        stamp.rows = self.rows.totals.rows;
        stamp
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.applied.index
    }

    /// What the current generation covers durably.
    pub fn durable(&self) -> Stamp {
        self.durable.clone()
    }

    /// Length of the current generation file.
    pub fn bytes(&self) -> u64 {
        self.file_bytes
    }

    /// True when a job has failed. The store does nothing more, and its server must stop.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Asks for a snapshot that covers at least what is applied. [`Store::done`] returns it.
    /// Ignored while another one is being written, and when nothing is applied yet.
    pub fn start_snapshot(&mut self) {
        if self.wanted.is_none() && self.spooling.is_none() && self.applied.index > 0 {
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
                ended = wait(&mut self.spooling) => {
                    self.spooling = None;
                    let taken = ended.inspect_err(|_| self.failed = true)?;
                    let Some(snapshot) = taken else { continue };
                    self.wanted = None;
                    self.readers.add(snapshot.reader());
                    return Ok(Done::SnapshotTaken(snapshot));
                }
            }
        }
    }

    /// Creates a new generation for a snapshot that covers `stamp`, if the disk has space for its
    /// `bytes` bytes. Cancels a running rewrite. A lost state is removed first, to make space.
    pub async fn install(&mut self, stamp: Stamp, bytes: u64) -> Result<Install, StoreError> {
        let token = Arc::new(());
        self.installing = Arc::downgrade(&token);
        if self.cancel_rewrite() {
            world::mark!("store: a rewrite is cancelled by an install");
            self.settle().await?;
        }
        self.close_pins().await;
        let place = self.new_place();
        // An install may use as much of the reserve as a rewrite: it makes space when the old state
        // goes.
        let room = (self.options.reserve_bytes / 4, self.options.cache_bytes);
        let (leftover, disk) = (self.leftover.clone(), self.disk.clone());
        let work = move || {
            remove_lost(&disk, &leftover)?;
            Install::create(place, stamp, bytes, room, token)
        };
        self.disk.job(work).await
    }

    /// Makes an installed generation current, durably, and drops the overlay. False, with nothing
    /// changed, when its stamp is not above what is applied here. The old generation's file is
    /// removed when this returns: the log starts anew next, and may need its space.
    pub async fn switch(&mut self, installed: Installed) -> Result<bool, StoreError> {
        // A flush belongs to the generation it started in, and one job at a time writes `CURRENT`.
        self.cancel_rewrite();
        self.settle().await?;
        if self.failed {
            return Err(StoreError::Io {
                path: self.disk.path(""),
                source: std::io::Error::other("an earlier write failed"),
            });
        }
        if installed.stamp.index <= self.applied.index {
            world::mark!("store: a switch is refused, the state is past it");
            self.disk.job(move || drop(installed)).await;
            return Ok(false);
        }
        let disk = self.disk.clone();
        let work = move |_: &AtomicBool| {
            let (stamp, totals) = installed.check()?;
            let base = installed.keep();
            let bytes = base.generation.place.bytes()?;
            Current::write(&disk, base.generation.place.number, stamp.index)?;
            Ok(Outcome::Switched {
                base,
                stamp,
                totals,
                bytes,
            })
        };
        self.running = Some(Running::start(&self.disk, false, work));
        self.settle().await?;
        self.cleaned().await;
        Ok(true)
    }

    /// Flushes everything and closes the files.
    pub async fn close(mut self) -> Result<(), StoreError> {
        self.wanted = None;
        self.cancel_rewrite();
        if let Some(spooling) = &self.spooling {
            spooling.cancel();
        }
        self.settle().await?;
        if self.is_behind() && !self.failed {
            self.start_flush();
            self.settle().await?;
        }
        let snapshot = match &mut self.spooling {
            Some(_) => wait(&mut self.spooling).await?,
            None => None,
        };
        if self.scrubbing.is_some() {
            wait(&mut self.scrubbing).await?;
        }
        self.cleaned().await;
        let (rows, readers) = (self.rows, self.readers);
        self.disk
            .job(move || {
                readers.close();
                drop(snapshot);
                drop(rows);
            })
            .await;
        Ok(())
    }

    /// Frees what copies of the state take of the disk: a running rewrite is cancelled, and files
    /// that were replaced are removed when this returns.
    pub async fn make_room(&mut self) -> Result<(), StoreError> {
        self.cancel_rewrite();
        self.settle().await?;
        self.close_pins().await;
        self.cleaned().await;
        Ok(())
    }

    /// Closes the pins that keep space of the disk.
    async fn close_pins(&mut self) {
        let pins = self.rows.pins.on_disk();
        if !pins.is_empty() {
            self.disk.job(move || pins.close_except(None)).await;
        }
    }

    /// Waits until the old generation's file is removed.
    async fn cleaned(&mut self) {
        if let Some(cleaning) = self.cleaning.take() {
            let _ = cleaning.await;
        }
    }

    /// Waits until no job changes generations.
    async fn settle(&mut self) -> Result<(), StoreError> {
        while self.running.is_some() {
            let ended = wait(&mut self.running).await;
            self.running = None;
            self.take_over(ended)?;
        }
        Ok(())
    }

    /// Cancels a running rewrite. False when there is none.
    fn cancel_rewrite(&self) -> bool {
        match &self.running {
            Some(running) if running.rewrite => {
                running.cancel();
                true
            }
            _ => false,
        }
    }
}
