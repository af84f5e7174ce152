//! The jobs of a store: what each one does on the disk, and what its result changes.

use super::base::Base;
use super::chunk::HEADER;
use super::current::Current;
use super::direct::Readers;
use super::engine::{Done, Store};
use super::generation::{Place, commit_layer};
use super::layer::Layer;
use super::rewrite::rewrite;
use super::rows::Rows;
use super::running::{Outcome, Running};
use super::schema::Meta;
use super::scrub::{Pass, scrub};
use super::snapshot::{read_directly, spool};
use super::{Stamp, StoreError, Totals};
use std::sync::atomic::AtomicBool;
use world::clock::now;

impl Store {
    /// Starts the next job for the snapshot that is asked for, if any: a flush until the index it
    /// must cover is durable, then the spool. Without space for a spool, the snapshot is read from
    /// the state file itself.
    pub(super) fn advance_snapshot(&mut self) {
        let Some(wanted) = self.wanted else { return };
        if self.failed || self.spooling.is_some() {
            return;
        }
        match &self.rows.base {
            Some(base) if self.durable.index >= wanted => {
                // A view of its own, because the next flush replaces the store's view.
                let generation = base.generation.clone();
                let chunk_bytes = self.options.chunk_bytes.max(HEADER + 1);
                let sizes = (chunk_bytes, self.options.reserve_bytes);
                let work = move |cancel: &AtomicBool| {
                    let base = Base::view(generation)?;
                    match spool(&base, sizes, cancel) {
                        Err(error) if error.is_full() => {
                            world::mark!("store: no room for a spool");
                            read_directly(base, chunk_bytes).map(Some)
                        }
                        written => written,
                    }
                };
                self.spooling = Some(Running::start(&self.disk, false, work));
            }
            _ if self.running.is_none() => self.start_flush(),
            _ => {}
        }
    }

    /// Freezes the overlay and commits it to the current generation, or to a first one.
    pub(super) fn start_flush(&mut self) {
        let make_way = self.make_way();
        let due = self.flush_at();
        self.in_turn = (due..=due + due / 4).contains(&self.rows.overlay_weight());
        let stamp = self.stamp();
        let meta = Meta::new(stamp.clone(), self.rows.totals);
        let frozen = self.rows.freeze();
        self.loaded = frozen.weight() >= due;
        // Under load the next overlay gets as large, and a table that grows is copied.
        if self.loaded {
            self.rows.overlay.reserve(frozen.rows());
        }
        let cache = self.options.cache_bytes;
        let current = self.rows.base.as_ref().map(|base| base.generation.clone());
        let place = match &current {
            Some(generation) => generation.place.clone(),
            None => self.new_place(),
        };
        let work = move |_: &AtomicBool| {
            make_way();
            let generation = match current {
                Some(generation) => {
                    commit_layer(&generation, &frozen, &meta)?;
                    generation
                }
                None => {
                    // The first generation, or the first after a loss: complete, then current.
                    place.remove();
                    let generation = place.open(cache)?;
                    commit_layer(&generation, &frozen, &meta)?;
                    Current::write(&place.disk, place.number, stamp.index)?;
                    generation
                }
            };
            drop(frozen);
            let bytes = place.bytes()?;
            let base = Base::view(generation)?;
            Ok(Outcome::Flushed { base, stamp, bytes })
        };
        self.running = Some(Running::start(&self.disk, false, work));
    }

    /// Closes snapshots and pins that are read from the state file, if the next flush leaves the
    /// disk too little space with them.
    fn make_way(&self) -> impl FnOnce() + Send + use<> {
        let (readers, disk) = (self.readers.clone(), self.disk.clone());
        let (cost, reserve) = (self.flush_cost() as u64, self.options.reserve_bytes);
        let pins = self.rows.pins.on_disk();
        move || {
            if !pins.is_empty()
                && let Ok(free) = disk.free()
            {
                pins.yield_to_flush(free, cost, reserve);
            }
            if readers.are_open()
                && let Ok(free) = disk.free()
            {
                readers.make_way(free.saturating_sub(cost), reserve);
            }
        }
    }

    /// Copies the current generation into a new one.
    pub(super) fn start_rewrite(&mut self) {
        let Some(base) = self.rows.base.clone() else {
            return;
        };
        let place = self.new_place();
        let room = (self.options.reserve_bytes / 4, self.options.cache_bytes);
        let work = move |cancel: &AtomicBool| match rewrite(&base, place, room, cancel)? {
            Some(base) => Ok(Outcome::Rewritten {
                bytes: base.generation.place.bytes()?,
                totals: base.stamp()?.1,
                base,
            }),
            None => Ok(Outcome::Cancelled),
        };
        self.running = Some(Running::start(&self.disk, true, work));
    }

    pub(super) fn may_scrub(&self) -> bool {
        self.scrubbing.is_none() && !self.failed
    }

    /// Verifies the next blocks of the current generation.
    pub(super) fn start_scrub(&mut self) {
        self.scrub_due = now() + self.options.scrub_pause;
        let Some(base) = &self.rows.base else { return };
        let generation = base.generation.clone();
        let number = generation.place.number;
        let pass = match std::mem::take(&mut self.scrub_at) {
            (of, pass) if of == number => pass,
            _ => Pass::default(),
        };
        let work = move |_: &AtomicBool| Ok((number, scrub(&generation, pass)?));
        self.scrubbing = Some(Running::start(&self.disk, false, work));
    }

    pub(super) fn new_place(&mut self) -> Place {
        let place = Place::new(&self.disk, self.next);
        self.next += 1;
        place
    }

    /// Takes over the result of a job that changes generations. `None` when the job was cancelled.
    pub(super) fn take_over(
        &mut self,
        ended: Result<Outcome, StoreError>,
    ) -> Result<Option<Done>, StoreError> {
        let done = match ended.inspect_err(|_| self.failed = true)? {
            Outcome::Flushed { base, stamp, bytes } => {
                self.flushed(base, stamp, bytes);
                Some(Done::Flushed)
            }
            Outcome::Rewritten {
                base,
                totals,
                bytes,
            } => {
                world::mark!("store: the state file is rewritten");
                let old = self.rows.base.replace(base);
                self.clean(old, None);
                self.refreshed(bytes, totals);
                Some(Done::Rewritten)
            }
            Outcome::Switched {
                base,
                stamp,
                totals,
                bytes,
            } => {
                world::mark!("store: the generation is switched by an install");
                let old = std::mem::replace(&mut self.rows, Rows::new(Some(base), totals));
                self.applied = stamp.clone();
                self.durable = stamp;
                self.clean(old.base, Some(old.overlay));
                self.refreshed(bytes, totals);
                Some(Done::Rewritten)
            }
            Outcome::Cancelled => {
                self.flushed_bytes = 0;
                // Appliers that wait for the overlay wait for a flush, and nothing else starts one.
                let urgent = self.full() || self.gave_way;
                if urgent && self.is_behind() {
                    self.start_flush();
                }
                None
            }
        };
        self.advance_snapshot();
        Ok(done)
    }

    fn flushed(&mut self, base: Base, stamp: Stamp, bytes: u64) {
        debug_assert!(stamp.index > self.durable.index);
        if self.installing.strong_count() > 0 {
            world::mark!("store: a flush ends during an install");
        }
        self.rows.base = Some(base);
        self.durable = stamp;
        self.file_bytes = bytes;
        if let Some(frozen) = self.rows.frozen.take() {
            self.flushed_bytes += frozen.bytes() as u64;
            // Freeing a hundred thousand rows takes milliseconds, so another thread does it.
            let disk = self.disk.clone();
            tokio::spawn(async move { disk.job(move || drop(frozen)).await });
        }
        if !self.leftover.is_empty() {
            self.clean(None, None);
        }
    }

    /// Frees the old generation and overlay, and removes old files, in the background. Called when
    /// another generation is current.
    fn clean(&mut self, old: Option<Base>, overlay: Option<Layer>) {
        let mut places = std::mem::take(&mut self.leftover);
        places.extend(old.as_ref().map(|base| base.generation.place.clone()));
        // It would keep the space of the old file.
        let readers = match old {
            Some(_) => std::mem::take(&mut self.readers),
            None => Readers::default(),
        };
        let disk = self.disk.clone();
        let root = disk.clone();
        self.cleaning = Some(tokio::spawn(async move {
            let work = move || {
                readers.close();
                drop((overlay, old));
                places.iter().for_each(Place::remove);
                // Otherwise a power failure might bring the files back, to a disk without space for
                // them. The next start removes those that do come back.
                let _ = root.sync_dir("");
            };
            disk.job(work).await;
        }));
    }

    /// The generation is a fresh file of `bytes` bytes. `inside` counts the rows in it; the overlay
    /// may have deleted some of them since.
    fn refreshed(&mut self, bytes: u64, inside: Totals) {
        self.file_bytes = bytes;
        self.flushed_bytes = 0;
        self.gave_way = false;
        self.fresh = Some((bytes, inside.bytes));
    }
}
