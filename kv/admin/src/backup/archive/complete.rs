//! Which cuts have all their objects. It reads indexes and the names of objects, and no edits.

use super::objects::{BASES, CUTS, DATA};
use super::{Archive, Data, Index, Stride, moment};
use crate::backup::index::{BLOCK, name_hash};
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

/// The names of the objects with edits, by their numbers.
struct Listed(BTreeMap<u64, BTreeSet<String>>);

impl Listed {
    /// Whether it has all objects of some edits. It reports the first that is missing.
    fn has_all(&self, archive: &Archive<'_>, data: Data, report: Report<'_>) -> bool {
        let own = self.0.get(&data.number);
        let missing = (data.names()).find(|name| own.is_none_or(|own| !own.contains(name)));
        if let Some(name) = &missing {
            let error = archive.damaged(name, "it is missing");
            report(Progress::Note(error.to_string()));
        }
        missing.is_none()
    }

    /// Whether the objects after one cut, up to a later one, are those that the two have summed up
    /// and these `others`.
    fn fits(&self, (before, last): (&Index, &Index), others: &BTreeSet<String>) -> bool {
        let names = self.0.range(before.number + 1..=last.number);
        let names = names.flat_map(|(_, names)| names.difference(others));
        let sum = |from| names.fold(from, |sum: u32, name| sum.wrapping_add(name_hash(name)));
        before.names_sum.is_some() && before.names_sum.map(sum) == last.names_sum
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
    /// Reads the last index of each block, and the others only if the names of its objects are not
    /// as that says.
    pub(super) async fn read(
        archive: &Archive<'_>,
        report: Report<'_>,
    ) -> Result<Complete, BackupError> {
        // The indexes first: their edits were written before them.
        let ((bases, cuts), mut listed) =
            (archive.bases_and_cuts().await?, Listed(BTreeMap::new()));
        for (number, name) in archive.names(DATA, 0).await? {
            listed.0.entry(number).or_default().insert(name);
        }
        let (mut all, mut of_bases) = (Complete::default(), BTreeSet::new());
        let mut indexes = archive.indexes(BASES, bases);
        while let Some(read) = indexes.next().await {
            let base = readable(read, report)?;
            if let Some(base) = base.filter(|base| listed.has_all(archive, base.data, report)) {
                all.bases.push(base.number);
                of_bases.extend(base.data.names());
            }
        }
        let blocks = Vec::from_iter(cuts.chunk_by(|one, other| one / BLOCK == other / BLOCK));
        let ends = Vec::from_iter(blocks.iter().filter_map(|block| block.last().copied()));
        let (mut ends, mut before) = (archive.indexes(CUTS, ends), None::<Index>);
        for block in blocks {
            let end = ends.next().await.expect("each block has an end");
            let mut end = BackupError::unless_damaged(end)?;
            let fits = |(before, end): (&Index, &Index)| {
                end.number - before.number == block.len() as u64
                    && listed.fits((before, end), &of_bases)
            };
            if before.as_ref().zip(end.as_ref()).is_some_and(fits) {
                all.cuts.extend(block);
            } else {
                let mut indexes = archive.indexes(CUTS, block.to_vec());
                while let Some(read) = indexes.next().await {
                    let Some(cut) = readable(read, report)? else {
                        continue;
                    };
                    let is_complete = listed.has_all(archive, cut.data, report);
                    all.cuts.extend(is_complete.then_some(cut.number));
                    end = Some(cut);
                }
            }
            all.falls.extend(end.iter().flat_map(|end| &end.falls));
            all.gaps.extend(end.iter().flat_map(|end| &end.gaps));
            before = end;
        }
        Ok(all)
    }

    pub(super) fn spans(&self) -> Vec<(u64, u64)> {
        spans(&self.bases, &Vec::from_iter(self.cuts.iter().copied()))
    }
}

/// Adds to the damage of a cut the nearest moments that do not need it, and have all their objects.
pub(super) async fn with_nearest(
    archive: &Archive<'_>,
    error: BackupError,
    number: u64,
) -> BackupError {
    let BackupError::Damaged { path, mut reason } = error else {
        return error;
    };
    let complete = Box::pin(Complete::read(archive, &drop)).await;
    let complete = complete.unwrap_or_default();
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
