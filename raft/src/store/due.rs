//! How full the store is, and when a flush or a merge starts.

use super::engine::Store;
use super::frozen;
use super::plan::{self, MARKER_COST, Policy, Shape};
use crate::space::policy::Shortage;
use std::sync::atomic::Ordering::Relaxed;

/// Bytes that a file may take of the disk besides its contents.
const PAGE: usize = 4 << 10;

/// So many dead bytes are not worth a merge, however short the disk is.
const LEAST_SLACK: u64 = 16 << 10;

/// For its syncs, even a small flush costs as much as writing so many bytes.
const LEAST_FLUSH_COST: u64 = 1 << 20;

impl Store {
    /// Starts a flush if [one is due](Store::is_flush_due), and otherwise a job of merges if one is
    /// due. Merges that have a backlog come first. Does nothing while another job changes the state
    /// on disk. Never waits. True when a flush was started.
    pub fn maybe_flush(&mut self, force: bool) -> bool {
        if self.failed || self.running.is_some() {
            return false;
        }
        let flushes = self.is_flush_due(force);
        let passed = self.rows.passed_markers.all.get_mut();
        if *passed * MARKER_COST >= self.options.merge_min_bytes {
            (*passed, self.may_merge) = (0, true);
        }
        if self.may_merge || self.merging.is_some() {
            let (shapes, policy) = (self.shapes(), self.policy());
            let busy = (self.merging.as_ref()).map(|long| long.range(&self.rows.base.parts));
            let backlog = plan::backlog(&shapes, policy, busy.as_ref());
            self.measures().merge_backlog.set(backlog);
            // On a short disk a long merge ends first, because it takes space until then.
            let must_end = busy.is_some() && self.shortage != Shortage::None;
            if !flushes || must_end || self.merge_jobs < backlog {
                self.may_merge = busy.is_some() || !plan::plan(&shapes, policy, None).is_empty();
                if self.may_merge {
                    self.start_merge(shapes, policy);
                    return false;
                }
            }
        }
        if flushes {
            self.start_flush();
        }
        flushes
    }

    /// Whether something is not durable, and `force` is set, the overlay is full, or its deletion
    /// markers have cost reads as much as the flush of a full one does.
    pub fn is_flush_due(&self, force: bool) -> bool {
        let passed = self.rows.passed_markers.in_memory.load(Relaxed) * MARKER_COST;
        let slows_reads = passed >= LEAST_FLUSH_COST.max(self.options.overlay_bytes as u64);
        let is_full = self.rows.overlay_bytes() >= self.flush_at() || self.rows.frozen.are_many();
        (force || is_full || slows_reads) && self.is_behind()
    }

    /// Call it when no entries arrive. Merges that were put off may start.
    pub fn rest(&mut self) {
        self.loaded = false;
        self.may_merge = true;
    }

    /// Sets how little free space the disk has. The less there is, the sooner parts are merged.
    pub fn spare_room(&mut self, shortage: Shortage) {
        self.may_merge |= self.shortage != shortage;
        self.shortage = shortage;
    }

    /// The overlays are at their hard limit. Nothing may be applied before [`Store::done`] has
    /// returned for the running job.
    pub fn full(&self) -> bool {
        self.memory() >= self.options.overlay_limit
    }

    /// Bytes of all overlays.
    pub fn memory(&self) -> usize {
        self.rows.overlay_bytes() + frozen::bytes(self.rows.frozen.flushing())
    }

    /// The most bytes of disk that a flush of the current changes may take: the rows, and a file
    /// for each part that they fall into.
    pub fn flush_cost(&self) -> usize {
        let files = self.rows.overlay_rows().min(self.rows.base.parts.len() + 1);
        self.rows.overlay_bytes() + files * PAGE
    }

    /// Bytes that must stay free besides the reserve, so that every part can be merged. Otherwise
    /// deletions would free nothing on a full disk.
    pub fn merge_reserve(&self) -> u64 {
        let reserved = self.options.reserve_bytes / 2;
        self.sizes.largest_merge.saturating_sub(reserved)
    }

    /// True when an applied entry is not durable yet.
    pub fn is_behind(&self) -> bool {
        self.applied.index > self.rows.base.stamp.index
    }

    /// Bytes of the overlay at which a flush is due.
    pub(super) fn flush_at(&self) -> usize {
        let share = match self.in_turn {
            true => 1.0,
            false => self.options.first_share,
        };
        (self.options.overlay_bytes as f32 * share) as usize
    }

    fn shapes(&self) -> Vec<Shape> {
        self.rows.base.parts.iter().map(Shape::of).collect()
    }

    /// The job that merges looks at the room.
    fn policy(&self) -> Policy {
        let usual = self.options.merge_min_bytes;
        let (dead_divisor, slack) = match self.shortage {
            // Otherwise a state that is little larger than the overlay is merged after each flush.
            Shortage::None if self.loaded => (3, usual.max(2 * self.options.overlay_bytes as u64)),
            Shortage::None => (3, usual),
            Shortage::Short => (8, usual.min(LEAST_SLACK)),
            Shortage::NearlyFull => (64, usual.min(LEAST_SLACK)),
        };
        Policy {
            part_bytes: self.part_bytes,
            dead_divisor,
            slack,
            room: u64::MAX,
            step_bytes: self.options.merge_step_bytes(),
        }
    }
}
