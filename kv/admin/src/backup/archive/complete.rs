//! Which cuts have all their objects. It reads indexes and the lengths of objects, and no edits.

use super::lengths::Lengths;
use super::objects::{BASES, CUTS};
use super::{Archive, Index, Stride, moment};
use crate::backup::index::BLOCK;
use crate::backup::{BackupError, Progress, Report};
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};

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
pub(super) fn readable(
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

/// The numbers of the bases and cuts that have all their objects, and what is notable among them.
#[derive(Default)]
pub(super) struct Complete {
    pub(super) bases: Vec<u64>,
    cuts: BTreeSet<u64>,
    pub(super) falls: Vec<Stride>,
    pub(super) gaps: Vec<Stride>,
}

impl Complete {
    /// Reads every index, and reports each cut or base that is left out.
    pub(super) async fn read(
        archive: &Archive<'_>,
        report: Report<'_>,
    ) -> Result<Complete, BackupError> {
        let (bases, cuts) = archive.bases_and_cuts().await?;
        let lengths = Lengths::list(archive, 0).await?;
        let complete = |read: Result<Index, BackupError>| {
            let checked = |index: Index| lengths.check(archive, index.data).map(|()| index);
            readable(read.and_then(checked), report)
        };
        let (mut all, mut notable) = (Complete::default(), BTreeMap::new());
        let mut indexes = archive.indexes(BASES, bases);
        while let Some(read) = indexes.next().await {
            all.bases.extend(complete(read)?.map(|base| base.number));
        }
        let mut indexes = archive.indexes(CUTS, cuts);
        while let Some(read) = indexes.next().await {
            if let Some(cut) = complete(read)? {
                all.cuts.insert(cut.number);
                notable.insert(cut.number / BLOCK, (cut.falls, cut.gaps));
            }
        }
        for (falls, gaps) in notable.into_values() {
            all.falls.extend(falls);
            all.gaps.extend(gaps);
        }
        Ok(all)
    }

    pub(super) fn spans(&self) -> Vec<(u64, u64)> {
        spans(&self.bases, &Vec::from_iter(self.cuts.iter().copied()))
    }
}

/// Adds to the damage of a cut the nearest moments that do not need it, and have all their objects.
/// No moment is named that rests on one of the `damaged_bases`.
pub(super) async fn with_nearest(
    archive: &Archive<'_>,
    error: BackupError,
    number: u64,
    damaged_bases: &[u64],
) -> BackupError {
    let BackupError::Damaged { path, mut reason } = error else {
        return error;
    };
    let archive = &archive.with_first_patience();
    let complete = Box::pin(Complete::read(archive, &drop)).await;
    let mut complete = complete.unwrap_or_default();
    complete.bases.retain(|base| !damaged_bases.contains(base));
    let earlier = complete.spans().into_iter().rfind(|span| span.0 < number);
    let before = earlier.map(|(_, last)| last.min(number - 1));
    let after = complete.bases.iter().copied().find(|base| *base > number);
    for (which, nearest) in [
        ("last moment before", before),
        ("first moment after", after),
    ] {
        if let Some(nearest) = nearest
            && let Ok(cut) = archive.cut(nearest).await
        {
            reason += &format!(". The {which} it is {}", moment::format(cut.time_ms()));
        }
    }
    BackupError::Damaged { path, reason }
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
