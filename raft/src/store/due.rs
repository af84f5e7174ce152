//! How full the store is, and when a flush or a rewrite starts.

use super::engine::Store;
use super::options::Shortage;

/// How full the overlay is: 0 is empty, 1.0 is [`super::StoreOptions::overlay_bytes`], and it may
/// rise above. Appliers slow down gradually above 1.0.
pub type Pressure = f32;

/// Bytes that a flush may write for a row besides the row: a leaf page and the branch page above
/// it.
const ROW_PAGES: usize = 8 << 10;

/// No file of fewer bytes is rewritten, however short the disk is.
const LEAST_REWRITE: u64 = 256 << 10;

/// A rewrite is repeated only after flushes of this many times the live bytes, unless the file is
/// twice as large as allowed. Random overwrites alone keep a copy-on-write tree near twice its live
/// bytes, and copying it after every flush would cost more than it gains.
const REWRITE_AFTER: u64 = 4;

/// A state that is not much larger than the overlay is written anew by each flush of a full one.
/// Then its file holds three versions of each page, and redb grows it by doubling. So three flushes
/// after a rewrite it is up to this many times its live bytes again.
const CHURN: u64 = 8;
/// Such a file is rewritten only once in this many flushes of a full overlay.
const CHURN_FLUSHES: u64 = 32;

impl Store {
    /// Starts a flush if one is due, or if `force` is set and something is not durable. Otherwise
    /// starts a rewrite if one is due. Does nothing while another job changes generations. Never
    /// waits. True when a flush was started.
    pub fn maybe_flush(&mut self, force: bool) -> bool {
        if self.failed {
            return false;
        }
        if self.running.is_some() {
            // Flushes wait for a rewrite. It gives way before the overlay is full and stalls the
            // appliers.
            if self.memory() >= self.options.overlay_limit / 2 {
                self.give_way();
            }
            return false;
        }
        let due = force || self.rows.overlay_weight() >= self.flush_at();
        if due && self.is_behind() {
            self.start_flush();
            return true;
        }
        if self.rewrite_due() {
            self.start_rewrite();
        }
        false
    }

    /// Cancels a running rewrite, because a flush is urgent and would wait for it.
    pub fn give_way(&mut self) {
        if let Some(running) = &self.running
            && running.rewrite
        {
            world::mark!("store: a rewrite gives way to a flush");
            running.cancel();
            self.gave_way = true;
        }
    }

    /// Call it when no entries arrive. If everything is durable, a rewrite that was put off may
    /// start.
    pub fn rest(&mut self) {
        self.loaded = false;
        self.gave_way &= self.is_behind();
    }

    /// Sets how little free space the disk has. The less there is, the sooner files are rewritten.
    pub fn spare_room(&mut self, shortage: Shortage) {
        self.shortage = shortage;
        if shortage != Shortage::None {
            // A rewrite has freed nothing while a pin reads the old file.
            let base = self.rows.base.as_ref();
            let current = base.map(|base| base.generation.place.number);
            self.rows.pins.on_disk().close_except(current);
        }
    }

    /// See [`Pressure`].
    pub fn pressure(&self) -> Pressure {
        self.rows.overlay_weight() as f32 / self.options.overlay_bytes.max(1) as f32
    }

    /// The overlays are at their hard limit. Nothing may be applied before [`Store::done`] has
    /// returned for the running job.
    pub fn full(&self) -> bool {
        self.memory() >= self.options.overlay_limit
    }

    /// Bytes of both overlays.
    pub fn memory(&self) -> usize {
        self.rows.overlay_bytes() + self.rows.frozen.as_ref().map_or(0, |frozen| frozen.bytes())
    }

    /// The most bytes of disk that a flush of the current changes may take. redb writes pages anew,
    /// so a row far from the others costs a page of its own and the one above it. But there are not
    /// more pages than the file has.
    pub fn flush_cost(&self) -> usize {
        let bytes = self.rows.overlay_bytes();
        let all = usize::try_from(self.file_bytes).unwrap_or(usize::MAX);
        let changed = self.rows.overlay_rows() * ROW_PAGES;
        bytes + changed.min(all.saturating_add(bytes))
    }

    /// True when an applied entry is not durable yet.
    pub fn is_behind(&self) -> bool {
        self.applied.index > self.durable.index
    }

    /// Bytes of the overlay at which a flush is due.
    pub(super) fn flush_at(&self) -> usize {
        let share = match self.in_turn {
            true => 1.0,
            false => self.options.first_share,
        };
        (self.options.overlay_bytes as f32 * share) as usize
    }

    /// Files up to this many bytes are not worth a rewrite. On a small disk even a small file
    /// matters.
    fn least_rewrite(&self) -> u64 {
        let usual = self.options.rewrite_min_bytes;
        match self.shortage {
            Shortage::None => usual,
            Shortage::Short | Shortage::NearlyFull => usual.min(LEAST_REWRITE),
        }
    }

    /// True while the present load would undo a rewrite at once, and the disk can afford to wait.
    fn churns(&self) -> bool {
        let overlay = self.options.overlay_bytes as u64;
        self.loaded
            && self.shortage == Shortage::None
            && self.file_bytes <= CHURN * overlay.min(self.rows.totals.bytes)
            && self.flushed_bytes < CHURN_FLUSHES * overlay
    }

    /// True when the file is much larger than its rows and a copy would be smaller.
    pub(super) fn rewrite_due(&self) -> bool {
        if self.installing.strong_count() > 0
            || self.spooling.is_some()
            || self.wanted.is_some()
            || self.rows.base.is_none()
            || self.flushed_bytes == 0
            || self.file_bytes <= self.least_rewrite()
            || self.churns()
        {
            return false;
        }
        let live = self.rows.totals.bytes;
        // Small rows take more than their bytes even in a fresh file.
        let attainable = match self.fresh {
            Some((file, then)) if then > 0 => {
                live.max((u128::from(live) * u128::from(file) / u128::from(then)) as u64)
            }
            _ => live,
        };
        // A rewrite that gave way to a flush would have to give way again at once.
        let least_flushed = if self.gave_way { live } else { 0 };
        // In quarters of the attainable size. Free pages inside the file do not help a disk that is
        // nearly full.
        let much = match self.shortage {
            Shortage::None => 16,
            Shortage::Short => 8,
            Shortage::NearlyFull => 5,
        };
        (4 * self.file_bytes > much * attainable && self.flushed_bytes >= least_flushed)
            || (self.file_bytes > 2 * attainable && self.flushed_bytes >= REWRITE_AFTER * live)
    }
}
