//! Reads all of an archive, and checks that its cuts lead from each base to the next. Checksums
//! alone would pass a cut that has forgotten a deletion.

use super::difference::is_same;
use super::leases::while_reading;
use super::merge::{Merge, Merger, Route};
use super::objects::{BASES, CUTS, name};
use super::{Archive, Store};
use crate::backup::{BackupError, Progress, Report, Selection};
use crate::table::{count, shown_start};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use world::Boxed;

/// An archive that is intact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The number of its cuts.
    pub cuts: u64,
    /// That of its bases.
    pub bases: u64,
    /// The times of its oldest and its newest cut, milliseconds since 1970.
    pub times_ms: (u64, u64),
}

/// Checks every object that a restore may need. Of several faults, it reports all but the last as
/// notes. `aside` takes temporary objects.
pub fn verify<'a>(
    archive: &'a Archive<'a>,
    aside: &'a dyn Store,
    report: Report<'a>,
) -> Boxed<'a, Result<Verified, BackupError>> {
    Box::pin(async move {
        let merger = Merger {
            archive,
            aside: &archive.aside(aside),
            selection: &Selection::default(),
            report,
        };
        let needed = &AtomicU64::new(0);
        while_reading(
            archive,
            needed,
            report,
            Box::pin(check_all(&merger, needed)),
        )
        .await
    })
}

/// `needed` gets the number of the base that is being checked.
async fn check_all(merger: &Merger<'_>, needed: &AtomicU64) -> Result<Verified, BackupError> {
    let archive = merger.archive;
    let bases = archive.numbers(BASES, 0).await?;
    let Some(&newest) = bases.last() else {
        let why = "the archive has nothing to restore: its first cut is not complete";
        return Err(BackupError::Refused(why.to_owned()));
    };
    let cuts = archive.numbers(CUTS, 0).await?;
    let last = cuts.last().map_or(newest, |last| newest.max(*last));
    if let older @ 1.. = cuts.partition_point(|number| *number < bases[0]) {
        (merger.report)(Progress::Note(format!(
            "warning: {} before the first base are not verified. Retention is removing them, or the \
             index of their base is lost",
            count(older, "cut")
        )));
    }
    let (mut verified, mut fault) = (Verified::default(), archive.label_damage());
    for (at, &base) in bases.iter().enumerate() {
        needed.store(base, Relaxed);
        let next = bases.get(at + 1).copied();
        match check_chain(merger, base, next.unwrap_or(last), next.is_some()).await {
            Ok((from, to)) => {
                let from = if verified.bases == 0 {
                    from
                } else {
                    verified.times_ms.0
                };
                verified.cuts += next.unwrap_or(last + 1) - base;
                (verified.bases, verified.times_ms) = (verified.bases + 1, (from, to));
            }
            Err(error @ BackupError::Damaged { .. }) => {
                merger.discard_runs().await?;
                if !archive.has_removed(base).await?
                    && let Some(earlier) = fault.replace(error)
                {
                    (merger.report)(Progress::Note(earlier.to_string()));
                }
            }
            Err(error) => return Err(error),
        }
    }
    match fault {
        None if verified.bases == 0 => Err(BackupError::Unavailable(
            "retention has removed all that was to be verified".to_owned(),
        )),
        fault => fault.map_or(Ok(verified), Err),
    }
}

/// Merges a base and the cuts up to `last`, which `has_base` or is the newest. Returns their times.
async fn check_chain(
    merger: &Merger<'_>,
    first: u64,
    last: u64,
    has_base: bool,
) -> Result<(u64, u64), BackupError> {
    let archive = merger.archive;
    let mut route = Route::of(archive.index(BASES, first).await?);
    route.extend(archive, last).await?;
    let base = match has_base {
        true => Some(Route::of(archive.index(BASES, last).await?)),
        false => None,
    };
    let bytes = route.bytes() + base.as_ref().map_or(0, Route::bytes);
    (merger.report)(Progress::Stage("verifying", bytes));
    let mut merged = merger.merge(&route).await?;
    let mut full = match &base {
        Some(base) => merger.merge(base).await?,
        None => Merge::default(),
    };
    loop {
        let key = match (merged.next_record().await?, full.next_record().await?) {
            (None, None) => break,
            (Some(_), None) if !has_base => continue,
            (Some(one), Some(other)) if is_same(&one, &other) => continue,
            (one, other) => {
                let keys = one.into_iter().chain(other).map(|record| record.key);
                keys.min_by_key(|key| kv_machine::keys::Place::of(key))
            }
        };
        let key = shown_start(kv_redis::database::name(&key.unwrap_or_default()));
        let reason =
            format!("the cuts since base {first} lead to something else under the key {key}");
        return Err(archive.damaged(&name(BASES, last), reason));
    }
    Ok((route.from_ms, route.last.time_ms()))
}
