//! Stores the entries that the leader has made, and their postings.

use super::{Indexes, reading};
use crate::features::shards::Shards;
use crate::formats::command::Ack;
use crate::formats::index::{self, IndexRows, Label, Sums, Update};
use crate::formats::index_query::DocumentState;
use crate::formats::keys::{self, ENTRIES, POSTINGS};
use crate::formats::row::Row;
use crate::formats::value::{self, Head};
use crate::shared::searches::{Change, Watched};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_search::{Entry, IndexId};
use kv_thresholds::Threshold;
use kv_wire::slot;
use raft::store::{Rows, StoreError};
use std::collections::BTreeSet;

/// Most bytes of the key of a failure that are kept.
const FAILED_KEY: usize = 256;

impl Indexes {
    pub(super) fn update_all(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        all: &[Update],
    ) -> Result<Ack, StoreError> {
        let mut changed = BTreeSet::new();
        for update in all {
            let shard = slot::shard(&update.key, shards.total().max(1));
            if (self.copies.get(&shard))
                .is_some_and(|shard_indexes| shard_indexes.due.contains(&update.key))
            {
                self.update(shards, rows, shard, update, &mut changed)?;
            }
        }
        for (shard, id) in changed {
            let tally = self.index_mut(shard, id).tally.to_row();
            rows.put(&self.rows_of(shard, id).tally(), &tally)?;
        }
        Ok(Ack::Done)
    }

    /// [Prefetches](Rows::prefetch) the rows of the keys of some updates, and their entries.
    pub(super) fn prefetch_updates(&self, shards: &Shards, rows: &Rows, all: &[Update]) {
        for Update { key, .. } in all {
            let shard = slot::shard(key, shards.total().max(1));
            let Some(shard_indexes) = self.copies.get(&shard) else {
                continue;
            };
            rows.prefetch(rows.get(&keys::data(shard, shard_indexes.generation, key)));
            for (id, _) in shard_indexes.covering(key) {
                let index_rows = self.rows_of(shard, id);
                rows.prefetch(rows.get(&index_rows.tally()));
                if let Some(Some((label, first))) = rows.prefetch(index_rows.label(rows, key)) {
                    rows.prefetch(index_rows.entry(rows, key, label, first));
                }
            }
        }
    }

    fn update(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        Update {
            key,
            version,
            entry,
        }: &Update,
        changed: &mut BTreeSet<(ShardId, IndexId)>,
    ) -> Result<(), StoreError> {
        let generation = self.copies[&shard].generation;
        let row = rows.get(&keys::data(shard, generation, key))?;
        let head = row.map(|row| value::head(rows, &row)).transpose()?;
        if head.as_ref().map(|head| head.change) != *version {
            world::mark!("index: an entry comes too late");
            return Ok(());
        }
        let covering = self.copies[&shard].covering(key);
        let covering = Vec::from_iter(covering.map(|(id, index)| (id, index.definition.kind)));
        let mut is_current = true;
        for (id, kind) in covering.into_iter().rev() {
            let index_rows = self.rows_of(shard, id);
            let head = head.as_ref().filter(|head| head.value.kind() == kind);
            let new = match (head, entry) {
                (None, _) => None,
                (Some(head), Some((of, new))) if *of == id => Some((head, new)),
                (Some(head), _) => {
                    let is_of_head = |(label, _): (Label, _)| label.version == head.change;
                    is_current = is_current && index_rows.label(rows, key)?.is_some_and(is_of_head);
                    continue;
                }
            };
            let tally = &mut self.index_mut(shard, id).tally;
            if let Some((_, Err(reason))) = new {
                let key = Bytes::copy_from_slice(&key[..key.len().min(FAILED_KEY)]);
                tally.last_failure = Some((key, reason.clone()));
            }
            let new = new.map(|(head, new)| (head, new.clone().unwrap_or_default()));
            let borrowed = new.as_ref().map(|(head, entry)| (*head, &entry[..]));
            let (before, after, label) = replace(rows, index_rows, key, borrowed)?;
            tally.sums.replace(before, after);
            changed.insert((shard, id));
            for watch in self.shared.searches().watches(id, Watched::Entries) {
                let state = (label.zip(new.clone()))
                    .map_or(DocumentState::Nothing, |(label, new)| {
                        reading::stored(&shards[shard], label, new.1)
                    });
                watch.push(&Change::new(0, key.clone(), state).into());
            }
        }
        if is_current {
            rows.known(&index::mark(shard, generation, key), Some(Bytes::new()))
                .remove();
            self.copies
                .get_mut(&shard)
                .expect("it is served")
                .due
                .remove(key);
            self.due -= 1;
        }
        Ok(())
    }
}

/// Replaces or deletes the entry of a key. Returns what it has counted, what it counts now, and its
/// new label.
fn replace(
    rows: &mut Rows,
    index_rows: IndexRows,
    key: &[u8],
    new: Option<(&Head, &[u8])>,
) -> Result<(Sums, Sums, Option<Label>), StoreError> {
    let row = index_rows.row(ENTRIES, key);
    let stored = rows.get(&row)?;
    let label = stored.as_ref().map(Label::from_row).transpose()?;
    let pieces = label.as_ref().map_or(0, |(label, _)| label.pieces);
    let old = label
        .map(|(label, first)| index_rows.entry(rows, key, label, first))
        .transpose()?;
    let entries = [old.as_deref(), new.map(|(_, entry)| entry)];
    let [before, after] = entries.map(|entry| Entry(entry.unwrap_or_default()).postings(key));
    for posting in before
        .iter()
        .filter(|old| after.binary_search(old).is_err())
    {
        rows.known(&index_rows.row(POSTINGS, posting), Some(Bytes::new()))
            .remove();
    }
    for posting in after
        .iter()
        .filter(|new| before.binary_search(new).is_err())
    {
        rows.known(&index_rows.row(POSTINGS, posting), None)
            .set(Bytes::new());
    }
    let (mut further, mut new_label) = (0, None);
    if let Some((head, entry)) = new {
        let mut chunks = entry.chunks(Threshold::EntryPiece.get());
        let first = chunks.next().unwrap_or_default();
        for piece in chunks {
            rows.put(&index_rows.piece(key, further), piece)?;
            further += 1;
        }
        let label = Label {
            version: head.change,
            deadline: head.expires().map(|at| (at.log_ms, at.unix_ms)),
            until: head.value.field_ttls().map(|of| of.first),
            pieces: further,
            postings: after.len() as u32,
        };
        rows.known(&row, stored).set(label.to_row(first).into());
        new_label = Some(label);
    } else {
        rows.known(&row, stored).remove();
    }
    for number in further..pieces {
        rows.delete(&index_rows.piece(key, number))?;
    }
    let sums = |entry: Option<_>, postings| {
        entry.map_or(Sums::default(), |entry| Sums::of(entry, postings))
    };
    Ok((
        sums(entries[0], &before),
        sums(entries[1], &after),
        new_label,
    ))
}
