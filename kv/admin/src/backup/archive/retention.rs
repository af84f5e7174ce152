//! Removes what is too old: a base with its cuts, once the next base is older than the time to
//! keep. So every moment within that time can be restored.

use super::Archive;
use super::objects::{BASES, CUTS, DATA};
use crate::backup::BackupError;

/// Removes all that no moment from `since_ms` on needs. `done` is the number below which an earlier
/// call has removed everything.
pub(super) async fn trim(
    archive: &Archive<'_>,
    since_ms: u64,
    done: &mut u64,
) -> Result<(), BackupError> {
    let bases = archive.numbers(BASES, 0).await?;
    let Some((&(mut first), later)) = bases.split_first() else {
        return Ok(());
    };
    for &number in later {
        match archive.index(BASES, number).await {
            Ok(base) if base.time_ms() <= since_ms => first = number,
            Ok(_) => break,
            Err(BackupError::Damaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    if first > *done {
        // Indexes go first, so that none names edits that are gone.
        for folder in [BASES, CUTS, DATA] {
            let names = archive.names(folder, 0).await?.into_iter();
            let old = names.filter_map(|(number, name)| (number < first).then_some(name));
            archive.delete(old.collect()).await?;
        }
        *done = first;
    }
    Ok(())
}
