//! What a start finds on the disk: a state, none, or a lost one. Also removes unfinished files.

use super::base::Base;
use super::condemned::acquit;
use super::current::{CURRENT, Current};
use super::files::{failed, remove, state_files, unlisted};
use super::runs::Directory;
use super::{StoreError, StoreOptions, former};
use std::io::ErrorKind;
use world::disk::Open;

/// A state that existed and cannot be used.
pub(super) struct Lost {
    pub(super) reason: String,
    /// They stay until their space is needed, or another state is current.
    pub(super) files: Vec<String>,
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
