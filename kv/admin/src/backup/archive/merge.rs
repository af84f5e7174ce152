//! Merges a base and the cuts that follow it into the records of the last.

use super::stream::{self, Reader, Writer};
use super::{Archive, Data, Index};
use crate::backup::{BackupError, Report};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::slot;
use kv_machine::archive::{Edit, Within};
use kv_machine::keys::Place;
use kv_machine::record::Record;
use kv_thresholds::Threshold;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use world::Boxed;

/// The edits of one cut, or of several that were merged.
#[derive(Clone)]
pub(super) struct Layer {
    pub(super) data: Data,
    emptied: Vec<ShardId>,
    /// It lies among the temporary objects.
    is_aside: bool,
}

impl Layer {
    pub(super) fn of(index: &Index) -> Layer {
        Layer {
            data: index.data,
            emptied: index.emptied.clone(),
            is_aside: false,
        }
    }
}

/// Merges the layers of an archive.
pub(super) struct Merger<'a> {
    pub(super) archive: &'a Archive<'a>,
    /// Takes the merges of long chains.
    pub(super) aside: &'a Archive<'a>,
    pub(super) shards: u32,
    /// Hears of the bytes that are read from `archive`.
    pub(super) report: Report<'a>,
}

impl<'a> Merger<'a> {
    /// Merges layers, the oldest first. The first, which is the largest, is read only once.
    pub(super) async fn merge(&'a self, mut layers: Vec<Layer>) -> Result<Merge<'a>, BackupError> {
        let most = Threshold::MergedCuts.get();
        layers.retain(|layer| layer.data.objects > 0 || !layer.emptied.is_empty());
        while layers.len() > most {
            world::mark!("archive: a long chain is merged in steps");
            for some in layers.split_off(1).chunks(most) {
                layers.push(self.set_aside(some).await?);
            }
        }
        self.open(&layers).await
    }

    async fn set_aside(&'a self, layers: &[Layer]) -> Result<Layer, BackupError> {
        let mut merge = self.open(layers).await?;
        let emptied = merge.emptied.keys().copied().collect();
        let fill = |mut writer: Writer| -> Boxed<'a, _> {
            Box::pin(async move {
                while let Some(edit) = merge.next().await? {
                    writer.add(edit).await;
                }
                writer.finish().await;
                Ok(merge)
            })
        };
        let (data, merge) = stream::write(self.aside, 0, fill).await?;
        self.close(merge).await?;
        Ok(Layer {
            data,
            emptied,
            is_aside: true,
        })
    }

    async fn open(&'a self, layers: &[Layer]) -> Result<Merge<'a>, BackupError> {
        let mut merge = Merge {
            shards: self.shards,
            ..Merge::default()
        };
        for (number, layer) in layers.iter().enumerate() {
            merge
                .emptied
                .extend(layer.emptied.iter().map(|shard| (*shard, number)));
            merge.aside.extend(layer.is_aside.then_some(layer.data));
            let reader = match layer.is_aside {
                true => Reader::new(self.aside, layer.data, &drop),
                false => Reader::new(self.archive, layer.data, self.report),
            };
            merge.layers.push((reader, None));
        }
        // Most cuts have one object, so they are fetched together.
        let firsts = merge.layers.iter_mut().map(|(reader, _)| reader.next());
        let firsts = futures_util::future::try_join_all(Vec::from_iter(firsts)).await?;
        for (number, first) in firsts.into_iter().enumerate() {
            merge.queue(number, first);
        }
        Ok(merge)
    }

    /// Removes the temporary objects of a merge that is read.
    pub(super) async fn close(&self, merge: Merge<'_>) -> Result<(), BackupError> {
        for data in &merge.aside {
            self.aside.discard(data).await?;
        }
        Ok(())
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
    aside: Vec<Data>,
}

impl Merge<'_> {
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

/// Fails unless `cut` is the next after `last`.
pub(super) fn check_link(
    archive: &Archive<'_>,
    last: &Index,
    cut: &Index,
) -> Result<(), BackupError> {
    if cut.is_whole() || cut.parent == last.manifest.id {
        return Ok(());
    }
    let name = super::objects::name(super::objects::CUTS, cut.number);
    Err(archive.damaged(
        &name,
        "it does not follow the cut before it: one of them is foreign",
    ))
}
