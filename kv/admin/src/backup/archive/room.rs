//! Checks before an extraction that its backup and its temporary runs will fit.

use super::merge::{Merger, Route};
use super::stream::selected_share;
use crate::backup::BackupError;
use crate::table::size;
use world::disk::Disk;

/// Most objects of a base that are read to estimate the share of a selection.
const SAMPLES: u64 = 8;

/// Fails if the selected keys of a route do not fit. If only they fit, it sets their share.
pub(super) async fn check(
    merger: &Merger<'_>,
    route: &mut Route,
    disk: &Disk,
) -> Result<(), BackupError> {
    let directory = disk.clone();
    let free = disk.job(move || directory.free()).await?;
    let free_aside = merger.aside.free().await.unwrap_or(free);
    let refusal = |route: &Route| {
        let (place, free, bytes) = match (route.backup_bytes(), route.run_bytes()) {
            (backup, _) if backup > free => (disk.path("").display().to_string(), free, backup),
            (_, runs) if runs > free_aside => (merger.aside.url(), free_aside, runs),
            _ => return None,
        };
        Some(BackupError::Refused(format!(
            "{place} has {} free, and the backup of that moment needs about {}",
            size(free),
            size(bytes)
        )))
    };
    // Keys are sorted by their hashes, so each object is a sample. The least share counts: one
    // large key may fill an object, and must not be taken for the whole base.
    let base = route.layers[0].data;
    let samples = match merger.selection.has_all() {
        true => 0,
        false => base.objects.min(SAMPLES),
    };
    // Without a sample, only a restore of all keys is known to need the room.
    if samples == 0 && !merger.selection.has_all() {
        return Ok(());
    }
    for sample in 0..samples {
        if refusal(route).is_none() {
            break;
        }
        let piece = sample * base.objects / samples;
        let share = selected_share(merger.archive, base, piece, merger.selection).await?;
        route.share = route.share.min(share);
    }
    refusal(route).map_or(Ok(()), Err)
}
