//! Reads all of a backup, and checks it. Needs no cluster.

use super::manifest::{FINISHED, Manifest, Part, UNFINISHED};
use super::part::{PartFile, with_file};
use super::{BackupError, Progress, Report};
use kv_machine::record::Record;
use world::Boxed;
use world::disk::Disk;

/// Checks every byte of the backup in the directory `disk`, and returns its manifest. Changes
/// nothing.
pub fn verify<'a>(disk: &'a Disk, report: Report<'a>) -> Boxed<'a, Result<Manifest, BackupError>> {
    Box::pin(async move { check_all(disk, &mut |_| Ok(()), report).await })
}

/// The same, and hands each record to `visit`.
pub(super) async fn check_all(
    disk: &Disk,
    visit: &mut (dyn FnMut(&Record) -> Result<(), BackupError> + Send),
    report: Report<'_>,
) -> Result<Manifest, BackupError> {
    let directory = disk.clone();
    let manifest = disk.job(move || finished_manifest(&directory)).await?;
    report(Progress::Stage("verifying", manifest.totals().bytes));
    for part in &manifest.parts {
        let mut blocks = Blocks::open(disk, manifest.id, part).await?;
        while let Some(records) = blocks.next_records().await? {
            records.iter().try_for_each(&mut *visit)?;
            let bytes = records.iter().map(Record::bytes).sum::<usize>();
            report(Progress::Bytes(bytes as u64));
        }
    }
    Ok(manifest)
}

pub(super) fn finished_manifest(disk: &Disk) -> Result<Manifest, BackupError> {
    if let Some(manifest) = Manifest::read(disk, FINISHED)? {
        return Ok(manifest);
    }
    let path = disk.path("");
    let path = path.display();
    Err(BackupError::Refused(match disk.exists(UNFINISHED)? {
        true => format!("the backup in {path} is not finished: `kvctl backup` continues it"),
        false => format!("{path} has no {FINISHED}: expected the directory of a backup"),
    }))
}

/// The blocks of a part of a finished backup, checked as they are read.
pub(super) struct Blocks<'a> {
    disk: &'a Disk,
    part: &'a Part,
    /// `None` after the last block.
    file: Option<PartFile>,
}

impl<'a> Blocks<'a> {
    pub(super) async fn open(
        disk: &'a Disk,
        id: u128,
        part: &'a Part,
    ) -> Result<Self, BackupError> {
        let (directory, own) = (disk.clone(), part.clone());
        let open = move || PartFile::open(&directory, id, &own);
        let file = Some(disk.job(open).await?);
        Ok(Blocks { disk, part, file })
    }

    /// The records of the next block.
    pub(super) async fn next_records(&mut self) -> Result<Option<Vec<Record>>, BackupError> {
        let Some(file) = self.file.take() else {
            return Ok(None);
        };
        let (file, records) = with_file(self.disk, file, PartFile::next_block).await?;
        let (found, expected) = (file.totals(), self.part.totals);
        if records.is_some() {
            self.file = Some(file);
        } else if found != expected {
            return Err(file.damaged(format!(
                "it has {} keys of {} bytes, expected {} of {}",
                found.keys, found.bytes, expected.keys, expected.bytes
            )));
        }
        Ok(records)
    }
}
