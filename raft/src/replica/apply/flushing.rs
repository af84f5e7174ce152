//! When the state is flushed, and when applying has to wait for a flush.
//!
//! Two things grow between flushes: the rows in memory, and the log that a restart has to apply
//! again. Both have limits, which are lower on a short disk.

use super::events::APPLY_WINDOW_BYTES;
use super::reads::MAX_WAITING_READS;
use super::{Applier, MAX_RECEIVED};
use crate::log::SECTOR;
use crate::machine::Machine;
use crate::measure::Limit;
use crate::replica::error::Fatal;
use crate::replica::trace;
use world::clock::now;

/// A state has shrunk when it has lost its bytes divided by this.
const SHRUNK_PART: u64 = 64;

impl<M: Machine> Applier<M> {
    /// Whether nothing may be applied until a flush is complete: the overlay is at its hard limit,
    /// or the entries to be flushed fill the log. (If the same rows are written again and again,
    /// the overlay stays small and the log does not.)
    pub(super) fn must_wait(&self) -> bool {
        let unflushed = self.unflushed + self.in_flush;
        let much = unflushed >= self.longest_unflushed() || self.flush_space() >= 2;
        self.store.full() || (much && self.store.is_behind())
    }

    /// Bytes that may be applied before a flush must be complete; 0 if nothing may.
    pub(super) fn budget(&self) -> usize {
        let unflushed = self.unflushed + self.in_flush;
        let entries = self.longest_unflushed().saturating_sub(unflushed);
        let overlay = self.shared.options.store.overlay_limit;
        let rows = overlay.saturating_sub(self.store.memory());
        match self.must_wait() {
            true => 0,
            false => rows.min(entries).max(1),
        }
    }

    /// Tells the Raft task how many bytes it may propose, and measures for how long that is none.
    pub(super) fn publish_budget(&mut self) {
        let budget = match self.backpressure.holds_until() {
            Some(_) => 0,
            None => self.budget(),
        };
        self.shared.apply.publish_budget(budget);
        if budget == 0 {
            self.held_since.get_or_insert_with(now);
        } else if let Some(since) = self.held_since.take() {
            let (measures, held) = (&self.shared.measures, since.elapsed());
            measures.hit(Limit::Unflushed);
            measures.stalls.observe(held);
            measures.spikes.note("flush-stall", held);
        }
    }

    /// The space that the next flush takes, in multiples of the limit for it. A disk that is not
    /// short yet may have less left than a full overlay needs.
    fn flush_space(&self) -> usize {
        self.store.flush_cost() / self.shared.space.share()
    }

    /// Whether a flush is due although the overlay may be small: because of the log, of a short
    /// disk, or because entries wait for it.
    pub(super) fn flush_due(&self) -> bool {
        let log = self.unflushed >= self.flush_log_bytes() || self.records_fill_the_disk();
        log || self.flush_space() >= 1 || self.budget() == 0
    }

    /// Whether the entries since the last flush may take too much of a short disk. However small an
    /// entry is, one that arrives alone takes a sector of the log.
    fn records_fill_the_disk(&self) -> bool {
        let space = &self.shared.space;
        let entries = || self.store.applied_index() - self.store.durable().index;
        space.is_short() && entries() * SECTOR >= space.share() as u64
    }

    /// Bytes of entries after which the state is flushed; fewer on a short disk.
    fn flush_log_bytes(&self) -> usize {
        let shared = &self.shared;
        shared.space.within(shared.options.flush_log_bytes)
    }

    /// Limit for the bytes of entries that are applied and not durable.
    pub(super) fn longest_unflushed(&self) -> usize {
        let usual = self.shared.options.max_unflushed_bytes;
        usual.min(2 * self.shared.space.within(usual))
    }

    /// Flushes until something may be applied again.
    pub(super) async fn wait_for_flush(&mut self) -> Result<(), Fatal> {
        while self.must_wait() {
            world::mark!("apply: the overlay is at its hard limit");
            self.flush(true);
            let done = self.store.done().await?;
            self.done(done);
        }
        Ok(())
    }

    /// Whether so much was deleted since the last rest that it should leave the disk.
    pub(super) fn has_shrunk(&mut self) -> bool {
        let bytes = self.store.rows().bytes();
        self.most_bytes = self.most_bytes.max(bytes);
        let least = self.shared.options.store.merge_min_bytes;
        self.most_bytes - bytes > least.max(self.most_bytes / SHRUNK_PART)
    }

    /// Flushes the state, and lets the merges start that were put off.
    pub(super) fn rest(&mut self) {
        self.store.rest();
        self.flush(true);
        // Otherwise another job is running, and the next rest has to flush.
        if self.unflushed == 0 {
            (self.most_bytes, self.has_had_load) = (0, false);
        }
    }

    /// Starts a flush if the overlay is full enough, or if there is anything to flush and `force`
    /// is set. Does nothing while another job of the store runs.
    pub(super) fn flush(&mut self, force: bool) {
        self.trace_sizes();
        self.store.spare_room(self.shared.space.shortage());
        if self.store.maybe_flush(force) {
            self.in_flush = std::mem::take(&mut self.unflushed);
            self.flushing = Some(now());
        }
        let is_due = self.flushing.is_some() || self.store.is_flush_due(self.flush_due());
        self.backpressure.note_due(is_due, now());
    }

    /// Reports the sizes of what must not grow without bound to the simulation's checkers.
    fn trace_sizes(&self) {
        let options = &self.shared.options;
        let overlays = options.store.overlay_limit + 4 * APPLY_WINDOW_BYTES;
        let replies = 2 * options.max_reply_bytes + options.limits.max_frame;
        let unsent = self.shared.flow.replies().bytes();
        let sizes = [
            ("unsent replies", unsent, replies),
            ("overlays", self.store.memory(), overlays),
            ("waiting reads", self.waiting, MAX_WAITING_READS),
            ("received snapshots", self.received.len(), MAX_RECEIVED),
        ];
        trace::size(self.shared.site, &sizes);
    }
}
