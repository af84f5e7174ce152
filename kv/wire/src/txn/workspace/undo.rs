//! The undo log, which rolls back one write when several share a workspace, as the jobs of a
//! transaction batch do. A key is saved when the write first uses it, and a part's lengths when
//! the write adds to it, so the cost does not depend on the size of the workspace.

use super::{Key, Workspace};
use crate::execute;
use crate::op::{Op, Outcome};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Note;
use std::sync::Arc;

/// What is needed to roll back the current write.
#[derive(Clone, Default)]
pub(super) struct Undo {
    /// The index and the earlier state of each key that the write has used.
    keys: Vec<(usize, Key)>,
    /// How many keys the workspace had before the write.
    key_count: usize,
    /// The lengths of a part before each of the write's additions to it, the earliest first.
    part_lengths: Vec<PartLengths>,
}

/// How many changes and how many notes the part of a shard had.
#[derive(Clone)]
struct PartLengths {
    shard: ShardId,
    changes: usize,
    notes: usize,
}

impl Workspace<'_> {
    /// Begins a write. [`Workspace::keep_write`] or [`Workspace::undo_write`] ends it.
    pub fn begin_write(&mut self) {
        self.speculative_calls = None;
        self.undo = Some(Undo {
            key_count: self.keys.len(),
            ..Undo::default()
        });
    }

    /// Executes one of several writes. If an operation fails, the write is rolled back.
    pub fn run_write(&mut self, ops: &[Op]) -> Vec<Outcome> {
        // Replies of any size fit.
        self.run_write_within(ops, &|_| true)
    }

    /// Like [`Workspace::run_write`], with a limit on the replies. If `fits` refuses their bytes,
    /// the write is rolled back and the result is empty.
    pub fn run_write_within(&mut self, ops: &[Op], fits: &dyn Fn(usize) -> bool) -> Vec<Outcome> {
        self.begin_write();
        self.adds |= ops.iter().any(Op::adds);
        let Ok(outcomes) = execute::all(self, ops);
        if outcomes.iter().any(Outcome::fails) {
            self.find_missing_pages(ops);
            self.undo_write();
            return outcomes;
        }
        if !fits(execute::reply_bytes(&outcomes)) {
            self.undo_write();
            return Vec::new();
        }
        let too_large = |limit| execute::failed(ops.len(), 0, Outcome::TooLarge(limit));
        self.end_used_keys().map_or_else(too_large, |_| outcomes)
    }

    /// Saves the key at `index` in the undo log, if the current write has not used it before.
    pub(super) fn note_use(&mut self, index: usize) {
        if let Some(undo) = &mut self.undo
            && let key @ Key { is_used: false, .. } = &mut self.keys[index]
        {
            undo.keys.push((index, key.clone()));
            key.is_used = true;
        }
    }

    /// Saves the lengths of a shard's part in the undo log. It must precede each addition to it.
    pub(super) fn note_addition(&mut self, shard: ShardId) {
        if let Some(undo) = &mut self.undo
            && (undo.part_lengths.last()).is_none_or(|last| last.shard != shard)
        {
            let part = self.parts.get(&shard);
            undo.part_lengths.push(PartLengths {
                shard,
                changes: part.map_or(0, |part| part.changes.len()),
                notes: part.map_or(0, |part| part.notes.len()),
            });
        }
    }

    /// Adds a note to the part of a shard.
    pub(super) fn add_note(&mut self, shard: ShardId, note: Note) {
        self.note_addition(shard);
        let part = Arc::make_mut(self.parts.entry(shard).or_default());
        part.notes.push(note);
    }

    /// Keeps the current write. Of the keys that it has used, those whose every change must be seen
    /// go to the write set now, as in [`Workspace::end_write`]. Returns the used keys, sorted.
    ///
    /// # Errors
    /// The reason names a limit. The write is undone.
    pub fn keep_write(&mut self) -> Result<Vec<Bytes>, String> {
        let used = self.end_used_keys()?;
        let used = used.iter().filter_map(|index| self.keys.get_index(*index));
        Ok(used.map(|(name, _)| name.clone()).collect())
    }

    /// Does [`Workspace::keep_write`], and returns the indexes of the used keys.
    fn end_used_keys(&mut self) -> Result<Vec<usize>, String> {
        let saved = self.undo.iter().flat_map(|undo| &undo.keys);
        let mut used = Vec::from_iter(saved.map(|(index, _)| *index));
        for index in &used {
            if let Some((_, key)) = self.keys.get_index_mut(*index) {
                key.is_used = false;
            }
        }
        used.sort_unstable_by_key(|index| self.keys.get_index(*index).map(|(name, _)| name));
        let ended = used.iter().try_for_each(|index| self.end_write_at(*index));
        match ended {
            Ok(()) => self.undo = None,
            Err(_) => self.undo_write(),
        }
        ended.map(|()| used)
    }

    /// Rolls back the current write. The record of missing data and the usage of the limits stay.
    pub fn undo_write(&mut self) {
        let Some(undo) = self.undo.take() else {
            return;
        };
        for (index, before) in undo.keys {
            self.keys[index] = before;
        }
        // Without a source, the added keys are guesses and are dropped. Keys from a source stay in
        // the read set, because the write's outcome depends on them.
        if self.source.is_none() {
            self.keys.truncate(undo.key_count);
        }
        // A part only grows, so the earliest of its lengths are the least.
        for before in undo.part_lengths {
            if let Some(part) = self.parts.get_mut(&before.shard) {
                let part = Arc::make_mut(part);
                part.changes.truncate(before.changes);
                part.notes.truncate(before.notes);
            }
        }
    }
}
