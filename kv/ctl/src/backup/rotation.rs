//! The directory that `backup --rotate` fills: finds its newest backup, and removes the older ones.

use super::utc;
use crate::Io;
use kv_admin::backup::BackupError;
use kv_admin::backup::manifest::{FINISHED, Manifest, Part, UNFINISHED};
use std::path::{Path, PathBuf};
use world::disk::Disk;

/// The newest finished backup in `parent`. `None`: it has none, or is a backup itself.
pub(super) fn newest(parent: &Path) -> Option<PathBuf> {
    let entries = std::fs::read_dir(parent).ok()?.flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let is_finished = |name: &str| parent.join(name).join(FINISHED).exists();
    newest_of(names.collect(), is_finished).map(|name| parent.join(name))
}

fn newest_of(names: Vec<String>, is_finished: impl Fn(&str) -> bool) -> Option<String> {
    if names.iter().any(|name| name == FINISHED) {
        return None;
    }
    let dated = names.into_iter().filter(|name| utc::is_compact(name));
    dated.filter(|name| is_finished(name)).max()
}

/// Removes backups in `parent` that are older than the one just taken, which is in `newest`, so
/// that `keep` finished ones are left. Those of other clusters stay, and so does all that `backup`
/// has not written. A failure is a warning: the backup has succeeded.
pub(super) fn remove_older(
    parent: &Path,
    newest: &Path,
    taken: &Manifest,
    keep: usize,
    io: &mut Io<'_>,
) {
    let names = match Disk::real(parent).and_then(|disk| disk.list("")) {
        Ok(names) => names,
        Err(error) => return io.note(format_args!("warning: no backup is removed: {error}")),
    };
    let named = names.iter().rev().filter(|name| utc::is_compact(name));
    let older = named.map(|name| parent.join(name));
    let mut kept = 1;
    for dir in older.filter(|dir| dir.as_path() < newest && dir.is_dir()) {
        match retire(&dir, taken.cluster, &mut kept, keep) {
            Ok(true) => io.note(format_args!("removed {}", dir.display())),
            Ok(false) => {}
            Err(error) => io.note(format_args!("warning: {} stays: {error}", dir.display())),
        }
    }
}

/// Counts a backup as kept, or removes it. Returns whether it was removed.
fn retire(dir: &Path, cluster: u128, kept: &mut usize, keep: usize) -> Result<bool, BackupError> {
    let disk = Disk::real(dir)?;
    let finished = Manifest::read(&disk, FINISHED)?;
    let unfinished = Manifest::read(&disk, UNFINISHED)?;
    let mut manifests = finished.iter().chain(&unfinished);
    if manifests.any(|manifest| manifest.cluster != cluster) {
        return Ok(false);
    }
    if finished.is_some() && *kept < keep {
        *kept += 1;
        return Ok(false);
    }
    let has_manifest = finished.is_some() || unfinished.is_some();
    let is_own = |name: &str| {
        [FINISHED, UNFINISHED, "LOCK"].contains(&name.trim_end_matches(".tmp"))
            || has_manifest && Part::is_file(name)
    };
    if let Some(name) = disk.list("")?.iter().find(|name| !is_own(name)) {
        return Err(BackupError::Refused(format!("it contains {name:?}")));
    }
    // A backup may still be writing it.
    let _lock = disk.lock()?;
    if finished.is_some() {
        // What an interruption leaves is not taken for a backup, and is removed the next time.
        disk.rename(FINISHED, UNFINISHED)?;
        disk.sync_dir("")?;
    }
    let mut names = disk.list("")?;
    names.sort_by_key(|name| name == UNFINISHED);
    names.iter().try_for_each(|name| disk.remove(name))?;
    std::fs::remove_dir(dir)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backup_is_the_last_dated_one_that_is_finished() {
        let [old, new, begun] = [0, 1_000, 2_000].map(utc::compact);
        let mut names = vec![new.clone(), old, begun.clone(), "other".to_owned()];
        assert_eq!(newest_of(names.clone(), |name| name != begun), Some(new));
        names.push(FINISHED.to_owned());
        assert_eq!(newest_of(names, |_| true), None);
    }
}
