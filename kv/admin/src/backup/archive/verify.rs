//! Reads all of an archive, and checks that its cuts lead from each base to the next. Checksums
//! alone would pass a cut that has forgotten a deletion.

use super::difference::is_same;
use super::merge::{Layer, Merger, check_link};
use super::objects::{BASES, CUTS, name};
use super::{Archive, Index, Store};
use crate::backup::{BackupError, Progress, Report};
use crate::table::shown_start;
use futures_util::TryStreamExt;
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
    (archive, aside): (&'a Archive<'a>, &'a dyn Store),
    report: Report<'a>,
) -> Boxed<'a, Result<Verified, BackupError>> {
    Box::pin(async move {
        let bases = archive.numbers(BASES, 0).await?;
        let (Some(&first), Some(&newest)) = (bases.first(), bases.last()) else {
            let why = "the archive has nothing to restore: its first cut is not complete";
            return Err(BackupError::Refused(why.to_owned()));
        };
        let last = archive.numbers(CUTS, newest).await?.pop().unwrap_or(newest);
        let mut verified = Verified {
            cuts: last - first + 1,
            bases: bases.len() as u64,
            times_ms: (u64::MAX, 0),
        };
        let (aside, mut fault) = (&archive.aside(aside), None);
        for (at, &base) in bases.iter().enumerate() {
            let next = bases.get(at + 1).copied();
            match check_chain(
                (archive, aside),
                (base, next.unwrap_or(last)),
                next.is_some(),
                report,
            )
            .await
            {
                Ok((from, to)) => verified.times_ms = (from.min(verified.times_ms.0), to),
                Err(error @ BackupError::Damaged { .. }) => {
                    let earlier = fault.replace(error).map(|error| error.to_string());
                    earlier
                        .into_iter()
                        .for_each(|note| report(Progress::Note(note)));
                }
                Err(error) => return Err(error),
            }
        }
        fault.map_or(Ok(verified), Err)
    })
}

/// Merges a base and the cuts up to `last`, which `has_base` or is the newest. Returns their times.
async fn check_chain(
    (archive, aside): (&Archive<'_>, &Archive<'_>),
    (first, last): (u64, u64),
    has_base: bool,
    report: Report<'_>,
) -> Result<(u64, u64), BackupError> {
    let mut cut = archive.index(BASES, first).await?;
    let (from_ms, mut layers) = (cut.time_ms(), vec![Layer::of(&cut)]);
    let mut cuts = archive.indexes(CUTS, (first + 1..=last).collect());
    while let Some(next) = cuts.try_next().await? {
        check_link(archive, &cut, &next)?;
        layers.push(Layer::of(&next));
        cut = next;
    }
    let base: Option<Index> = match has_base {
        true => Some(archive.index(BASES, last).await?),
        false => None,
    };
    let next_layers = Vec::from_iter(base.iter().map(Layer::of));
    let bytes = layers
        .iter()
        .chain(&next_layers)
        .map(|layer| layer.data.bytes);
    report(Progress::Stage("verifying", bytes.sum()));
    let merger = Merger {
        archive,
        aside,
        shards: cut.manifest.settings.shards,
        report,
    };
    let (mut merged, mut full) = (
        merger.merge(layers).await?,
        merger.merge(next_layers).await?,
    );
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
    merger.close(merged).await?;
    Ok((from_ms, cut.time_ms()))
}
