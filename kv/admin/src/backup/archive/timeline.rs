//! Finds cuts by their times.
//!
//! A cut has the time of the cluster's clocks, right or wrong. After those have gone back, the
//! times begin a new *sequence*. They rise within each, so each can be bisected.

use super::complete::with_nearest;
use super::{Archive, Index, moment};
use crate::backup::{BackupError, Progress, Report};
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
    /// The clocks were ahead at the cut before.
    is_ahead: bool,
}

impl Around {
    /// Greater for a better answer. A cut whose clocks were ahead has older data than its time
    /// says. One that the next has followed in time is better than one before a gap, which may be a
    /// jump of the clocks.
    fn rank(&self, at_ms: u64) -> Option<(bool, bool, bool, u64)> {
        let before = self.before.as_ref()?;
        let after = self.after.as_ref().and_then(|after| after.as_ref().ok());
        let is_followed = after.is_some_and(|after| before.is_close_to(after.time_ms()));
        let nearness = if is_followed { 0 } else { before.time_ms() };
        let is_exact = before.time_ms() == at_ms;
        Some((is_exact, !self.is_ahead, is_followed, nearness))
    }

    /// What an operator should know of this answer, if it is chosen or has that time too.
    fn warning(&self, at_ms: u64, is_chosen: bool) -> Option<String> {
        let cut = self.before.as_ref()?;
        let (number, time) = (cut.number, moment::format(cut.time_ms()));
        let ahead = match self.is_ahead {
            true => " while they were ahead",
            false => "",
        };
        match is_chosen {
            true => self.is_ahead.then(|| {
                format!("warning: cut {number} is older than {time}: the clocks were ahead")
            }),
            false => cut.is_close_to(at_ms).then(|| {
                format!(
                    "warning: the cluster's clocks have shown {} more than once. For cut {number}, \
                     which was made at that time{ahead}, give --at {time}",
                    moment::format(at_ms)
                )
            }),
        }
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
        let is_later = |cut: &Index| cut.time_ms() > time_ms;
        self.first_where(sequence, &is_later).await
    }

    /// The place of the first cut that is known to have a property, which all later ones have too.
    async fn first_where(
        &self,
        sequence: &[u64],
        has_it: &(dyn Fn(&Index) -> bool + Sync),
    ) -> Result<usize, BackupError> {
        let (mut low, mut high) = (0, sequence.len());
        while low < high {
            let middle = (low + high) / 2;
            match self.last_readable(&sequence[low..=middle]).await? {
                Some((place, index)) if has_it(&index) => high = low + place,
                _ => low = middle + 1,
            }
        }
        Ok(low)
    }

    /// The number of the cut at which the clocks jumped ahead in a sequence, if they went back
    /// about as far when the `next` began. A time without an archiver looks like a jump too, but
    /// nothing undoes it.
    async fn ahead_from(&self, sequence: &[u64], next: &[u64]) -> Result<Option<u64>, BackupError> {
        let first = self.first_where(next, &|_| true).await?;
        let first = self
            .last_readable(next.get(..=first).unwrap_or(&[]))
            .await?;
        let Some(((_, last), (_, first))) = self.last_readable(sequence).await?.zip(first) else {
            return Ok(None);
        };
        let back_ms = last.offset_ms() - first.offset_ms();
        let is_ahead = |cut: &Index| cut.offset_ms() > first.offset_ms() + back_ms / 2;
        let place = self.first_where(sequence, &is_ahead).await?;
        let before = self.last_readable(&sequence[..place]).await?;
        let after = self
            .last_readable(sequence.get(..=place).unwrap_or(&[]))
            .await?;
        Ok(before.zip(after).and_then(|((_, before), (_, after))| {
            let ahead_ms = after.offset_ms() - before.offset_ms();
            let is_undone = (back_ms / 2..=2 * back_ms).contains(&ahead_ms);
            is_undone.then_some(after.number)
        }))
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
            after => Ok(Around {
                before,
                after,
                is_ahead: false,
            }),
        }
    }

    async fn at(&self, at_ms: u64, report: Report<'_>) -> Result<Index, BackupError> {
        let (sequences, mut all) = (self.sequences().await?, Vec::new());
        for (place, sequence) in sequences.iter().enumerate() {
            let mut own = self.around(sequence, at_ms).await?;
            if let (Some(cut), Some(next)) = (&own.before, sequences.get(place + 1)) {
                let from = Box::pin(self.ahead_from(sequence, next)).await?;
                own.is_ahead = from.is_some_and(|from| cut.number >= from);
            }
            all.push(own);
        }
        let later = all
            .iter()
            .filter_map(|own| own.after.as_ref()?.as_ref().ok());
        let later = later.map(Index::time_ms).min().map(moment::format);
        // Of two equal answers the earlier is right: the clocks were behind at the other.
        let best = (0..all.len()).min_by_key(|place| Reverse(all[*place].rank(at_ms)));
        for (place, own) in all.iter().enumerate() {
            if let Some(warning) = own.warning(at_ms, Some(place) == best) {
                report(Progress::Note(warning));
            }
        }
        let Around { before, after, .. } = best.map(|best| all.remove(best)).unwrap_or_default();
        let is_newest = |cut: &Index| self.numbers.last() == Some(&cut.number);
        let why = match (before, after, later) {
            (Some(cut), ..) if cut.time_ms() == at_ms => return Ok(cut),
            (before, Some(Err(error)), _) => {
                let number = before.map_or(self.numbers[0], |cut| cut.number + 1);
                return Err(with_nearest(self.archive, error, number, &[]).await);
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
    report: Report<'a>,
) -> Boxed<'a, Result<Index, BackupError>> {
    Box::pin(async move {
        let timeline = Timeline::of(archive).await?;
        match (at_ms, timeline.numbers.last()) {
            (Some(at_ms), _) => timeline.at(at_ms, report).await,
            (None, Some(&newest)) => match archive.cut(newest).await {
                Ok(index) => Ok(index),
                Err(error) => Err(with_nearest(archive, error, newest, &[]).await),
            },
            (None, None) => Err(BackupError::Refused(
                "the archive cannot restore any moment: its first cut is not complete".to_owned(),
            )),
        }
    })
}
