//! Merges a base and the cuts that follow it into the records of the last.
//!
//! The cuts are read in groups that fit into memory. Each group but the last becomes a temporary
//! *run*. Runs are merged with each other when they are many, or take more room than a backup. A
//! merge removes its runs as it reads them, so it needs no room beside them.

use super::objects::{CUTS, DATA, name};
use super::stream::{self, Reader, Source, Writer};
use super::{Archive, Data, Index};
use crate::backup::{BackupError, Report, Selection};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use kv_client::slot;
use kv_machine::archive::{Edit, Within};
use kv_machine::keys::Place;
use kv_machine::record::Record;
use kv_thresholds::Threshold;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use world::Boxed;

/// The bytes of objects in memory at which a group of cuts ends.
const GROUP_BYTES: usize = 40 << 20;
/// Most objects that are fetched side by side.
const MAX_FETCHES: usize = 12;
/// The stored bytes of those objects at which no further one is fetched.
const FETCH_BYTES: u64 = 8 << 20;
/// Most runs. Each has one object in memory while it is merged.
const MAX_RUNS: usize = 24;
/// The bytes of an object of a run.
const RUN_OBJECT_BYTES: usize = 1 << 20;
/// The later runs may have this part of the first one beside it, however large that is.
const SLACK: u64 = 8;

/// The edits of one cut, or those of a run.
pub(super) struct Layer {
    pub(super) data: Data,
    emptied: Vec<ShardId>,
}

/// A base, and the cuts that lead from it to a later one.
pub(super) struct Route {
    /// The oldest first.
    pub(super) layers: Vec<Layer>,
    /// The index of the last.
    pub(super) last: Index,
    /// The time of the base.
    pub(super) from_ms: u64,
    /// The stored bytes of the base, and the bytes of its keys and values.
    base_bytes: (u64, u64),
    /// The share of its bytes that is selected, as far as that is known.
    pub(super) share: f64,
}

impl Route {
    pub(super) fn of(base: Index) -> Route {
        Route {
            layers: vec![Layer::of(&base)],
            from_ms: base.time_ms(),
            base_bytes: (base.data.bytes, base.manifest.totals().bytes),
            last: base,
            share: 1.0,
        }
    }

    /// Adds the cuts up to a number. After a failure, it has those before the one that has failed.
    pub(super) async fn extend(
        &mut self,
        archive: &Archive<'_>,
        until: u64,
    ) -> Result<(), BackupError> {
        let mut cuts = archive.indexes(CUTS, (self.last.number + 1..=until).collect());
        while let Some(cut) = cuts.next().await.transpose()? {
            if !cut.is_whole() && cut.parent != self.last.manifest.id {
                let why = "it does not follow the cut before it: one of them is foreign";
                return Err(archive.damaged(&name(CUTS, cut.number), why));
            } else if cut.data.objects > 0 || !cut.emptied.is_empty() {
                self.layers.push(Layer::of(&cut));
            }
            self.last = cut;
        }
        Ok(())
    }

    /// Leaves out all before the last cut that has every shard whole.
    pub(super) fn shorten(&mut self) {
        let shards = self.last.manifest.settings.shards as usize;
        let is_whole = |layer: &Layer| layer.emptied.len() == shards;
        let first = self.layers.iter().rposition(is_whole);
        self.layers.drain(..first.unwrap_or(0));
    }

    /// The stored bytes of its layers.
    pub(super) fn bytes(&self) -> u64 {
        self.layers.iter().map(|layer| layer.data.bytes).sum()
    }

    /// About the bytes of a backup of its last cut, if that compresses as the base does.
    pub(super) fn backup_bytes(&self) -> u64 {
        let ((stored, plain), wanted) = (self.base_bytes, self.last.manifest.totals().bytes);
        let ratio = if plain == 0 {
            1.0
        } else {
            stored as f64 / plain as f64
        };
        ((wanted as f64 * ratio).min(self.bytes() as f64) * self.share) as u64
    }

    /// About the most bytes that the runs of its cuts take.
    pub(super) fn run_bytes(&self) -> u64 {
        let (cuts, backup) = (
            self.bytes() - self.layers[0].data.bytes,
            self.backup_bytes(),
        );
        ((cuts as f64 * self.share) as u64).min(backup + backup / SLACK)
    }
}

impl Layer {
    fn of(index: &Index) -> Layer {
        let (data, emptied) = (index.data, index.emptied.clone());
        Layer { data, emptied }
    }
}

/// The place of the first run that is merged with a new one, by their bytes. Pure.
fn first_to_merge(runs: &[u64], new: u64, most: usize, room: u64) -> usize {
    let after = |place: usize| runs[place + 1..].iter().sum::<u64>() + new;
    match runs.first() {
        Some(first) if first + after(0) > room && after(0) >= first / SLACK => 0,
        _ if runs.len() < most => runs.len(),
        // A run is written again only when that doubles it.
        _ => {
            ((0..runs.len()).find(|place| runs[*place] <= after(*place))).unwrap_or(runs.len() - 1)
        }
    }
}

/// A layer with its first edit.
struct Opened<'a> {
    layer: &'a Layer,
    reader: Reader<'a>,
    first: Option<Edit>,
}

impl Opened<'_> {
    /// The most bytes that it will have in memory.
    fn memory(&self) -> usize {
        match self.reader.has_more_objects() {
            true => Threshold::ObjectBytes.get(),
            false => self.reader.bytes() + self.first.as_ref().map_or(0, Edit::bytes),
        }
    }
}

/// Merges the layers of an archive.
pub(super) struct Merger<'a> {
    pub(super) archive: &'a Archive<'a>,
    /// Takes the runs.
    pub(super) aside: &'a Archive<'a>,
    /// The keys that are merged.
    pub(super) selection: &'a Selection,
    /// Hears of the bytes that are read from `archive`.
    pub(super) report: Report<'a>,
}

impl<'a> Merger<'a> {
    /// Merges a route. Each object of the archive is read once.
    pub(super) async fn merge(&'a self, route: &'a Route) -> Result<Merge<'a>, BackupError> {
        let (base, mut cuts) = route.layers.split_at(1);
        let most_runs = MAX_RUNS.min(Threshold::MergedCuts.get());
        let room = route.backup_bytes();
        let (mut runs, shards) = (Vec::<Layer>::new(), route.last.manifest.settings.shards);
        loop {
            let group = self.open_group(&mut cuts).await?;
            let mut merge = Merge {
                shards,
                ..Merge::default()
            };
            let first = match cuts.is_empty() {
                true => {
                    merge.add_opened(self.open(&base[0]).await?);
                    0
                }
                false => {
                    let sizes = Vec::from_iter(runs.iter().map(|run| run.data.bytes));
                    let new = group.iter().map(|own| own.layer.data.bytes).sum();
                    first_to_merge(&sizes, new, most_runs, room)
                }
            };
            for run in runs.split_off(first) {
                let mut reader = Reader::new(self.aside, run.data, Source::Temporary);
                let first = reader.next().await?;
                merge.add(&run.emptied, reader, first);
            }
            group.into_iter().for_each(|own| merge.add_opened(own));
            if cuts.is_empty() {
                return Ok(merge);
            }
            world::mark!("archive: a long chain is merged in steps");
            runs.push(self.write_run(merge).await?);
        }
    }

    async fn open(&'a self, layer: &'a Layer) -> Result<Opened<'a>, BackupError> {
        let source = Source::Archive(self.selection, self.report);
        let mut reader = Reader::new(self.archive, layer.data, source);
        let first = reader.next().await?;
        Ok(Opened {
            layer,
            reader,
            first,
        })
    }

    /// Takes as many of the first layers as fit into memory.
    async fn open_group(
        &'a self,
        layers: &mut &'a [Layer],
    ) -> Result<Vec<Opened<'a>>, BackupError> {
        let (mut group, mut memory, most) = (Vec::new(), 0, Threshold::MergedCuts.get());
        while !layers.is_empty() && memory < GROUP_BYTES && group.len() < most {
            let (mut fetches, mut stored) = (Vec::<Boxed<'a, _>>::new(), 0);
            while fetches.len() < MAX_FETCHES.min(most - group.len())
                && stored < FETCH_BYTES
                && let Some(layer) = layers.split_off_first()
            {
                stored += layer.data.bytes;
                fetches.push(Box::pin(self.open(layer)));
            }
            let opened = try_join_all(fetches).await?;
            memory += opened.iter().map(Opened::memory).sum::<usize>();
            group.extend(opened);
        }
        Ok(group)
    }

    async fn write_run(&'a self, mut merge: Merge<'a>) -> Result<Layer, BackupError> {
        let emptied = merge.emptied.keys().copied().collect();
        let fill = |mut writer: Writer| -> Boxed<'a, _> {
            Box::pin(async move {
                while let Some(edit) = merge.next().await? {
                    writer.add(edit).await;
                }
                writer.finish().await;
                Ok(())
            })
        };
        let object_bytes = RUN_OBJECT_BYTES.min(Threshold::ObjectBytes.get());
        let (data, ()) = stream::write(self.aside, 0, object_bytes, fill).await?;
        Ok(Layer { data, emptied })
    }

    /// Removes the runs of a merge that was not read to its end.
    pub(super) async fn discard_runs(&self) -> Result<(), BackupError> {
        let names = self.aside.names(DATA, 0).await?.into_iter();
        self.aside
            .delete(names.map(|(_, name)| name).collect())
            .await
    }
}

/// The place of a layer's next edit. Of those at one place, the newest layer's comes first.
type Queued = Reverse<(Place, Bytes, Within, Reverse<usize>)>;

/// The edits of several layers as those of one.
#[derive(Default)]
pub(super) struct Merge<'a> {
    shards: u32,
    /// Oldest first, each with its next edit.
    layers: Vec<(Reader<'a>, Option<Edit>)>,
    queue: BinaryHeap<Queued>,
    /// For a shard, the newest layer that empties it.
    emptied: BTreeMap<ShardId, usize>,
    /// The key of the last edit, its place, and the oldest layer that counts for that key.
    last: Option<(Bytes, Within, usize)>,
}

impl<'a> Merge<'a> {
    /// Adds a layer that is newer than the others.
    fn add(&mut self, emptied: &[ShardId], reader: Reader<'a>, first: Option<Edit>) {
        let number = self.layers.len();
        (self.emptied).extend(emptied.iter().map(|shard| (*shard, number)));
        self.layers.push((reader, None));
        self.queue(number, first);
    }

    fn add_opened(&mut self, opened: Opened<'a>) {
        self.add(&opened.layer.emptied, opened.reader, opened.first);
    }

    fn queue(&mut self, layer: usize, edit: Option<Edit>) {
        if let Some(edit) = &edit {
            let (key, within) = (edit.key().clone(), edit.within());
            (self.queue).push(Reverse((Place::of(&key), key, within, Reverse(layer))));
        }
        self.layers[layer].1 = edit;
    }

    async fn next(&mut self) -> Result<Option<Edit>, BackupError> {
        while let Some(Reverse((place, key, within, Reverse(layer)))) = self.queue.pop() {
            let (reader, edit) = &mut self.layers[layer];
            let (edit, following) = (edit.take(), reader.next().await?);
            self.queue(layer, following);
            let oldest = match &self.last {
                Some((last, at, _)) if (last, *at) == (&key, within) => continue,
                Some((last, _, oldest)) if *last == key => *oldest,
                _ => {
                    let shard = slot::shard_of(place.slot.into(), self.shards);
                    self.emptied.get(&shard).copied().unwrap_or(0)
                }
            };
            if layer >= oldest {
                let oldest = if within == Within::Start {
                    layer
                } else {
                    oldest
                };
                self.last = Some((key, within, oldest));
                return Ok(edit);
            }
        }
        Ok(None)
    }

    /// The next record, if the first layer is a base.
    pub(super) async fn next_record(&mut self) -> Result<Option<Record>, BackupError> {
        loop {
            match self.next().await? {
                Some(Edit::Put(record)) => return Ok(Some(record)),
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }
}

#[test]
fn runs_stay_within_their_room_and_are_written_a_few_times() {
    // The bytes of the state, and the most bytes that may be written for 4 000 groups of 1.
    for (state, most_written) in [(1000, 40_000), (100_000, 28_000)] {
        let (mut runs, mut written) = (Vec::new(), 0);
        for _ in 0..4000 {
            let merged = runs.split_off(first_to_merge(&runs, 1, MAX_RUNS, state));
            runs.push((merged.iter().sum::<u64>() + 1).min(state));
            written += runs[runs.len() - 1];
            assert!(runs.len() <= MAX_RUNS && runs.iter().sum::<u64>() <= state + state / SLACK);
        }
        assert!(written <= most_written, "{written}");
    }
}
