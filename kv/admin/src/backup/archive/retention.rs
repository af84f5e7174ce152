//! Removes what is too old: a base with its cuts, once the next base is older than the retention.
//! So every moment within that time can be restored.
//!
//! The age of a cut is the lesser of two: by the cluster's clocks, and by the time for which
//! archivers have run. The second comes from monotonic clocks, so no jump of a clock ages a cut.

use super::leases::Leases;
use super::lengths::Lengths;
use super::objects::{BASES, CUTS, DATA};
use super::timeline::Timeline;
use super::{Archive, Data, Index, moment};
use crate::backup::{BackupError, Progress, Report};
use crate::table::{count, time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use world::Boxed;

/// The retention of a new archive, and the least that one adopts which has stored none.
const DEFAULT: Duration = Duration::from_secs(7 * 86_400);

/// A moment by both measures of age, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Times {
    pub(super) clock_ms: u64,
    pub(super) run_ms: u64,
}

impl Times {
    pub(super) fn of(index: &Index) -> Times {
        let (clock_ms, run_ms) = (index.time_ms(), index.run_ms());
        Times { clock_ms, run_ms }
    }

    pub(super) fn after(self, time: Duration) -> Times {
        Times {
            clock_ms: self.clock_ms + time.as_millis() as u64,
            run_ms: self.run_ms + time.as_millis() as u64,
        }
    }

    fn age_at(self, now: Times) -> Duration {
        let by_clock = now.clock_ms.saturating_sub(self.clock_ms);
        Duration::from_millis(by_clock.min(now.run_ms.saturating_sub(self.run_ms)))
    }
}

/// The retention of an archive whose newest readable index is `newest`. If that has none, as in
/// release 0.5.0, it is the time that the archive spans.
pub(super) async fn stored(
    archive: &Archive<'_>,
    newest: Option<&Index>,
) -> Result<Duration, BackupError> {
    let Some(newest) = newest else {
        return Ok(DEFAULT);
    };
    if let Some(keep_ms) = newest.keep_ms {
        return Ok(Duration::from_millis(keep_ms));
    }
    for number in archive.numbers(BASES, 0).await? {
        if let Some(oldest) = BackupError::unless_damaged(archive.cut(number).await)? {
            let span = Duration::from_millis(newest.time_ms().saturating_sub(oldest.time_ms()));
            return Ok(span.max(DEFAULT));
        }
    }
    Ok(DEFAULT)
}

/// What one call has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The number of objects that it has removed.
    pub objects: usize,
    /// The retention that it has applied.
    pub keep: Duration,
    /// A restore or a verification is reading cuts that are too old, so those stay.
    pub is_held: bool,
    /// A base is damaged, so cuts before it stay that are too old.
    pub is_blocked: bool,
}

/// What retention remembers between its runs.
pub(super) struct Retention {
    leases: Leases,
    /// The bases by their numbers, with their edits unless the index is damaged.
    bases: BTreeMap<u64, (Times, Option<Data>)>,
    /// Those of them with an object that is damaged.
    damaged: BTreeSet<u64>,
    /// The number below which everything is removed.
    done: u64,
}

impl Retention {
    pub(super) fn new(leases: Leases) -> Retention {
        Retention {
            leases,
            bases: BTreeMap::new(),
            damaged: BTreeSet::new(),
            done: 0,
        }
    }

    /// Removes all that no moment within `keep` before `now` needs. It writes nothing, so it works
    /// on a full store.
    pub(super) async fn trim(
        &mut self,
        archive: &Archive<'_>,
        now: Times,
        keep: Duration,
        report: Report<'_>,
    ) -> Result<Pruned, BackupError> {
        let numbers = archive.numbers(BASES, 0).await?;
        self.read_bases(archive, &numbers).await?;
        let needed = self.leases.lowest(archive).await?;
        let may_be_first = |(number, (times, _)): &(&u64, &(Times, Option<Data>))| {
            **number > self.done && (times.age_at(now) >= keep || Some(*number) == numbers.first())
        };
        let mut candidates = Vec::from_iter(self.bases.iter().filter(may_be_first));
        let is_held = candidates
            .last()
            .is_some_and(|(last, _)| **last > needed.max(numbers[0]));
        candidates.retain(|(number, _)| **number <= needed);
        let mut pruned = Pruned {
            objects: 0,
            keep,
            is_held,
            is_blocked: false,
        };
        if candidates.is_empty() {
            return Ok(pruned);
        }
        // A base with an object that is missing or damaged needs those before it.
        let lengths = Lengths::list(archive, 0).await?;
        let (first, times) = loop {
            let Some((&number, &(times, data))) = candidates.pop() else {
                return Ok(pruned);
            };
            let is_oldest = number == numbers[0];
            if !self.damaged.contains(&number)
                && let Some(data) = data.filter(|data| lengths.check(archive, *data).is_ok())
                && (is_oldest || archive.is_intact(data).await?)
            {
                break (number, times);
            }
            pruned.is_blocked |= !is_oldest;
            if !is_oldest && self.damaged.insert(number) {
                report(Progress::Note(format!(
                    "warning: base {number} is damaged, so older cuts stay; `kvctl archive verify` \
                     names the object"
                )));
            }
        };
        let older = |names: Vec<(u64, String)>| {
            let old = names.into_iter().filter(|(number, _)| *number < first);
            Vec::from_iter(old.map(|(_, name)| name))
        };
        let bases = older(archive.names(BASES, 0).await?);
        let (cuts, data) = (
            older(archive.names(CUTS, 0).await?),
            older(archive.names(DATA, 0).await?),
        );
        // Before the first base is what a removal has left, or a whole cut that has lost its base.
        if times.age_at(now) < keep
            && !cuts.is_empty()
            && archive.bases_and_cuts().await?.0.first() != Some(&first)
        {
            return Ok(pruned);
        }
        let objects = bases.len() + cuts.len() + data.len();
        if objects > 0 {
            report(Progress::Retention(format!(
                "removing {} and {} before {}, since the retention is {}",
                count(cuts.len(), "cut"),
                count(bases.len(), "base"),
                moment::format(times.clock_ms),
                time(keep)
            )));
        }
        // Indexes go first, so that none names edits that are gone.
        pruned.objects = bases.len();
        archive.delete(bases).await?;
        if self.leases.lowest(archive).await? < first {
            pruned.is_held = true;
            return Ok(pruned);
        }
        archive.delete(cuts).await?;
        archive.delete(data).await?;
        (self.done, pruned.objects) = (first, objects);
        Ok(pruned)
    }

    async fn read_bases(
        &mut self,
        archive: &Archive<'_>,
        numbers: &[u64],
    ) -> Result<(), BackupError> {
        // Somebody has emptied the store, and the numbers begin anew.
        if numbers.first().is_none_or(|first| *first < self.done) {
            (self.bases, self.damaged, self.done) = Default::default();
        }
        (self.bases).retain(|number, _| numbers.binary_search(number).is_ok());
        for number in numbers {
            if self.bases.contains_key(number) {
                continue;
            }
            let base = BackupError::unless_damaged(archive.index(BASES, *number).await)?;
            let data = base.as_ref().map(|base| base.data);
            let dated = match base {
                Some(base) => Some(base),
                None => BackupError::unless_damaged(archive.index(CUTS, *number).await)?,
            };
            (self.bases).extend(dated.map(|index| (*number, (Times::of(&index), data))));
        }
        Ok(())
    }
}

/// Removes, without an archiver, what is older than `keep` or else than the archive's retention.
/// Ages count from the newest cut. The stored retention stays as it is.
pub fn prune<'a>(
    archive: &'a Archive<'a>,
    keep: Option<Duration>,
    report: Report<'a>,
) -> Boxed<'a, Result<Pruned, BackupError>> {
    Box::pin(async move {
        let mut archive = archive.with_first_patience();
        archive.control = None;
        let archive = &archive;
        let timeline = Timeline::of(archive).await?;
        let Some((_, newest)) = timeline.last_readable(&timeline.numbers).await? else {
            return Ok(Pruned::default());
        };
        let keep = match keep {
            Some(keep) => keep,
            None => stored(archive, Some(&newest)).await?,
        };
        let (mut retention, now) = (Retention::new(Leases::Dated), Times::of(&newest));
        retention.trim(archive, now, keep, report).await
    })
}

#[test]
fn a_cut_is_as_old_as_the_lesser_of_both_measures() {
    let times = |clock_ms, run_ms| Times { clock_ms, run_ms };
    for (now, age) in [((9000, 30), 20), ((105, 9000), 5), ((0, 9000), 0)] {
        let found = times(100, 10).age_at(times(now.0, now.1));
        assert_eq!(found, Duration::from_millis(age));
    }
}
