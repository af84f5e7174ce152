//! Makes an ordinary backup of one moment of an archive.

use super::merge::{Layer, Merge, Merger, check_link};
use super::objects::{BASES, CUTS};
use super::{Archive, Index, Store, moment};
use crate::backup::manifest::{Manifest, Part, UNFINISHED};
use crate::backup::part::{PartFile, with_file};
use crate::backup::take::{claim, seal};
use crate::backup::{BackupError, Progress, Report};
use futures_util::StreamExt;
use kv_client::api::MAX_VALUE;
use kv_client::slot;
use kv_machine::record::{BATCH_BYTES, BATCH_RECORDS, Record, Value};
use std::collections::BTreeMap;
use world::Boxed;
use world::disk::Disk;

/// Writes the newest cut that is not later than `at_ms`, or else the newest of all, into the empty
/// directory `disk`. After a failure the directory has no keys. `aside` takes temporary objects.
pub fn extract<'a>(
    (archive, aside): (&'a Archive<'a>, &'a dyn Store),
    at_ms: Option<u64>,
    disk: &'a Disk,
    report: Report<'a>,
) -> Boxed<'a, Result<Manifest, BackupError>> {
    Box::pin(async move {
        let directory = disk.clone();
        let (_lock, _) = disk.job(move || claim(&directory)).await?;
        let (index, layers) = choose(archive, at_ms, report).await?;
        let bytes = layers.iter().map(|layer| layer.data.bytes).sum();
        report(Progress::Stage("merging", bytes));
        let merger = Merger {
            archive,
            aside: &archive.aside(aside),
            shards: index.manifest.settings.shards,
            report,
        };
        let mut merge = merger.merge(layers).await?;
        let written = write(&mut merge, index.manifest, disk).await;
        if written.is_err() {
            let directory = disk.clone();
            let _ = disk.job(move || clear(&directory)).await;
        }
        merger.close(merge).await?;
        written
    })
}

/// The cut for a time, and the layers that lead to it.
async fn choose(
    archive: &Archive<'_>,
    at_ms: Option<u64>,
    report: Report<'_>,
) -> Result<(Index, Vec<Layer>), BackupError> {
    let until_ms = at_ms.unwrap_or(u64::MAX);
    let refused = |why: String| {
        let at = at_ms.map_or("any moment".to_owned(), moment::format);
        Err(BackupError::Refused(format!(
            "the archive cannot restore {at}: {why}"
        )))
    };
    let mut bases = archive.numbers(BASES, 0).await?;
    bases.reverse();
    let (mut bases, mut oldest_ms, mut damage) = (archive.indexes(BASES, bases), None, None);
    let mut last = loop {
        match (bases.next().await, oldest_ms) {
            (Some(Ok(base)), _) if base.time_ms() <= until_ms => break base,
            (Some(Ok(base)), _) => oldest_ms = Some(base.time_ms()),
            // An older base and more cuts lead to the same.
            (Some(Err(error @ BackupError::Damaged { .. })), _) => damage = Some(error),
            (Some(Err(error)), _) => return Err(error),
            (None, Some(ms)) => {
                let why = format!("its oldest moment is {}", moment::format(ms));
                return damage.map_or(refused(why), Err);
            }
            (None, None) => {
                return damage.map_or(refused("its first cut is not complete".to_owned()), Err);
            }
        }
    };
    if let Some(error) = damage {
        report(Progress::Note(format!("{error}; an older base is used")));
    }
    let newest = archive.numbers(CUTS, last.number).await?.pop().unwrap_or(0);
    let mut cuts = archive.indexes(CUTS, (last.number + 1..=newest).collect());
    let mut layers = vec![Layer::of(&last)];
    while last.time_ms() < until_ms {
        let before = moment::format(last.time_ms());
        let next = match cuts.next().await {
            None if at_ms.is_none() => break,
            None => return refused(format!("its newest moment is {before}")),
            Some(next) => next.and_then(|next| check_link(archive, &last, &next).map(|()| next)),
        };
        let next = next.map_err(|error| match error {
            BackupError::Damaged { path, reason } => BackupError::Damaged {
                path,
                reason: format!("{reason}. The last moment before it is {before}"),
            },
            error => error,
        })?;
        if next.time_ms() > until_ms && last.covers(until_ms) {
            break;
        } else if next.time_ms() > until_ms {
            let after = moment::format(next.time_ms());
            return refused(format!("it has no cut between {before} and {after}"));
        }
        layers.push(Layer::of(&next));
        last = next;
    }
    Ok((last, layers))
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
