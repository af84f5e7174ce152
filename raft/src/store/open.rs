//! What a start finds on the disk: a state, none, or a lost one. Also removes unfinished files.

use super::base::Base;
use super::current::{CURRENT, Current, acquit, condemn};
use super::runs::{Directory, id_of};
use super::{StoreError, StoreOptions, former};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use world::disk::{Disk, Open};

/// A state that existed and cannot be used.
pub(super) struct Lost {
    pub(super) reason: String,
    /// They stay until their space is needed, or another state is current.
    pub(super) files: Vec<String>,
}

/// The names of all runs, and of all state files in the former format.
fn state_files(disk: &Disk) -> io::Result<Vec<String>> {
    let mut names = disk.list("")?;
    names.retain(|name| id_of(name).is_some() || former::generation_of(name).is_some());
    Ok(names)
}

fn unlisted(disk: &Disk, current: &Current) -> io::Result<Vec<String>> {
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

fn failed(disk: &Disk, error: io::Error) -> StoreError {
    StoreError::from_io(&disk.path(""), error)
}

/// Finds the state, converts it if it has the former format, and removes the files that earlier
/// runs left unfinished. Blocks.
pub(super) fn find(
    directory: &Directory,
    options: &StoreOptions,
) -> Result<Result<Base, Lost>, StoreError> {
    let disk = &directory.disk;
    // A killed process may have renamed `CURRENT` without this. A power failure could then bring
    // back the one before, whose stamp is lower and whose files are removed here.
    disk.sync_dir("").map_err(|e| failed(disk, e))?;
    let present = || state_files(disk).map_err(|e| failed(disk, e));
    let of_current = |reason: &str| format!("{}: {reason}", disk.path(CURRENT).display());
    let reason = match Current::read(disk)? {
        None if present()?.is_empty() => {
            // `CURRENT` exists before the first run does. Otherwise a crash while that one is
            // written would look like a lost `CURRENT`.
            Current::FRESH.write(disk)?;
            return Ok(Ok(Base::default()));
        }
        None => {
            // An empty one, so that the loss shows also when the other files are gone.
            let created = disk.open(CURRENT, Open::Create);
            created.map_err(|e| failed(disk, e))?;
            of_current("is missing")
        }
        Some(Err(reason)) => of_current(&reason),
        Some(Ok(current)) => {
            remove(
                disk,
                &unlisted(disk, &current).map_err(|e| failed(disk, e))?,
            )?;
            match load(directory, options, current)? {
                Ok(base) => return Ok(Ok(base)),
                Err(reason) => reason,
            }
        }
    };
    world::mark!("store: the state is lost");
    let files = present()?;
    Ok(Err(Lost { reason, files }))
}

/// Opens the state that `CURRENT` names. The inner error says why it is lost.
fn load(
    directory: &Directory,
    options: &StoreOptions,
    current: Current,
) -> Result<Result<Base, String>, StoreError> {
    if let Some(reason) = current.condemned(&directory.disk) {
        world::mark!("store: the state was condemned before the restart");
        return Ok(Err(reason));
    }
    let loaded = match current {
        Current::V1 { generation: 0, .. } => Ok(Base::default()),
        Current::V1 { generation, index } => former::convert(directory, options, generation, index),
        Current::V2(manifest) => Base::load(directory, manifest, None),
        Current::V3(manifest, families) => Base::load(directory, manifest, Some(families)),
    };
    match loaded {
        Ok(base) => {
            acquit(&directory.disk);
            Ok(Ok(base))
        }
        Err(error @ StoreError::Damaged { .. }) => Ok(Err(error.to_string())),
        Err(StoreError::Io { path, source }) if source.kind() == ErrorKind::NotFound => {
            Ok(Err(format!("{}: {source}", path.display())))
        }
        Err(error) => Err(error),
    }
}
