//! Takes back one write of several that share a copy. The cost follows the keys it has used.

use super::{Key, Workspace};
use crate::execute;
use crate::op::{Op, Outcome};
use crate::per_shard::PerShard;
use bytes::Bytes;
use std::sync::Arc;

#[derive(Clone, Default)]
pub(super) struct Undo {
    /// The keys that the write has used, by their places, as they were before.
    keys: Vec<(usize, Key)>,
    /// The number of the keys before it.
    known: usize,
    /// The numbers of the changes and notes of each part.
    parts: PerShard<(usize, usize)>,
}

impl Workspace<'_> {
    /// Begins a write. [`Workspace::keep_write`] or [`Workspace::undo_write`] ends it.
    pub fn begin_write(&mut self) {
        let parts = self.parts.iter();
        let lengths = parts.map(|(shard, part)| (*shard, (part.changes.len(), part.notes.len())));
        self.undo = Some(Undo {
            keys: Vec::new(),
            known: self.keys.len(),
            parts: lengths.filter(|(_, lengths)| *lengths != (0, 0)).collect(),
        });
    }

    /// Executes one of several writes. If an outcome fails, it has changed nothing.
    pub fn run_write(&mut self, ops: &[Op]) -> Vec<Outcome> {
        self.run_write_within(ops, &|_| true)
    }

    /// The same. No outcomes: the bytes of its replies do not fit, and it has changed nothing.
    pub fn run_write_within(&mut self, ops: &[Op], fits: &dyn Fn(usize) -> bool) -> Vec<Outcome> {
        self.begin_write();
        self.adds |= ops.iter().any(Op::adds);
        let Ok(outcomes) = execute::all(self, ops);
        if outcomes.iter().any(Outcome::fails) {
            self.scout(ops);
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

    pub(super) fn note_use(&mut self, place: usize) {
        if let Some(undo) = &mut self.undo
            && let key @ Key { is_used: false, .. } = &mut self.keys[place]
        {
            undo.keys.push((place, key.clone()));
            key.is_used = true;
        }
    }

    /// Lets the write stand, with [`Workspace::end_write`]. Returns the keys that it has used.
    ///
    /// # Errors
    /// The reason names a limit. The write is undone.
    pub fn keep_write(&mut self) -> Result<Vec<Bytes>, String> {
        let places = self.undo.iter().flat_map(|undo| &undo.keys);
        let mut used = Vec::from_iter(places.filter_map(|(place, _)| {
            let (name, key) = self.keys.get_index_mut(*place)?;
            key.is_used = false;
            Some((name.clone(), *place))
        }));
        used.sort_by(|a, b| a.0.cmp(&b.0));
        let ended = (used.iter()).try_for_each(|(_, place)| self.end_write_at(*place));
        match ended {
            Ok(()) => self.undo = None,
            Err(_) => self.undo_write(),
        }
        ended.map(|()| used.into_iter().map(|(name, _)| name).collect())
    }

    /// Undoes the changes of the write. What was lacked and spent stays.
    pub fn undo_write(&mut self) {
        let Some(undo) = self.undo.take() else {
            return;
        };
        for (place, before) in undo.keys {
            self.keys[place] = before;
        }
        // Guesses go. What a source has given stays, since the outcome rests on it.
        if self.source.is_none() {
            self.keys.truncate(undo.known);
        }
        for (shard, part) in self.parts.iter_mut() {
            let (changes, notes) = undo.parts.get(shard).copied().unwrap_or_default();
            if (part.changes.len(), part.notes.len()) != (changes, notes) {
                let part = Arc::make_mut(part);
                part.changes.truncate(changes);
                part.notes.truncate(notes);
            }
        }
    }
}
