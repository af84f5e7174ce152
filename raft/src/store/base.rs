//! The rows on disk, as of one manifest: parts, each a stack of runs.

use super::current::{Current, Manifest, PartEntry};
use super::runs::{Directory, Merged, Row, Run, Span};
use super::stamp::Meta;
use super::totals::HashedKey;
use super::{Stamp, StoreError, Totals};
use bytes::Bytes;
use std::sync::Arc;

/// The rows from a key up to the start of the next part. The first part has all keys before too.
#[derive(Clone, Default)]
pub(super) struct Part {
    pub(super) start: Bytes,
    /// The [`row_bytes`](super::runs::row_bytes) of the rows that no newer run hides.
    pub(super) live: u64,
    /// Oldest first.
    pub(super) runs: Vec<Arc<Run>>,
}

impl Part {
    /// The rows and deletion markers of a span in the runs from number `oldest` on.
    pub(super) fn read<'a>(&'a self, oldest: usize, span: Span<'a>) -> Merged<'a> {
        let newest_first = self.runs[oldest..].iter().rev();
        Merged::new(newest_first.map(|run| run.read(span)), span)
    }
}

/// A state on disk. It never changes, and its files stay while it exists. Dropping it may remove
/// files, which blocks.
#[derive(Default)]
pub(super) struct Base {
    pub(super) stamp: Stamp,
    pub(super) totals: Totals,
    /// In key order. None is without runs.
    pub(super) parts: Vec<Part>,
}

impl Base {
    /// Opens the runs of a manifest.
    pub(super) fn load(directory: &Directory, manifest: Manifest) -> Result<Base, StoreError> {
        let (stamp, totals) = manifest.meta.split();
        let mut parts = Vec::new();
        for PartEntry { start, live, runs } in manifest.parts {
            let open = |entry| Run::open(directory, entry).map(Arc::new);
            let runs = runs.into_iter().map(open).collect::<Result<_, _>>()?;
            parts.push(Part { start, live, runs });
        }
        Ok(Base {
            stamp,
            totals,
            parts,
        })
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
            meta: Meta::new(self.stamp.clone(), self.totals),
            parts: self.parts.iter().map(entry).collect(),
        };
        // After an error a start may find either manifest, so the runs of both stay.
        self.runs().for_each(|run| run.set_listed(true));
        Current::V2(manifest).write(&directory.disk)?;
        let kept: std::collections::BTreeSet<u64> = self.runs().map(|run| run.entry.id).collect();
        let replaced = old.runs().filter(|run| !kept.contains(&run.entry.id));
        replaced.for_each(|run| run.set_listed(false));
        Ok(())
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.parts.iter().flat_map(|part| &part.runs)
    }

    /// Length of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.runs().map(|run| run.entry.bytes).sum()
    }

    /// Length of the files that only readers of this state keep on the disk.
    pub(super) fn replaced_bytes(&self) -> u64 {
        let replaced = self.runs().filter(|run| !run.is_listed());
        replaced.map(|run| run.entry.bytes).sum()
    }

    /// The number of the part of a key; 0 if there is no part.
    pub(super) fn part_of(&self, key: &[u8]) -> usize {
        let before = self.parts.partition_point(|part| *part.start <= *key);
        before.saturating_sub(1)
    }

    pub(super) fn get(&self, key: HashedKey<'_>) -> Result<Option<Bytes>, StoreError> {
        let Some(part) = self.parts.get(self.part_of(key.bytes)) else {
            return Ok(None);
        };
        for run in part.runs.iter().rev() {
            if let Some(found) = run.get(key)? {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The rows and deletion markers of a span.
    pub(super) fn read<'a>(
        &'a self,
        span: Span<'a>,
    ) -> impl Iterator<Item = Result<Row, StoreError>> + 'a {
        let last = match span.to {
            [] => usize::MAX,
            to => self.part_of(to),
        };
        let end = last.saturating_add(1).min(self.parts.len());
        let mut parts = self.part_of(span.from)..end;
        std::iter::from_fn(move || span.next(&mut parts))
            .flat_map(move |number| self.parts[number].read(0, span))
    }

    /// The rows from a key on.
    pub(super) fn rows_from<'a>(
        &'a self,
        from: &'a [u8],
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> + 'a {
        let rows = self.read(Span {
            from,
            ..Span::default()
        });
        rows.filter_map(|row| row.map(|(key, value)| Some((key, value?))).transpose())
    }
}
