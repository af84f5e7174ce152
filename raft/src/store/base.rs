//! The rows on disk, as of one manifest: parts, each a stack of runs.

use super::cold::Reach;
use super::current::{Current, Families, Manifest, PartEntry};
use super::family::Holes;
use super::runs::{Directory, Merged, Row, Run, Source, Span};
use super::stamp::Meta;
use super::sums::Sums;
use super::totals::HashedKey;
use super::{Stamp, StoreError};
use crate::measure::StoreMeasures;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The rows from a key up to the start of the next part. The first part has all keys before too.
#[derive(Clone, Default)]
pub(super) struct Part {
    pub(super) start: Bytes,
    /// The [`row_bytes`](super::runs::row_bytes) of the rows that no newer run hides.
    pub(super) live: u64,
    /// Oldest first.
    pub(super) runs: Vec<Arc<Run>>,
    /// The families that were dropped since some of these runs were written.
    pub(super) holes: Holes,
    /// The deletion markers that reads have passed in it, since all its runs were last merged.
    pub(super) passed_markers: Arc<AtomicU64>,
}

impl Part {
    /// The rows and deletion markers of a span in the runs from number `oldest` on.
    pub(super) fn read<'a>(&'a self, oldest: usize, span: Span<'a>) -> Merged<'a> {
        let read = |number: usize| -> Source<'a> {
            let run = &self.runs[number];
            match self.holes.around(span, number) {
                pieces if pieces.len() == 1 => run.read(pieces[0]),
                pieces => Box::new(pieces.into_iter().flat_map(move |piece| run.read(piece))),
            }
        };
        Merged::new((oldest..self.runs.len()).rev().map(read), span)
    }
}

/// The number of the part of a key; 0 if there is no part.
pub(super) fn part_of(parts: &[Part], key: &[u8]) -> usize {
    let before = parts.partition_point(|part| *part.start <= *key);
    before.saturating_sub(1)
}

/// A state on disk. It never changes, and its files stay while it exists. Dropping it may remove
/// files, which blocks.
#[derive(Default)]
pub(super) struct Base {
    pub(super) stamp: Stamp,
    pub(super) sums: Sums,
    /// In key order. None is without runs.
    pub(super) parts: Vec<Part>,
}

impl Base {
    /// Opens the runs of a manifest. One without `families` costs a read of all rows.
    pub(super) fn load(
        directory: &Directory,
        manifest: Manifest,
        families: Option<Families>,
    ) -> Result<Base, StoreError> {
        let (stamp, all) = manifest.meta.split();
        let mut base = Base {
            stamp,
            ..Base::default()
        };
        for PartEntry { start, live, runs } in manifest.parts {
            let open = |entry| Run::open(directory, entry).map(Arc::new);
            base.parts.push(Part {
                start,
                live,
                runs: runs.into_iter().map(open).collect::<Result<_, _>>()?,
                ..Part::default()
            });
        }
        let mut sums = Sums::default();
        match families {
            Some(Families { totals, holes }) => {
                sums = Sums::of(all, totals);
                for (part, holes) in base.parts.iter_mut().zip(holes) {
                    let insert = |(family, runs)| part.holes.insert(family, runs);
                    holes.into_iter().for_each(insert);
                }
            }
            None => {
                for row in base.rows_from(&[]) {
                    let (key, value) = row?;
                    sums.add(&key, &value);
                }
            }
        }
        sums.all = all;
        base.sums = sums;
        Ok(base)
    }

    /// Makes this the state that a start finds, in the place of `old`. Its runs must be synced.
    /// Those that only `old` has are removed with their last reader.
    pub(super) fn commit(&self, directory: &Directory, old: &Base) -> Result<(), StoreError> {
        let entry = |part: &Part| PartEntry {
            start: part.start.clone(),
            live: part.live,
            runs: part.runs.iter().map(|run| run.entry).collect(),
        };
        let manifest = Manifest {
            meta: Meta::new(self.stamp.clone(), self.sums.all),
            parts: self.parts.iter().map(entry).collect(),
        };
        let holes = self.parts.iter().map(|part| part.holes.iter().collect());
        let families = Families {
            totals: self.sums.families(),
            holes: holes.collect(),
        };
        // After an error a start may find either manifest, so the runs of both stay.
        self.runs().for_each(|run| run.set_listed(true));
        Current::V3(manifest, families).write(&directory.disk)?;
        let kept: std::collections::BTreeSet<u64> = self.runs().map(|run| run.entry.id).collect();
        let replaced = old.runs().filter(|run| !kept.contains(&run.entry.id));
        replaced.for_each(|run| run.set_listed(false));
        Ok(())
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.parts.iter().flat_map(|part| &part.runs)
    }

    /// Sets the gauges that describe the current state.
    pub(super) fn measure(&self, measures: &StoreMeasures) {
        measures.runs.set(self.runs().count() as u64);
        let index = |run: &Arc<Run>| run.entry.bytes - run.entry.index_at;
        measures.index_total.set(self.runs().map(index).sum());
    }

    /// Length of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.runs().map(|run| run.file_bytes).sum()
    }

    /// Length of the files that only readers of this state keep on the disk.
    pub(super) fn replaced_bytes(&self) -> u64 {
        let replaced = self.runs().filter(|run| !run.is_listed());
        replaced.map(|run| run.file_bytes).sum()
    }

    pub(super) fn get(
        &self,
        key: HashedKey<'_>,
        reach: Reach,
    ) -> Result<Option<Bytes>, StoreError> {
        let Some(part) = self.parts.get(part_of(&self.parts, key.bytes)) else {
            return Ok(None);
        };
        for run in part.runs.iter().skip(part.holes.hidden(key.bytes)).rev() {
            if let Some(found) = run.get(key, reach)? {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The rows and deletion markers of a span, without those of the `skipped` oldest runs of each
    /// part.
    pub(super) fn read<'a>(
        &'a self,
        span: Span<'a>,
        skipped: &'a dyn Fn(&Part) -> usize,
    ) -> impl Iterator<Item = Result<Row, StoreError>> + 'a {
        let mut parts = self.parts_of(span).iter();
        std::iter::from_fn(move || span.next(&mut parts)).flat_map(move |part| {
            part.read(skipped(part), span).inspect(|row| {
                if matches!(row, Ok((_, None))) {
                    part.passed_markers.fetch_add(1, Relaxed);
                }
            })
        })
    }

    /// The parts that may have rows of a span.
    pub(super) fn parts_of(&self, span: Span<'_>) -> &[Part] {
        let last = match span.to {
            [] => usize::MAX,
            to => part_of(&self.parts, to),
        };
        let end = last.saturating_add(1).min(self.parts.len());
        let first = part_of(&self.parts, span.from);
        self.parts.get(first..end).unwrap_or_default()
    }

    /// The rows from a key on.
    pub(super) fn rows_from<'a>(
        &'a self,
        from: &'a [u8],
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> + 'a {
        let rows = self.read(Span::new(from, &[]), &|_| 0);
        rows.filter_map(|row| row.map(|(key, value)| Some((key, value?))).transpose())
    }
}
