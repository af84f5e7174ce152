//! Takes a backup into a directory, or continues the one that is unfinished there.
//!
//! The directory first gets the unfinished manifest, then the files of keys, and when these are
//! synced the manifest. So one that has a manifest is complete, after any crash.

use super::copy::Copying;
use super::groups::Groups;
use super::hold::{abandon, make_cut};
use super::kept::CopyError;
use super::manifest::{FINISHED, Manifest, Part, UNFINISHED};
use super::throttle::Throttle;
use super::{BackupError, Progress, Report};
use ctrler_client::Client;
use kv_machine::backup::Step;
use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::time::Duration;
use world::Boxed;
use world::disk::{DirLock, Disk};

/// Most cuts that one backup makes, if they are lost before they are copied.
const MAX_CUTS: u32 = 3;

/// How a backup is taken.
#[derive(Clone, Copy, Debug)]
pub struct BackupOptions {
    /// Time limit of one step with its retries.
    pub deadline: Duration,
    /// A group that holds for this long goes on by itself.
    pub max_hold: Duration,
    /// Most bytes of keys and values per second.
    pub rate: Option<NonZeroU64>,
}

/// A finished backup.
#[derive(Clone, Debug)]
pub struct Taken {
    /// Its manifest.
    pub manifest: Manifest,
    /// An earlier call had made its cut.
    pub continued: bool,
}

/// Writes a backup of the cluster into the directory `disk`, which is empty or has an unfinished
/// backup. After an error, the same call continues it while the cluster keeps its cut, and
/// otherwise begins anew.
pub fn take<'a>(
    ctrlers: &'a Client,
    disk: &'a Disk,
    options: BackupOptions,
    report: Report<'a>,
) -> Boxed<'a, Result<Taken, BackupError>> {
    Box::pin(begin_or_continue(ctrlers, disk, options, report, true))
}

/// The same for a copy that is not kept. The cluster does not count it as its last backup.
pub fn take_aside<'a>(
    ctrlers: &'a Client,
    disk: &'a Disk,
    options: BackupOptions,
    report: Report<'a>,
) -> Boxed<'a, Result<Taken, BackupError>> {
    Box::pin(begin_or_continue(ctrlers, disk, options, report, false))
}

async fn begin_or_continue(
    ctrlers: &Client,
    disk: &Disk,
    options: BackupOptions,
    report: Report<'_>,
    is_kept: bool,
) -> Result<Taken, BackupError> {
    let directory = disk.clone();
    let (_lock, unfinished) = disk.job(move || claim(&directory)).await?;
    let groups = Groups::find(ctrlers, options.deadline).await?;
    let (mut manifest, mut cuts) = match unfinished {
        Some(manifest) if manifest.cluster == groups.cluster => (manifest, 0),
        Some(_) => {
            return Err(BackupError::Refused(format!(
                "{} has an unfinished backup of another cluster: expected an empty directory",
                disk.path("").display()
            )));
        }
        None => (begin_anew(&groups, disk, options, report).await?, 1),
    };
    let totals = loop {
        let copying = Copying {
            groups: &groups,
            disk,
            manifest: &manifest,
            throttle: Throttle::new(options.rate),
            report,
        };
        match copying.copy_all().await {
            Ok(totals) => break totals,
            Err(CopyError::Failed(error)) => return Err(error),
            Err(CopyError::Lost(reason)) if cuts == MAX_CUTS => {
                return Err(BackupError::Unavailable(format!(
                    "{MAX_CUTS} cuts were lost before they were copied: {reason}"
                )));
            }
            Err(CopyError::Lost(reason)) => {
                report(Progress::Note(format!("{reason}; making a new cut")));
                let lost = manifest.id;
                manifest = begin_anew(&groups, disk, options, report).await?;
                abandon(&groups, &groups.all(), lost).await;
                cuts += 1;
            }
        }
    };
    for (part, totals) in manifest.parts.iter_mut().zip(totals) {
        part.totals = totals;
    }
    let (directory, bytes) = (disk.clone(), manifest.to_bytes());
    disk.job(move || seal(&directory, &bytes)).await?;
    let end = Step::End {
        id: manifest.id,
        finished_ms: is_kept.then_some(manifest.time_ms),
    };
    if let Err(error) = groups.step_everywhere(&end).await {
        report(Progress::Note(format!(
            "the backup is complete, and not all groups have heard of it: {error}"
        )));
    }
    let continued = cuts == 0;
    Ok(Taken {
        manifest,
        continued,
    })
}

/// Locks a directory that is fit for a backup. Returns the manifest of its unfinished one.
pub(super) fn claim(disk: &Disk) -> Result<(DirLock, Option<Manifest>), BackupError> {
    let refused = |what: &str| {
        let path = disk.path("");
        BackupError::Refused(format!("{} {what}", path.display()))
    };
    let check = || {
        let names = disk.list("")?;
        let has = |name: &str| names.iter().any(|found| found == name);
        if has(FINISHED) {
            return Err(refused("has a backup already: expected an empty directory"));
        }
        let is_own = |name: &str| {
            let manifests = [FINISHED, UNFINISHED];
            ["LOCK", "lost+found"].contains(&name)
                || manifests.contains(&name.trim_end_matches(".tmp"))
                || has(UNFINISHED) && Part::is_file(name)
        };
        match names.iter().find(|name| !is_own(name)) {
            Some(name) => Err(refused(&format!(
                "contains {name:?}: expected an empty directory"
            ))),
            None => Ok(()),
        }
    };
    // Before the lock, whose file would stay; and after it, for a backup that has just ended.
    check()?;
    let lock = disk.lock().map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => refused("is being written by another backup"),
        _ => error.into(),
    })?;
    check()?;
    match Manifest::read(disk, UNFINISHED) {
        Err(BackupError::Damaged { .. }) => Ok((lock, None)),
        read => Ok((lock, read?)),
    }
}

/// Makes a cut, and only then gives up what the directory has of an earlier one.
async fn begin_anew(
    groups: &Groups<'_>,
    disk: &Disk,
    options: BackupOptions,
    report: Report<'_>,
) -> Result<Manifest, BackupError> {
    let manifest = make_cut(groups, options.max_hold, report).await?;
    let (directory, bytes) = (disk.clone(), manifest.to_bytes());
    let replace = move || {
        let names = directory.list("")?;
        for name in names.iter().filter(|name| Part::is_file(name)) {
            directory.remove(name)?;
        }
        directory.write_atomic(UNFINISHED, &bytes)
    };
    disk.job(replace).await?;
    Ok(manifest)
}

/// Makes a backup whose files are synced a finished one.
pub(super) fn seal(disk: &Disk, manifest: &[u8]) -> std::io::Result<()> {
    // The names of the files must not be lost while that of the manifest survives.
    disk.sync_dir("")?;
    disk.write_atomic(FINISHED, manifest)?;
    disk.remove(UNFINISHED)?;
    // Nobody writes here again, with or without the lock.
    let _ = disk.remove("LOCK");
    disk.sync_dir("")
}
