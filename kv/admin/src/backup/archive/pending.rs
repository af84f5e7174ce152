//! The transactions that a cut has in part, as edits of one shard. Pure.
//!
//! A cut is stored with them completed. So what they change differs from the rows of its state, and
//! the next cut sends it again: a key that was completed here, and deleted before the next cut, is
//! in neither state.

use crate::backup::committed::Committed;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_machine::archive::{Again, Edit, Edits, Spot, Within};
use kv_machine::record::{Record, Value, WHOLE};
use kv_thresholds::Threshold;
use std::collections::BTreeMap;

/// A key of which more batches of pages are to be sent again is sent whole.
const AGAIN_BATCHES: usize = 16;

fn put(record: Record) -> Edit {
    match record.value {
        Value::Page(number, page) => Edit::page(record.key, number, Some(page)),
        _ => Edit::Put(record),
    }
}

/// What a difference has to send even if no row has changed, by the last place of each key.
pub(super) fn again(shard: ShardId, old: &Committed, new: &Committed) -> BTreeMap<Spot, Again> {
    let (mut all, most) = (
        BTreeMap::new(),
        AGAIN_BATCHES * Threshold::BackupRecords.get(),
    );
    let end = |key: &Bytes| Spot(key.clone(), Within::End);
    for (_, (key, number)) in old
        .shards
        .get(&shard)
        .into_iter()
        .flat_map(|keys| keys.keys())
    {
        world::mark!("archive: what a cut has completed is sent again");
        match all.entry(end(key)).or_insert(Again::Pages(Vec::new())) {
            Again::Pages(numbers) if numbers.len() < most && !old.replaced.contains(key) => {
                numbers.extend(Some(*number).filter(|number| *number != WHOLE));
            }
            again => *again = Again::Whole,
        }
    }
    // A string that is changed in part is completed from its pieces.
    let strings = old.overwritten.iter().chain(&new.overwritten);
    let strings = strings.filter(|(_, (own, _))| *own == shard);
    all.extend(strings.map(|(key, _)| (end(key), Again::Whole)));
    all
}

/// The committed changes of a shard.
pub(super) struct Pending<'a> {
    committed: &'a Committed,
    /// Those that are not handed out yet, the first last.
    edits: Vec<Edit>,
    is_touched: bool,
}

impl<'a> Pending<'a> {
    pub(super) fn new(committed: &'a Committed, shard: ShardId) -> Pending<'a> {
        let (keys, mut edits) = (committed.shards.get(&shard), Vec::<Edit>::new());
        for ((_, (key, number)), record) in keys.into_iter().flatten() {
            let is_first = edits.last().is_none_or(|last| last.key() != key);
            if is_first && committed.replaced.contains(key) {
                edits.push(Edit::Drop(key.clone()));
            }
            match record {
                Some(record) => edits.push(put(record.clone())),
                None if *number == WHOLE => {}
                None => edits.push(Edit::Unset(key.clone(), *number)),
            }
        }
        edits.reverse();
        Pending {
            committed,
            edits,
            is_touched: keys.is_some(),
        }
    }

    /// The next edits of a member, with the changes up to their end.
    pub(super) fn complete(&mut self, Edits { edits, next }: Edits) -> Vec<Edit> {
        if !self.is_touched {
            return edits;
        }
        let Committed {
            replaced,
            overwritten,
            ..
        } = self.committed;
        let overwrite = |edit: Edit| match (&edit, overwritten.get(edit.key())) {
            (Edit::Put(record), Some((_, string))) => {
                string.records(&record.value).into_iter().map(put).collect()
            }
            _ => vec![edit],
        };
        let stored = edits
            .into_iter()
            .filter(|edit| !replaced.contains(edit.key()));
        let is_due = |edit: &mut Edit| next.as_ref().is_none_or(|next| edit.spot() <= *next);
        let own = std::iter::from_fn(|| self.edits.pop_if(is_due));
        let mut all = BTreeMap::new();
        all.extend((stored.flat_map(overwrite).chain(own)).map(|edit| (edit.spot(), edit)));
        all.into_values().collect()
    }
}
