//! Finds cuts by their times.
//!
//! A cut has the time of the cluster's clocks, right or wrong. After those have gone back, the
//! times begin a new *sequence*. They rise within each, so each can be bisected.

use super::complete::with_nearest;
use super::{Archive, Index, moment};
use crate::backup::BackupError;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use world::Boxed;

/// The cuts with some numbers.
pub(super) struct Timeline<'a> {
    pub(super) archive: &'a Archive<'a>,
    /// In their order.
    pub(super) numbers: Vec<u64>,
}

/// What one sequence has around a time.
#[derive(Default)]
struct Around {
    /// The last cut up to that time.
    before: Option<Index>,
    /// The cut after that, or why it cannot be read.
    after: Option<Result<Index, BackupError>>,
}

impl Around {
    /// Greater for a better answer. A cut that the next has followed in time is better than one
    /// before a gap, which may be a jump of the clocks.
    fn rank(&self, at_ms: u64) -> Option<(bool, bool, u64)> {
        let before = self.before.as_ref()?;
        let after = self.after.as_ref().and_then(|after| after.as_ref().ok());
        let is_followed = after.is_some_and(|after| before.is_close_to(after.time_ms()));
        let nearness = if is_followed { 0 } else { before.time_ms() };
        Some((before.time_ms() == at_ms, is_followed, nearness))
    }
}

impl<'a> Timeline<'a> {
    /// All cuts from the oldest base on.
    pub(super) async fn of(archive: &'a Archive<'a>) -> Result<Timeline<'a>, BackupError> {
        let (bases, cuts) = archive.bases_and_cuts().await?;
        let numbers = Vec::from_iter(BTreeSet::from_iter([bases, cuts].concat()));
        Ok(Timeline { archive, numbers })
    }

    /// The last of some cuts whose index is intact, and its place among them.
    pub(super) async fn last_readable(
        &self,
        numbers: &[u64],
    ) -> Result<Option<(usize, Index)>, BackupError> {
        for (place, number) in numbers.iter().enumerate().rev() {
            if let Some(index) = BackupError::unless_damaged(self.archive.cut(*number).await)? {
                return Ok(Some((place, index)));
            }
        }
        Ok(None)
    }

    /// The numbers of each sequence, the oldest first.
    pub(super) async fn sequences(&self) -> Result<Vec<&[u64]>, BackupError> {
        let (mut rest, mut all) = (&self.numbers[..], Vec::new());
        while let Some(&last) = rest.last() {
            let index = self.last_readable(rest).await?;
            let first = index.map_or(0, |(_, index)| index.rising_since).min(last);
            let sequence;
            (rest, sequence) = rest.split_at(rest.partition_point(|number| *number < first));
            all.insert(0, sequence);
        }
        Ok(all)
    }

    /// The place of the first cut of a sequence that is known to be later than a time.
    pub(super) async fn first_after(
        &self,
        sequence: &[u64],
        time_ms: u64,
    ) -> Result<usize, BackupError> {
        let (mut low, mut high) = (0, sequence.len());
        while low < high {
            let middle = (low + high) / 2;
            match self.last_readable(&sequence[low..=middle]).await? {
                Some((place, index)) if index.time_ms() > time_ms => high = low + place,
                _ => low = middle + 1,
            }
        }
        Ok(low)
    }

    async fn around(&self, sequence: &[u64], at_ms: u64) -> Result<Around, BackupError> {
        let end = self.first_after(sequence, at_ms).await?;
        let before = self.last_readable(&sequence[..end]).await?;
        let before = before.map(|(_, index)| index);
        let next = before.as_ref().map_or(sequence[0], |cut| cut.number + 1);
        let after = match sequence.last().is_some_and(|last| next <= *last) {
            true => Some(self.archive.cut(next).await),
            false => None,
        };
        match after {
            Some(Err(error)) if !matches!(error, BackupError::Damaged { .. }) => Err(error),
            after => Ok(Around { before, after }),
        }
    }

    async fn at(&self, at_ms: u64) -> Result<Index, BackupError> {
        let mut all = Vec::new();
        for sequence in self.sequences().await? {
            all.push(self.around(sequence, at_ms).await?);
        }
        let later = all
            .iter()
            .filter_map(|own| own.after.as_ref()?.as_ref().ok());
        let later = later.map(Index::time_ms).min().map(moment::format);
        // Where the times of two sequences overlap, the earlier one is the safer answer.
        let best = all.into_iter().min_by_key(|own| Reverse(own.rank(at_ms)));
        let Around { before, after } = best.unwrap_or_default();
        let is_newest = |cut: &Index| self.numbers.last() == Some(&cut.number);
        let why = match (before, after, later) {
            (Some(cut), ..) if cut.time_ms() == at_ms => return Ok(cut),
            (before, Some(Err(error)), _) => {
                let number = before.map_or(self.numbers[0], |cut| cut.number + 1);
                return Err(with_nearest(self.archive, error, number).await);
            }
            (Some(cut), ..) if !is_newest(&cut) && cut.covers(at_ms) => return Ok(cut),
            (Some(cut), _, Some(later)) if !is_newest(&cut) => {
                let before = moment::format(cut.time_ms());
                format!("it has no cut between {before} and {later}")
            }
            (Some(cut), ..) => format!("its newest moment is {}", moment::format(cut.time_ms())),
            (None, _, Some(later)) => format!("its oldest moment is {later}"),
            (None, _, None) => "its first cut is not complete".to_owned(),
        };
        let at = moment::format(at_ms);
        Err(BackupError::Refused(format!(
            "the archive cannot restore {at}: {why}"
        )))
    }
}

/// Finds the last cut that is not later than `at_ms`, or else the newest of all.
pub fn find<'a>(
    archive: &'a Archive<'a>,
    at_ms: Option<u64>,
) -> Boxed<'a, Result<Index, BackupError>> {
    Box::pin(async move {
        let timeline = Timeline::of(archive).await?;
        match (at_ms, timeline.numbers.last()) {
            (Some(at_ms), _) => timeline.at(at_ms).await,
            (None, Some(&newest)) => match archive.cut(newest).await {
                Ok(index) => Ok(index),
                Err(error) => Err(with_nearest(archive, error, newest).await),
            },
            (None, None) => Err(BackupError::Refused(
                "the archive cannot restore any moment: its first cut is not complete".to_owned(),
            )),
        }
    })
}
