//! The state files in a directory: which of them are in use, and their durable removal.

use super::StoreError;
use super::condemned::condemn;
use super::current::{Current, generation_of};
use super::runs::id_of;
use std::collections::BTreeSet;
use std::io;
use world::disk::Disk;

/// The names of all runs, and of all state files in the former format.
pub(super) fn state_files(disk: &Disk) -> io::Result<Vec<String>> {
    let mut names = disk.list("")?;
    names.retain(|name| id_of(name).is_some() || generation_of(name).is_some());
    Ok(names)
}

/// Those of them that are no part of the current state.
pub(super) fn unlisted(disk: &Disk, current: &Current) -> io::Result<Vec<String>> {
    let listed: BTreeSet<String> = current.files().into_iter().map(|(_, name)| name).collect();
    let mut names = state_files(disk)?;
    names.retain(|name| !listed.contains(name));
    Ok(names)
}

/// Names of state files that can be removed once the directory is synced: unfinished ones, and
/// those that others have replaced. None when `CURRENT` does not say which are in use. Blocks.
pub(crate) fn leftovers(disk: &Disk) -> io::Result<Vec<String>> {
    match Current::read(disk) {
        Ok(Some(Ok(current))) => unlisted(disk, &current),
        _ => Ok(Vec::new()),
    }
}

/// Removes the state, durably. Until another one is current, every start finds it lost. Blocks.
pub(crate) fn remove_state(disk: &Disk) -> Result<(), StoreError> {
    let Some(Ok(current)) = Current::read(disk)? else {
        return Ok(());
    };
    let (numbers, names): (Vec<u64>, Vec<String>) = current.files().into_iter().unzip();
    remove(disk, &names)?;
    // Only the reason that the next start gives.
    if let Some(number) = numbers.first() {
        condemn(disk, *number, "removed to make space for a snapshot");
    }
    Ok(())
}

/// Removes files durably. Otherwise a power failure might bring them back, to a disk without space
/// for them. Blocks.
pub(super) fn remove(disk: &Disk, names: &[String]) -> Result<(), StoreError> {
    if names.is_empty() {
        return Ok(());
    }
    for name in names {
        // It may be what is lost. The next start removes one that stays.
        let _ = disk.remove(name);
    }
    disk.sync_dir("").map_err(|e| failed(disk, e))
}

/// An error of the directory as a whole.
pub(super) fn failed(disk: &Disk, error: io::Error) -> StoreError {
    StoreError::from_io(&disk.path(""), error)
}
