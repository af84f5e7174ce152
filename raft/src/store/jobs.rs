//! The jobs of a store: what each one does on the disk, and what its result changes.

use super::StoreError;
use super::base::Base;
use super::condemned::acquit;
use super::engine::{Done, Sizes, Store};
use super::files::remove;
use super::flush::flush;
use super::frozen;
use super::merge::Merger;
use super::plan::{Policy, Shape, plan};
use super::rows::Rows;
use super::running::{Outcome, Running};
use super::runs::Room;
use super::scrub::scrub;
use super::snapshot::Snapshot;
use crate::space::Claim;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use world::clock::now;

impl Store {
    /// The snapshot that is asked for, if what it must cover is durable.
    pub(super) fn take_snapshot(&mut self) -> Option<Snapshot> {
        let durable = self.rows.base.stamp.index;
        self.wanted.take_if(|wanted| *wanted <= durable)?;
        Some(Snapshot::of(&mut self.rows, self.options.chunk_bytes))
    }

    /// Starts the flush that a snapshot waits for, if any.
    pub(super) fn advance_snapshot(&mut self) {
        let waits = self.wanted > Some(self.rows.base.stamp.index);
        if waits && !self.failed && self.running.is_none() {
            self.start_flush();
        }
    }

    /// Freezes the overlay and writes it to new runs.
    pub(super) fn start_flush(&mut self) {
        let (due, cost) = (self.flush_at(), self.flush_cost() as u64);
        self.in_turn = (due..=due + due / 4).contains(&self.rows.overlay_bytes());
        let (stamp, sums) = (self.stamp(), self.rows.sums.clone());
        let rows = self.rows.overlay_rows();
        self.rows.freeze();
        let frozen = self.rows.frozen.begin_flush();
        self.loaded = frozen::bytes(&frozen) >= due;
        // Under load the next overlay gets as large, and a table that grows is copied.
        if self.loaded {
            self.rows.overlay.reserve(rows);
        }
        let (old, readers) = (self.rows.base.clone(), self.rows.pins.readers());
        let (directory, options) = (self.directory.clone(), self.options.clone());
        let work = move |_: &AtomicBool| {
            let free = directory.free()?;
            readers.make_way(free.saturating_sub(cost), options.reserve_bytes);
            let part_bytes =
                options.part_bytes_on(sums.all.bytes, free.saturating_add(old.bytes()));
            let base = Base {
                stamp,
                sums,
                parts: flush(&directory, &old, &frozen, part_bytes)?,
            };
            base.commit(&directory, &old)?;
            Ok(Outcome::Flushed(base, part_bytes))
        };
        self.running = Some(Running::start(self.disk(), false, work));
    }

    /// Merges the parts that `policy` and the free space allow.
    pub(super) fn start_merge(&mut self, shapes: Vec<Shape>, mut policy: Policy) {
        let (old, directory) = (self.rows.base.clone(), self.directory.clone());
        let (readers, reserve) = (self.rows.pins.readers(), self.options.reserve_bytes);
        let work = move |cancel: &AtomicBool| {
            readers.make_way(directory.free()?, reserve);
            let free = directory.free()?;
            let left = Claim::Merge.leaves(reserve, free);
            policy.room = free.saturating_sub(left);
            let merger = Merger {
                directory: &directory,
                room: Room::Leaving(left),
                part_bytes: policy.part_bytes,
                cancel,
            };
            let merges = plan(&shapes, policy);
            let merged = match merges.is_empty() || free < left {
                true => None,
                false => Some(merger.merge(&old, &merges)),
            };
            let parts = match merged {
                Some(Ok(Some(parts))) => parts,
                Some(Ok(None)) => return Ok(Outcome::PutOff),
                Some(Err(error)) if !error.is_full() => return Err(error),
                // Not a failure: the old runs stay in use.
                _ => {
                    world::mark!("store: no room for a merge");
                    return Ok(Outcome::PutOff);
                }
            };
            let base = Base {
                stamp: old.stamp.clone(),
                sums: old.sums.clone(),
                parts,
            };
            // An error stops the server, even if the disk is full: it is unknown which manifest a
            // start finds.
            base.commit(&directory, &old)?;
            Ok(Outcome::Merged(base))
        };
        self.running = Some(Running::start(self.disk(), true, work));
    }

    pub(super) fn may_scrub(&self) -> bool {
        self.scrubbing.is_none() && !self.failed
    }

    /// Verifies the next blocks. Also makes pins yield while no other job does.
    pub(super) fn start_scrub(&mut self) {
        self.scrub_due = now() + self.options.scrub_pause;
        if self.rows.base.parts.is_empty() && !self.rows.pins.readers().keep_space() {
            return;
        }
        let (base, pass, make_way) = (self.rows.base.clone(), self.scrub_at, self.make_way());
        let work = move |_: &AtomicBool| {
            make_way();
            scrub(&base, pass)
        };
        self.scrubbing = Some(Running::start(self.disk(), false, work));
    }

    /// Closes the pins whose space is needed.
    fn make_way(&self) -> impl FnOnce() + Send + use<> {
        let (readers, ledger) = (self.rows.pins.readers(), self.ledger().clone());
        let reserve = self.options.reserve_bytes;
        let merge_reserve = self.merge_reserve();
        move || {
            if readers.keep_space()
                && let Ok(free) = ledger.peek()
            {
                readers.make_way(free.saturating_sub(merge_reserve), reserve);
            }
        }
    }

    /// Takes over the result of a job that changes the state on disk. `None` if that job has only
    /// removed files.
    pub(super) fn take_over(
        &mut self,
        ended: Result<Outcome, StoreError>,
    ) -> Result<Option<Done>, StoreError> {
        let done = match ended.inspect_err(|_| self.failed = true)? {
            Outcome::Flushed(base, part_bytes) => {
                debug_assert!(base.stamp.index > self.rows.base.stamp.index);
                if self.installing.strong_count() > 0 {
                    world::mark!("store: a flush ends during an install");
                }
                self.part_bytes = part_bytes;
                let (frozen, limit) = (self.rows.frozen.end_flush(), self.options.cache_bytes);
                let evicted = Vec::from_iter(frozen.map(|layer| self.rows.cache.add(layer, limit)));
                let old = (self.replace(base), evicted);
                match self.lost.is_none() {
                    // Freeing a hundred thousand rows takes milliseconds, so another thread does.
                    true => {
                        let disk = self.disk().clone();
                        world::sync::spawn(async move { disk.job(move || drop(old)).await });
                    }
                    false => self.clean(old),
                }
                Done::Flushed
            }
            Outcome::Merged(base) => {
                world::mark!("store: runs are merged");
                let old = self.replace(base);
                self.clean(old);
                return Ok(None);
            }
            Outcome::Switched(base) => {
                world::mark!("store: an install replaces the state");
                self.applied = base.stamp.clone();
                let replaced = self.replace(base);
                let rows = Rows::new(self.rows.base.clone()).named(self.disk());
                let old = std::mem::replace(&mut self.rows, rows);
                self.clean((replaced, old));
                return Ok(None);
            }
            Outcome::PutOff => {
                self.may_merge = false;
                Done::Rewritten
            }
            Outcome::Cleaned => Done::Rewritten,
        };
        self.advance_snapshot();
        Ok(Some(done))
    }

    /// Reads from `base` from now on. Returns the base before it.
    fn replace(&mut self, base: Base) -> Arc<Base> {
        (self.sizes, self.may_merge) = (Sizes::of(&base), true);
        std::mem::replace(&mut self.rows.base, Arc::new(base))
    }

    /// Drops what a job has replaced, which removes its files, and those of a lost state. The next
    /// job waits for that, because it may need the space.
    fn clean(&mut self, old: impl Send + 'static) {
        let (directory, lost) = (self.directory.clone(), self.lost.take());
        let make_way = self.make_way();
        let work = move |_: &AtomicBool| {
            let disk = &directory.disk;
            drop(old);
            make_way();
            if let Some(lost) = lost {
                acquit(disk);
                remove(disk, &lost)?;
            }
            // Otherwise a power failure might bring files back, to a disk without space for them.
            let synced = disk.sync_dir("");
            synced.map_err(|e| StoreError::from_io(&disk.path(""), e))?;
            directory.free()?;
            Ok(Outcome::Cleaned)
        };
        self.running = Some(Running::start(self.disk(), false, work));
    }
}
