//! The jobs of a store: what each one does on the disk, and what its result changes.

use super::StoreError;
use super::base::Base;
use super::condemned::acquit;
use super::engine::{Done, Sizes, Store};
use super::files::remove;
use super::flush::flush;
use super::frozen;
use super::merge_job::MergeJob;
use super::plan::{Policy, Shape};
use super::rows::Rows;
use super::running::{Outcome, Running};
use super::runs::preload;
use super::scrub::scrub;
use super::snapshot::Snapshot;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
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
        let mut merging = self.merging.take();
        self.merge_jobs = 0;
        let work = move |_: &AtomicBool| {
            let mut free = directory.free()?;
            let mut dropped = frozen.iter().flat_map(|layer| layer.dropped.iter());
            let needs_its_space = free < cost + options.reserve_bytes;
            if let Some(ended) = merging.take_if(|merging| {
                needs_its_space || dropped.any(|(family, _)| merging.meets(&old.parts, family))
            }) {
                world::mark!("store: a flush ends a long merge");
                drop(ended);
                free = directory.free()?;
            }
            readers.make_way(free.saturating_sub(cost), options.reserve_bytes);
            let part_bytes =
                options.part_bytes_on(sums.all.bytes, free.saturating_add(old.bytes()));
            let base = Base {
                stamp,
                sums,
                parts: flush(
                    &directory,
                    &old,
                    &frozen,
                    part_bytes,
                    merging.as_deref_mut(),
                )?,
            };
            base.commit(&directory, &old)?;
            Ok(Outcome::Flushed(base, part_bytes, merging))
        };
        self.running = Some(Running::start(self.disk(), false, work));
    }

    /// Starts a job of the merges that `policy` and the free space allow.
    pub(super) fn start_merge(&mut self, shapes: Vec<Shape>, policy: Policy) {
        let job = MergeJob {
            directory: self.directory.clone(),
            old: self.rows.base.clone(),
            readers: self.rows.pins.readers(),
            reserve: self.options.reserve_bytes,
            shapes,
            policy,
            // Short merges and the steps of a long one take turns.
            may_be_short: self.merging.is_none() || self.merge_jobs % 2 == 1,
            long: self.merging.take(),
        };
        self.merge_jobs += 1;
        self.running = Some(Running::start(self.disk(), true, |cancel| job.run(cancel)));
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
        let (disk, pause) = (self.disk().clone(), self.options.scrub_pause);
        let unloaded = std::mem::take(&mut self.unloaded);
        let work = move |cancel: &AtomicBool| {
            make_way();
            let pass = scrub(&disk, &base, pass, pause)?;
            // The preload may take long, and must not keep runs that merges replace meanwhile.
            drop(base);
            preload(&unloaded, cancel).map(|()| pass)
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
            Outcome::Flushed(base, part_bytes, merging) => {
                debug_assert!(base.stamp.index > self.rows.base.stamp.index);
                if self.installing.strong_count() > 0 {
                    world::mark!("store: a flush ends during an install");
                }
                (self.part_bytes, self.merging) = (part_bytes, merging);
                self.rows.passed_markers.in_memory.store(0, Relaxed);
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
            Outcome::Stepped(merging) => {
                world::mark!("store: a long merge pauses");
                self.merging = Some(merging);
                Done::Rewritten
            }
            Outcome::Merged(base, merging) => {
                self.merging = merging;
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
        base.measure(self.measures());
        (self.sizes, self.may_merge) = (Sizes::of(&base), true);
        std::mem::replace(&mut self.rows.base, Arc::new(base))
    }

    /// Drops what a job has replaced, which removes its files, and those of a lost state. The next
    /// job waits for that, because it may need the space.
    pub(super) fn clean(&mut self, old: impl Send + 'static) {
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
