//! Merges: write the rows of several runs into fewer, as [`super::plan`] has decided.
//!
//! A merge goes through its keys in *steps*, and flushes may add runs to its parts in between. Each
//! step reads the parts as they are then, so it takes along what was flushed ahead of the merge.
//! A flush writes the changes behind the merge into runs of their own, which it
//! [cuts](Merging::cut_after) where the new parts begin. Those runs are *carried* over as they are.
//! Nothing of a merge is in the manifest before its last step.

use super::base::{Part, part_of};
use super::filling::Filling;
use super::plan::Merge;
use super::runs::{Directory, Room, Run, RunWriter, Span, row_bytes};
use super::{Family, StoreError};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// A merge that has begun. Dropping it removes the files that it has written, which blocks.
pub(super) struct Merging {
    /// The start of its first part, and the number of its parts.
    start: Bytes,
    parts: usize,
    /// See [`Merge::oldest`].
    oldest: usize,
    /// The lowest key that it has not read.
    next: Vec<u8>,
    output: Output,
    /// Oldest first, each with what it has added to the live bytes of its part.
    carried: Vec<(Arc<Run>, i64)>,
}

enum Output {
    /// Of all runs. No older row is left that a deletion marker must hide.
    Parts(Filling),
    /// Of the newest runs. Deletion markers stay: they hide rows of the older ones.
    Run(RunWriter),
}

impl Merging {
    /// `part_bytes` is the row bytes of a usual part. Blocks.
    pub(super) fn begin(
        directory: &Directory,
        room: Room,
        part_bytes: u64,
        parts: &[Part],
        merge: &Merge,
    ) -> Result<Merging, StoreError> {
        let own = &parts[merge.parts.clone()];
        let live: u64 = own.iter().map(|part| part.live).sum();
        let output = match (merge.oldest, live / part_bytes) {
            (0, 0 | 1) => Output::Parts(Filling::new(directory, room, u64::MAX)),
            (0, pieces) => Output::Parts(Filling::new(directory, room, live / pieces)),
            _ => Output::Run(RunWriter::create(directory, room)?),
        };
        Ok(Merging {
            start: own[0].start.clone(),
            parts: own.len(),
            oldest: merge.oldest,
            next: Vec::new(),
            output,
            carried: Vec::new(),
        })
    }

    /// The numbers of its parts among the present ones.
    pub(super) fn range(&self, parts: &[Part]) -> Range<usize> {
        let first = part_of(parts, &self.start);
        debug_assert!(parts[first].start == self.start);
        first..first + self.parts
    }

    /// Whether dropping a family changes one of its parts. It cannot go on after that.
    pub(super) fn meets(&self, parts: &[Part], family: Family) -> bool {
        let own = self.range(parts);
        part_of(parts, family.start()) < own.end && own.start <= part_of(parts, &family.end())
    }

    /// Reads about so many further row bytes. Returns whether it has read all. Blocks.
    pub(super) fn step(&mut self, parts: &[Part], most: u64) -> Result<bool, StoreError> {
        let (from, mut read) = (self.next.clone(), 0);
        for part in &parts[self.range(parts)] {
            let mut rows = part.read(self.oldest, Span::new(&from, &[]));
            while let Some((key, value)) = rows.next().transpose()? {
                match (&mut self.output, value.as_deref()) {
                    (Output::Run(run), value) => run.add(&key, value)?,
                    (Output::Parts(filling), Some(value)) => filling.add(&key, value)?,
                    (Output::Parts(_), None) => {}
                }
                if read + rows.hidden_bytes() >= most {
                    self.next = [&key[..], &[0]].concat();
                    return Ok(false);
                }
                read += row_bytes(key.len(), value.map_or(0, |value| value.len()));
            }
            read += rows.hidden_bytes();
        }
        Ok(true)
    }

    /// The key before which a flush must end a run that begins with `key` in one of its parts.
    /// `None`: the key is ahead of the merge.
    pub(super) fn cut_after(&self, key: &[u8]) -> Option<Bytes> {
        let next_part = match &self.output {
            Output::Parts(filling) => filling.starts().skip(1).find(|start| key < &start[..]),
            Output::Run(_) => None,
        };
        let next = || Bytes::copy_from_slice(&self.next);
        (key < &self.next[..]).then(|| next_part.cloned().unwrap_or_else(next))
    }

    /// Takes in a run that a flush has [cut](Merging::cut_after), and that has added so many live
    /// bytes to its part.
    pub(super) fn carry(&mut self, run: Arc<Run>, added: i64) {
        world::mark!("store: a flush adds a run behind a merge");
        self.carried.push((run, added));
    }

    /// Replaces its parts by what it has written, in synced runs. It must have read all. Blocks.
    pub(super) fn finish(self, parts: &mut Vec<Part>) -> Result<(), StoreError> {
        let range = self.range(parts);
        let old = &parts[range.clone()];
        let new = match self.output {
            Output::Run(run) => {
                world::mark!("store: the newest runs of a part are merged");
                let mut part = old[0].clone();
                part.runs.splice(self.oldest.., [Arc::new(run.finish()?)]);
                part.runs
                    .extend(self.carried.into_iter().map(|(run, _)| run));
                part.holes.keep_below(self.oldest);
                vec![part]
            }
            Output::Parts(filling) => with_carried(filling.finish()?, self.start, self.carried),
        };
        let live = |parts: &[Part]| parts.iter().map(|part| part.live).sum::<u64>();
        world::check!(live(&new) == live(old), "a merge keeps the live bytes");
        if new.len() > 1 {
            world::mark!("store: a part is split");
        }
        parts.splice(range, new);
        Ok(())
    }
}

/// Puts the carried runs on the new parts, which take the place of those from `start` on.
fn with_carried(mut new: Vec<Part>, start: Bytes, carried: Vec<(Arc<Run>, i64)>) -> Vec<Part> {
    match new.first_mut() {
        // Only the first part of all can have keys before its start.
        Some(first) => first.start = start.min(first.start.clone()),
        None if carried.is_empty() => {}
        None => new.push(Part {
            start,
            ..Part::default()
        }),
    }
    for (run, added) in carried {
        let number = part_of(&new, run.first_key());
        new[number].live = new[number].live.saturating_add_signed(added);
        new[number].runs.push(run);
    }
    new
}
