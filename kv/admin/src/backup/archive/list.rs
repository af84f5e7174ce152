//! Which moments an archive has. It reads indexes, and no edits.

use super::objects::{BASES, CUTS};
use super::{Archive, Index, Point, Stride};
use crate::backup::index::BLOCK;
use crate::backup::{BackupError, Progress, Report};
use futures_util::StreamExt;
use std::collections::BTreeSet;
use world::Boxed;

/// The outline of an archive. All is in the order of time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The first and the last cut of each run that has a base, and lacks no index.
    pub spans: Vec<(Point, Point)>,
    /// The number of bases.
    pub bases: usize,
    /// The largest falls of the number of keys, of each few hundred cuts.
    pub falls: Vec<Stride>,
    /// Likewise the longest times without a cut.
    pub gaps: Vec<Stride>,
}

/// The first and the last number of each span.
fn spans(bases: &[u64], cuts: &[u64]) -> Vec<(u64, u64)> {
    let mut spans: Vec<(u64, u64)> = Vec::new();
    for number in BTreeSet::from_iter(bases.iter().chain(cuts).copied()) {
        match spans.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ if bases.binary_search(&number).is_ok() => spans.push((number, number)),
            _ => {}
        }
    }
    spans
}

/// Reads an index. A damaged one is reported, and left out: the others are needed all the more.
fn readable(
    read: Result<Index, BackupError>,
    report: Report<'_>,
) -> Result<Option<Index>, BackupError> {
    match read {
        Err(error @ BackupError::Damaged { .. }) => {
            report(Progress::Note(error.to_string()));
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// Reads the outline of an archive.
pub fn list<'a>(
    archive: &'a Archive<'a>,
    report: Report<'a>,
) -> Boxed<'a, Result<Listing, BackupError>> {
    Box::pin(async move {
        let (bases, cuts) = (
            archive.numbers(BASES, 0).await?,
            archive.numbers(CUTS, 0).await?,
        );
        let mut listing = Listing {
            bases: bases.len(),
            ..Listing::default()
        };
        for (first, last) in spans(&bases, &cuts) {
            let mut points = Vec::from_iter(
                readable(archive.index(BASES, first).await, report)?.map(|base| base.point()),
            );
            let ends = (first + 1..=last).filter(|n| n % BLOCK == BLOCK - 1 || *n >= last - 1);
            let mut indexes = archive.indexes(CUTS, ends.collect());
            while let Some(read) = indexes.next().await {
                let Some(index) = readable(read, report)? else {
                    continue;
                };
                points.push(index.point());
                let is_within = |stride: &Stride| stride.before.number >= first;
                listing
                    .falls
                    .extend(index.falls.into_iter().filter(is_within));
                listing
                    .gaps
                    .extend(index.gaps.into_iter().filter(is_within));
            }
            listing
                .spans
                .extend(points.first().copied().zip(points.last().copied()));
        }
        for strides in [&mut listing.falls, &mut listing.gaps] {
            strides.sort_by_key(|stride| stride.after.number);
            strides.dedup();
        }
        Ok(listing)
    })
}

/// Hands each cut that can be restored, and whose time is within `times_ms`, to `each`, in order.
pub fn list_cuts<'a>(
    archive: &'a Archive<'a>,
    times_ms: (u64, u64),
    each: &'a mut (dyn FnMut(&Index) + Send),
    report: Report<'a>,
) -> Boxed<'a, Result<(), BackupError>> {
    Box::pin(async move {
        let (bases, cuts) = (
            archive.numbers(BASES, 0).await?,
            archive.numbers(CUTS, 0).await?,
        );
        let spans = spans(&bases, &cuts).into_iter();
        let mut numbers = Vec::from_iter(spans.flat_map(|(first, last)| first..=last));
        // Times rise with the numbers. An index that cannot be read only lets more be read.
        let (mut low, mut high) = (0, numbers.len());
        while low < high && times_ms.0 > 0 {
            let middle = (low + high) / 2;
            match readable(archive.index(CUTS, numbers[middle]).await, &drop)? {
                Some(index) if index.time_ms() < times_ms.0 => low = middle + 1,
                _ => high = middle,
            }
        }
        let mut indexes = archive.indexes(CUTS, numbers.split_off(low));
        while let Some(read) = indexes.next().await {
            match readable(read, report)? {
                Some(index) if index.time_ms() > times_ms.1 => break,
                Some(index) if index.time_ms() >= times_ms.0 => each(&index),
                _ => {}
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::spans;

    #[test]
    fn a_span_begins_with_a_base_and_ends_before_a_missing_cut() {
        assert_eq!(
            spans(&[2, 4, 9], &[1, 2, 3, 4, 5, 7, 8, 9, 10]),
            [(2, 5), (9, 10)]
        );
        assert_eq!(spans(&[], &[1, 2]), []);
    }
}
