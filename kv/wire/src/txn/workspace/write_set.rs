//! Turns the pending changes of a workspace into the write set that a transaction commits:
//! [`Parts`] under locks, or [`Effects`] after optimistic execution.
//!
//! A key's changes are normally merged into one, at the end. [`Workspace::end_write`] adds them
//! earlier where somebody must see each write.
//!
//! A *watched* key is one whose changes are streamed to watchers, which is unrelated to `WATCH`. A
//! *note* is a message, a keyspace notification, or an event for *pop returns*, which put back the
//! elements of a pop whose reply was never sent.

use super::{Key, Workspace};
use crate::op::MAX_BATCH_BYTES;
use crate::txn::delta::Piece;
use crate::txn::effects::{Effects, ReadSetEntry};
use crate::txn::{Change, Delta, Part, Parts, RemainingTtl, check_parts, slices};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Note;
use kv_redis::level::DELTAS;
use kv_redis::popped::Expiry;
use kv_thresholds::Threshold;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Key {
    /// Moves the key's pending change, if it has one, into `part`.
    fn add_to_write_set(&mut self, name: &Bytes, part: &mut Arc<Part>) {
        if std::mem::take(&mut self.changed) {
            let set = |value| Change::Set(value, self.state.expires);
            let change = match (self.patch.take(), &mut self.blocks) {
                (Some(patch), _) => Change::Patch(*patch, self.state.expires),
                (_, Some(blocks)) => {
                    Change::Write(blocks.take_changes(self.state.len), self.state.expires)
                }
                (None, None) => self.state.value.clone().map_or(Change::Delete, set),
            };
            Arc::make_mut(part).changes.push((name.clone(), change));
        }
    }

    /// Copies the pages of the pending patch to the fetched pages, so that later writes still find
    /// them after the patch has moved to the write set.
    fn keep_pages(&mut self) {
        let Some(patch) = &self.patch else {
            return;
        };
        let fetched = Arc::make_mut(self.fetched.get_or_insert_default());
        if patch.fresh {
            (fetched.is_whole, fetched.pages) = (true, Default::default());
        }
        fetched.pages.extend(patch.pages.clone());
    }
}

impl Workspace<'_> {
    /// Ends one of several writes. Adds the pending changes of watched keys among `names` to the
    /// write set, so that their watchers get an event for each write. A key that was created is
    /// added too, so that a `WATCH` notices it even if a later write deletes it.
    ///
    /// # Errors
    /// The reason names the limit of their bytes.
    pub fn end_write<'a>(&mut self, names: impl Iterator<Item = &'a Bytes>) -> Result<(), String> {
        let indexes = Vec::from_iter(names.filter_map(|name| self.keys.get_index_of(name)));
        indexes
            .into_iter()
            .try_for_each(|index| self.end_write_at(index))
    }

    /// Does [`Workspace::end_write`] for the key at `index`.
    pub(super) fn end_write_at(&mut self, index: usize) -> Result<(), String> {
        if let Some((_, key)) = self.keys.get_index(index)
            && let is_watched = key.state.audience.watched
            && (is_watched || key.is_new && key.state.exists())
            && key.changed
        {
            let shard = key.shard;
            self.note_addition(shard);
            let (name, key) = self.keys.get_index_mut(index).expect("it was just found");
            key.is_new = false;
            key.keep_pages();
            key.add_to_write_set(name, self.parts.entry(shard).or_default());
            let is_copied = is_watched && key.blocks.is_none();
            let kept = if is_copied { key.state.len } else { 0 };
            self.count(kept as usize)?;
        }
        Ok(())
    }

    /// The keys that have changed since they were read, and the channels that get messages.
    pub fn changed(&self) -> BTreeSet<&Bytes> {
        let keys = self.keys.iter();
        let keys =
            keys.filter_map(|(name, key)| (key.state.version != key.read_version).then_some(name));
        keys.chain(self.parts.values().flat_map(|part| part.subjects()))
            .collect()
    }

    /// The write set so far: all notes, but not the changes that are still pending.
    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Whether the changes may make the stored data grow.
    pub fn stores(&self) -> bool {
        self.clone().into_parts().values().any(|part| part.stores())
    }

    /// Drops all changes from the write set. The key states are not restored, so nothing may be
    /// executed on the workspace afterwards.
    pub fn discard(&mut self) {
        self.keys.values_mut().for_each(|key| key.changed = false);
        self.parts
            .values_mut()
            .for_each(|part| *part = Part::none());
    }

    /// The write set, together with the read set that the commit must validate.
    pub fn into_effects(mut self) -> Effects {
        self.keys.sort_unstable_keys();
        let entry = |(name, key): (&Bytes, &Key)| ReadSetEntry {
            key: name.clone(),
            version: key.read_version,
            kept_ttl: key.kept_ttl,
            audience: key.state.audience.at_any_level(),
            classes: key.classes,
        };
        let (read_set, adds) = (self.keys.iter().map(entry).collect(), self.adds);
        // No time has passed since the read, so the TTLs need no correction.
        let mut parts = self.take_parts_after(|_| 0);
        parts.retain(|_, part| part.subjects().next().is_some());
        for (name, change) in (parts.values_mut()).flat_map(|part| &mut Arc::make_mut(part).changes)
        {
            if let Some(delta) = self.delta_of(name, change) {
                *change = delta;
            }
        }
        Effects {
            read_set,
            parts,
            adds,
        }
    }

    /// A change as its differences from what the source holds. `None` if it stays whole.
    fn delta_of(&self, name: &Bytes, change: &Change) -> Option<Change> {
        let source = self.source.filter(|_| self.level >= DELTAS)?;
        let key = self.keys.get(name)?;
        // A page that the scripts have not read is new, or might have to come from the disk.
        let fetched = key.fetched.as_ref().filter(|fetched| !fetched.is_string);
        let was_read = |page| fetched.is_some_and(|fetched| fetched.pages.contains_key(&page));
        Delta::of(change, |piece| match piece {
            Piece::Value if key.stored_len > 0 => source.key(name, self.any_absence)?.2.value,
            Piece::Page(page) if was_read(page) => source.page(key.shard, name, page)?,
            Piece::Value | Piece::Page(_) => None,
        })
    }

    /// The write set, for keys that were all read just now.
    pub fn into_parts(mut self) -> Parts {
        // No time has passed since the read, so the TTLs need no correction.
        self.take_parts_after(|_| 0)
    }

    /// Returns a function that gives the length that a key's value had when it was read. If no
    /// value weighs more than a key does by itself, the function skips the lookup and returns 0.
    pub fn stored_lens(&self) -> impl Fn(&Bytes) -> usize + Copy + '_ {
        let short = Threshold::SliceBytes.get() / Threshold::SliceKeys.get();
        let has_long = self
            .keys
            .values()
            .any(|key| key.stored_len as usize > short);
        move |name| {
            let key = has_long.then(|| self.keys.get(name)).flatten();
            key.map_or(0, |key| key.stored_len as usize)
        }
    }

    /// The weight of `parts`, which estimates in bytes what they cost a member to apply, or `None`
    /// if one log entry cannot take them.
    pub fn weight_in_one_entry(&self, parts: &Parts) -> Option<usize> {
        let stored = self.stored_lens();
        let weigh = |part: &Arc<Part>| slices::weight_of(part, stored);
        let weight = self.replaced / 2 + parts.values().map(weigh).sum::<usize>();
        let fits =
            weight <= MAX_BATCH_BYTES && check_parts(parts.values().map(|part| &**part)).is_ok();
        fits.then_some(weight)
    }

    /// Drops the notes for pop returns if any key's group is below level 6. Any group of a
    /// transaction may have to store the parts of the others, and such a group would refuse the
    /// notes.
    fn drop_notes_for_low_levels(&mut self) {
        if (self.keys.values()).all(|key| key.state.audience.takes_pop_events()) {
            return;
        }
        let is_for_returns = |note: &Note| matches!(note, Note::Returns(..));
        for part in self.parts.values_mut() {
            if part.notes.iter().any(is_for_returns) {
                (Arc::make_mut(part).notes).retain(|note| !is_for_returns(note));
            }
        }
    }

    /// Takes the write set, given that each shard was locked at most `age(shard)` milliseconds ago.
    ///
    /// A shard counts TTLs from the moment of its lock, so a new TTL gets that age added, or the
    /// key would expire early. A TTL that the key has kept stays exact.
    pub fn take_parts_after(&mut self, age: impl Fn(ShardId) -> u64) -> Parts {
        for (name, key) in &mut self.keys {
            key.add_to_write_set(name, self.parts.entry(key.shard).or_default());
        }
        self.drop_notes_for_low_levels();
        for (shard, part) in self.parts.iter_mut() {
            for (name, change) in &mut Arc::make_mut(part).changes {
                let is_kept = |left| {
                    self.keys
                        .get(name)
                        .is_some_and(|key| key.kept_ttl == Some(left))
                };
                if let Some(left) = change.expires_mut().filter(|left| !is_kept(**left)) {
                    left.ms = left.ms.saturating_add(age(*shard));
                }
            }
            // A note for pop returns can carry the key's TTL, which needs the same correction.
            for note in &mut Arc::make_mut(part).notes {
                if let Note::Returns(name, event) = note
                    && let Some(Expiry { ms, unix_ms }) = event.expiry_mut()
                    && let left = (RemainingTtl {
                        ms: *ms,
                        unix_ms: *unix_ms,
                    })
                    && self
                        .keys
                        .get(&*name)
                        .is_none_or(|key| key.kept_ttl != Some(left))
                {
                    *ms = ms.saturating_add(age(*shard));
                }
            }
        }
        std::mem::take(&mut self.parts)
    }
}
