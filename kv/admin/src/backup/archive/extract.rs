//! Makes an ordinary backup of one moment of an archive.

use super::complete::with_nearest;
use super::leases::while_reading;
use super::merge::{Merge, Merger, Route};
use super::{Archive, Index, Store, moment, room};
use crate::backup::manifest::{Manifest, Part, UNFINISHED};
use crate::backup::part::{PartFile, with_file};
use crate::backup::take::{claim, seal};
use crate::backup::{BackupError, Progress, Report, Selection};
use kv_client::api::MAX_VALUE;
use kv_client::slot;
use kv_machine::record::{BATCH_BYTES, BATCH_RECORDS, Record, Value};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use world::Boxed;
use world::disk::Disk;

/// Writes some keys of a cut that was [found](super::find) into the empty directory `disk`. After a
/// failure the directory has no keys. `aside` takes temporary objects.
pub fn extract<'a>(
    archive: &'a Archive<'a>,
    aside: &'a dyn Store,
    cut: &'a Index,
    selection: &'a Selection,
    disk: &'a Disk,
    report: Report<'a>,
) -> Boxed<'a, Result<Manifest, BackupError>> {
    Box::pin(async move {
        let directory = disk.clone();
        let (_lock, _) = disk.job(move || claim(&directory)).await?;
        let merger = Merger {
            archive,
            aside: &archive.aside(aside),
            selection,
            report,
        };
        // Damage may lead it to any older base.
        let work = Box::pin(from_any_base(&merger, cut, disk));
        while_reading(archive, &AtomicU64::new(0), report, work).await
    })
}

/// Why a route has not led to a backup.
enum Failed {
    /// An older base may do.
    Base(BackupError),
    /// Every route needs the cut of this number.
    Cut(u64, BackupError),
    Other(BackupError),
}

/// Tries the bases before a cut, the newest first.
async fn from_any_base(
    merger: &Merger<'_>,
    cut: &Index,
    disk: &Disk,
) -> Result<Manifest, BackupError> {
    let (archive, mut damage, mut damaged_bases) = (merger.archive, None, Vec::new());
    let (mut bases, _) = archive.bases_and_cuts().await?;
    bases.retain(|base| *base <= cut.number);
    for &base in bases.iter().rev() {
        if let Some((_, error)) = &damage {
            let note = format!("warning: {error}; an older base is tried");
            (merger.report)(Progress::Note(note));
        }
        match from_base(merger, base, cut.number, disk).await {
            Ok(manifest) => return Ok(manifest),
            Err(Failed::Other(error)) => return Err(error),
            Err(_) if archive.has_removed(base).await? => break,
            Err(Failed::Base(error)) => {
                damage = Some((base, error));
                damaged_bases.push(base);
            }
            Err(Failed::Cut(number, error)) => {
                damage = Some((number, error));
                break;
            }
        }
    }
    match damage {
        Some((number, error)) => Err(with_nearest(archive, error, number, &damaged_bases).await),
        None => Err(BackupError::Refused(format!(
            "the archive cannot restore {}: retention has just removed it",
            moment::format(cut.time_ms())
        ))),
    }
}

async fn from_base(
    merger: &Merger<'_>,
    base: u64,
    until: u64,
    disk: &Disk,
) -> Result<Manifest, Failed> {
    let (archive, is_damage) = (merger.archive, |error: &_| {
        matches!(error, BackupError::Damaged { .. })
    });
    let mut route = match archive.base(base).await {
        Ok(index) => Route::of(index),
        Err(error) if is_damage(&error) => return Err(Failed::Base(error)),
        Err(error) => return Err(Failed::Other(error)),
    };
    let base_data = route.last.data;
    match route.extend(archive, until).await {
        Ok(()) => route.shorten(),
        Err(error) if is_damage(&error) => return Err(Failed::Cut(route.last.number + 1, error)),
        Err(error) => return Err(Failed::Other(error)),
    }
    let written = async {
        Box::pin(room::check(merger, &mut route, disk)).await?;
        (merger.report)(Progress::Stage("merging", route.bytes()));
        let mut merge = merger.merge(&route).await?;
        write(&mut merge, route.last.manifest.clone(), disk).await
    };
    let error = match written.await {
        Ok(manifest) => return Ok(manifest),
        Err(error) => error,
    };
    let directory = disk.clone();
    let _ = disk.job(move || clear(&directory)).await;
    let _ = merger.discard_runs().await;
    let mut all = route.layers.iter().map(|layer| layer.data);
    Err(match all.find(|data| archive.is_damage_of(&error, *data)) {
        Some(data) if data == base_data => Failed::Base(error),
        Some(data) => Failed::Cut(data.number, error),
        None => Failed::Other(error),
    })
}

/// Removes the keys of an extraction that was interrupted. Blocks.
pub fn discard_unfinished(disk: &Disk) -> std::io::Result<()> {
    match disk.exists(UNFINISHED)? {
        true => clear(disk),
        false => Ok(()),
    }
}

/// Removes what an unfinished backup has.
fn clear(disk: &Disk) -> std::io::Result<()> {
    let names = disk.list("")?;
    let mut parts = names.iter().filter(|name| Part::is_file(name));
    parts.try_for_each(|name| disk.remove(name))?;
    match disk.exists(UNFINISHED)? {
        true => disk.remove(UNFINISHED),
        false => Ok(()),
    }
}

async fn write(
    merge: &mut Merge<'_>,
    mut manifest: Manifest,
    disk: &Disk,
) -> Result<Manifest, BackupError> {
    let (directory, bytes) = (disk.clone(), manifest.to_bytes());
    let begin = move || clear(&directory).and_then(|()| directory.write_atomic(UNFINISHED, &bytes));
    disk.job(begin).await?;
    let mut files = Files {
        disk,
        manifest: &manifest,
        open: BTreeMap::new(),
        shard: (0, 0),
        block: Vec::new(),
        bytes: 0,
    };
    // The first pages of a key. A backup has a string of pieces as one record.
    let (mut pages, mut bytes) = (Vec::<Record>::new(), 0);
    while let Some(mut record) = merge.next_record().await? {
        let is_page = record.is_page();
        bytes += if is_page {
            record.value.bytes().len()
        } else {
            0
        };
        if record.is_long() && bytes <= MAX_VALUE {
            let pieces = Vec::from_iter(pages.drain(..).map(|page| page.value.bytes().clone()));
            record.value = Value::String(pieces.concat().into());
        }
        pages.push(record);
        if !is_page || bytes > MAX_VALUE {
            for record in pages.drain(..) {
                files.add(record).await?;
            }
        }
        bytes = if is_page { bytes } else { 0 };
    }
    manifest.parts = files.finish().await?;
    let (directory, bytes) = (disk.clone(), manifest.to_bytes());
    disk.job(move || seal(&directory, &bytes)).await?;
    Ok(manifest)
}

/// The files of keys: one for each group that had any at the cut.
struct Files<'a> {
    disk: &'a Disk,
    manifest: &'a Manifest,
    /// By their places in the manifest, each with the shards that it has so far.
    open: BTreeMap<usize, (PartFile, Vec<u32>)>,
    /// The shard of the block, and the place of its part.
    shard: (u32, usize),
    block: Vec<Record>,
    bytes: usize,
}

impl Files<'_> {
    async fn add(&mut self, record: Record) -> Result<(), BackupError> {
        let shard = slot::shard(&record.key, self.manifest.settings.shards);
        if shard != self.shard.0 || self.bytes >= BATCH_BYTES || self.block.len() == BATCH_RECORDS {
            Box::pin(self.end_block()).await?;
        }
        if self.block.is_empty() {
            let has_it = |part: &Part| part.shards.binary_search(&shard).is_ok();
            self.shard = (
                shard,
                self.manifest.parts.iter().position(has_it).unwrap_or(0),
            );
        }
        self.bytes += record.bytes();
        self.block.push(record);
        Ok(())
    }

    async fn end_block(&mut self) -> Result<(), BackupError> {
        let ((shard, place), block) = (self.shard, std::mem::take(&mut self.block));
        let Some(part) = self.manifest.parts.get(place).filter(|_| !block.is_empty()) else {
            return Ok(());
        };
        let (file, mut shards) = match self.open.remove(&place) {
            Some(open) => open,
            None => {
                let (disk, id, part) = (self.disk.clone(), self.manifest.id, part.clone());
                let create = move || PartFile::continued(&disk, id, &part);
                (self.disk.job(create).await?.0, Vec::new())
            }
        };
        let (file, ()) = with_file(self.disk, file, move |file| file.append(&block)).await?;
        shards.extend((shards.last() != Some(&shard)).then_some(shard));
        self.open.insert(place, (file, shards));
        self.bytes = 0;
        Ok(())
    }

    /// Syncs all, and returns what they have.
    async fn finish(mut self) -> Result<Vec<Part>, BackupError> {
        self.end_block().await?;
        let mut parts = Vec::new();
        for (place, (file, shards)) in self.open {
            let (file, ()) = with_file(self.disk, file, PartFile::sync).await?;
            parts.push(Part {
                shards,
                totals: file.totals(),
                ..self.manifest.parts[place]
            });
        }
        Ok(parts)
    }
}
