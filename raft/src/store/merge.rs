//! Merges: write the rows of several runs into fewer, as [`super::plan`] has decided.

use super::StoreError;
use super::base::{Base, Part};
use super::filling::Filling;
use super::plan::Merge;
use super::runs::{Directory, Room, RunWriter, Span};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Does merges.
pub(super) struct Merger<'a> {
    pub(super) directory: &'a Directory,
    pub(super) room: Room,
    /// Row bytes of a usual part.
    pub(super) part_bytes: u64,
    pub(super) cancel: &'a AtomicBool,
}

impl Merger<'_> {
    /// The parts of `base` after the merges, in synced runs. `None` when cancelled. Blocks.
    pub(super) fn merge(
        &self,
        base: &Base,
        merges: &[Merge],
    ) -> Result<Option<Vec<Part>>, StoreError> {
        let mut parts = base.parts.clone();
        for merge in merges.iter().rev() {
            let old = &base.parts[merge.parts.clone()];
            let new = match merge.oldest {
                0 => self.all_runs(old)?,
                oldest => vec![self.newest_runs(&old[0], oldest)?],
            };
            if self.is_cancelled() {
                return Ok(None);
            }
            parts.splice(merge.parts.clone(), new);
        }
        Ok(Some(parts))
    }

    fn is_cancelled(&self) -> bool {
        self.cancel.load(Ordering::Relaxed)
    }

    /// No older row is left that a deletion marker must hide. Keys before the first new part fall
    /// to the part before it, which has none of them.
    fn all_runs(&self, old: &[Part]) -> Result<Vec<Part>, StoreError> {
        let live: u64 = old.iter().map(|part| part.live).sum();
        let part_bytes = match live / self.part_bytes {
            0 | 1 => u64::MAX,
            pieces => live / pieces,
        };
        let mut filling = Filling::new(self.directory, self.room, part_bytes);
        let rows = old.iter().flat_map(|part| part.read(0, Span::default()));
        for row in rows.take_while(|_| !self.is_cancelled()) {
            if let (key, Some(value)) = row? {
                filling.add(&key, &value)?;
            }
        }
        let new = filling.finish()?;
        debug_assert!(self.is_cancelled() || new.iter().map(|part| part.live).sum::<u64>() == live);
        if new.len() > 1 {
            world::mark!("store: a part is split");
        }
        Ok(new)
    }

    /// Deletion markers stay: they hide rows of the older runs.
    fn newest_runs(&self, old: &Part, oldest: usize) -> Result<Part, StoreError> {
        world::mark!("store: the newest runs of a part are merged");
        let mut run = RunWriter::create(self.directory, self.room)?;
        let rows = old.read(oldest, Span::default());
        for row in rows.take_while(|_| !self.is_cancelled()) {
            let (key, value) = row?;
            run.add(&key, value.as_deref())?;
        }
        let mut part = old.clone();
        part.runs.splice(oldest.., [Arc::new(run.finish()?)]);
        part.holes.keep_below(oldest);
        Ok(part)
    }
}
