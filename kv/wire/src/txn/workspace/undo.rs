//! The undo log, which rolls back one write when several share a workspace, as the jobs of a
//! transaction batch do. A key is saved when the write first uses it, so the cost depends on those
//! keys and not on the size of the workspace.

use super::{Key, Workspace};
use crate::execute;
use crate::op::{Op, Outcome};
use crate::per_shard::PerShard;
use bytes::Bytes;
use std::sync::Arc;

/// What is needed to roll back the current write.
#[derive(Clone, Default)]
pub(super) struct Undo {
    /// The index and the earlier state of each key that the write has used.
    keys: Vec<(usize, Key)>,
    /// How many keys the workspace had before the write.
    key_count: usize,
    /// How many changes and how many notes each part had before the write. Empty parts are left
    /// out.
    part_lengths: PerShard<(usize, usize)>,
}

impl Workspace<'_> {
    /// Begins a write. [`Workspace::keep_write`] or [`Workspace::undo_write`] ends it.
    pub fn begin_write(&mut self) {
        self.speculative_calls = None;
        let parts = self.parts.iter();
        let lengths = parts.map(|(shard, part)| (*shard, (part.changes.len(), part.notes.len())));
        self.undo = Some(Undo {
            keys: Vec::new(),
            key_count: self.keys.len(),
            part_lengths: lengths.filter(|(_, lengths)| *lengths != (0, 0)).collect(),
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
        self.keep_write().map_or_else(too_large, |_| outcomes)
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

    /// Keeps the current write. Of the keys that it has used, those whose every change must be seen
    /// go to the write set now, as in [`Workspace::end_write`]. Returns the used keys, sorted.
    ///
    /// # Errors
    /// The reason names a limit. The write is undone.
    pub fn keep_write(&mut self) -> Result<Vec<Bytes>, String> {
        let saved = self.undo.iter().flat_map(|undo| &undo.keys);
        let mut used = Vec::from_iter(saved.filter_map(|(index, _)| {
            let (name, key) = self.keys.get_index_mut(*index)?;
            key.is_used = false;
            Some((name.clone(), *index))
        }));
        used.sort_by(|a, b| a.0.cmp(&b.0));
        let ended = (used.iter()).try_for_each(|(_, index)| self.end_write_at(*index));
        match ended {
            Ok(()) => self.undo = None,
            Err(_) => self.undo_write(),
        }
        ended.map(|()| used.into_iter().map(|(name, _)| name).collect())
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
        for (shard, part) in self.parts.iter_mut() {
            let (changes, notes) = undo.part_lengths.get(shard).copied().unwrap_or_default();
            if (part.changes.len(), part.notes.len()) != (changes, notes) {
                let part = Arc::make_mut(part);
                part.changes.truncate(changes);
                part.notes.truncate(notes);
            }
        }
    }
}
