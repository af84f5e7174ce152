//! Lists the moments of an archive that can be restored.

use super::complete::{Complete, readable};
use super::objects::CUTS;
use super::timeline::Timeline;
use super::{Archive, Index, Point, Stride};
use crate::backup::{BackupError, Report};
use futures_util::StreamExt;
use world::Boxed;

/// The outline of an archive. All is in the order of time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The first and the last cut of each run that has a base, and lacks no object.
    pub spans: Vec<(Point, Point)>,
    /// The number of bases.
    pub bases: usize,
    /// The largest falls of the number of keys, of each few hundred cuts.
    pub falls: Vec<Stride>,
    /// The longest times without a cut, and where the clocks went back, of each few hundred cuts.
    pub gaps: Vec<Stride>,
}

/// Reads the outline of an archive.
pub fn list<'a>(
    archive: &'a Archive<'a>,
    report: Report<'a>,
) -> Boxed<'a, Result<Listing, BackupError>> {
    Box::pin(async move {
        let complete = Complete::read(archive, report).await?;
        let (spans, mut points) = (complete.spans(), Vec::new());
        for (first, last) in &spans {
            let first = readable(archive.cut(*first).await, report)?;
            let both = first.zip(readable(archive.cut(*last).await, report)?);
            points.extend(both.map(|(first, last)| (first.point(), last.point())));
        }
        let within = |mut strides: Vec<Stride>| {
            let has = |stride: &Stride, (first, last): &(u64, u64)| {
                (*first..=*last).contains(&stride.before.number)
            };
            strides.retain(|stride| spans.iter().any(|span| has(stride, span)));
            strides.sort_by_key(|stride| stride.after.number);
            strides.dedup();
            strides
        };
        Ok(Listing {
            spans: points,
            bases: complete.bases.len(),
            falls: within(complete.falls),
            gaps: within(complete.gaps),
        })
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
        let spans = Complete::read(archive, report).await?.spans().into_iter();
        let numbers = Vec::from_iter(spans.flat_map(|(first, last)| first..=last));
        let timeline = Timeline { archive, numbers };
        for sequence in timeline.sequences().await? {
            let first = timeline.first_after(sequence, times_ms.0.saturating_sub(1));
            let mut indexes = archive.indexes(CUTS, sequence[first.await?..].to_vec());
            while let Some(read) = indexes.next().await {
                match readable(read, report)? {
                    Some(index) if index.time_ms() > times_ms.1 => break,
                    Some(index) => each(&index),
                    None => {}
                }
            }
        }
        Ok(())
    })
}
