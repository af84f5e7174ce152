//! The rows as a state machine reads and changes them, through all layers.

use super::StoreError;
use super::arena::{NewValue, Value};
use super::base::Base;
use super::cache::Cache;
use super::cold::{Prefetched, Reach};
use super::current::CURRENT;
use super::family::Family;
use super::frozen::{self, Frozen};
use super::hot::{self, HotRow, HotRows, ShortValue};
use super::key::Key;
use super::layer::{Layer, LayerEntry};
use super::pins::Pins;
use super::runs::Span;
use super::slots::{Hides, Sought};
use super::sums::Sums;
use super::totals::{HashedKey, Summand};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use world::disk::Disk;

/// The rows of a state: overlay, frozen overlays and base as one ordered map. Keys and values are
/// opaque bytes; keys are ordered bytewise.
pub struct Rows {
    pub(super) overlay: Layer,
    /// The rest of the overlay. `overlay` has no value under their keys.
    pub(super) hot: HotRows,
    pub(super) frozen: Frozen,
    pub(super) cache: Cache,
    /// The rows on disk, as of the last flush.
    pub(super) base: Arc<Base>,
    /// See [`Rows::path`].
    path: PathBuf,
    pub(super) sums: Sums,
    /// Where reads may get their blocks.
    pub(super) reach: Reach,
    /// The reads that have waited for the disk since the store last asked.
    pub(super) waited: AtomicU64,
    pub(super) prefetched: Mutex<Prefetched>,
    pub(super) passed_markers: PassedMarkers,
    /// See [`Rows::work`].
    work: u64,
    pub(super) pins: Pins,
    /// `Some` during [`Rows::noting`].
    noted: Option<BTreeSet<Key>>,
}

/// Counts the deletion markers that ranges have passed. The store flushes or merges once they have
/// cost more than that would.
#[derive(Default)]
pub(super) struct PassedMarkers {
    /// Those in the overlays, since the last flush.
    pub(super) in_memory: AtomicU64,
    /// All, since merges were last planned for them.
    pub(super) all: AtomicU64,
}

/// A value in the layers below the overlay.
enum Below<'a> {
    /// With the [`Summand::hash`] of its row.
    InMemory(&'a Value, u64),
    Read(Bytes),
}

impl Below<'_> {
    fn bytes(&self) -> &[u8] {
        match self {
            Below::InMemory(value, _) => value,
            Below::Read(value) => value,
        }
    }

    fn into_bytes(self) -> Bytes {
        match self {
            Below::InMemory(value, _) => value.to_bytes(),
            Below::Read(value) => value,
        }
    }

    fn summand(&self, key: HashedKey<'_>) -> Summand {
        match *self {
            Below::InMemory(value, hash) => {
                let bytes = (key.bytes.len() + value.len()) as u64;
                Summand { hash, bytes }
            }
            Below::Read(ref value) => Summand::of(key, value),
        }
    }
}

/// The row of a key, looked up once for reading and for changing it.
pub struct Entry<'a> {
    key: HashedKey<'a>,
    slot: LayerEntry<'a>,
    /// Its value in the layers below, if the overlay has no change of this key.
    below: Option<Below<'a>>,
    sums: &'a mut Sums,
    work: &'a mut u64,
}

impl Entry<'_> {
    /// The value, if there is a row.
    pub fn get(&self) -> Option<&[u8]> {
        match self.slot.get() {
            Some(change) => change.map(|value| &value[..]),
            None => self.below.as_ref().map(Below::bytes),
        }
    }

    /// Sets the value.
    pub fn set(self, value: Bytes) {
        self.set_to(value);
    }

    /// Sets the value to a copy. A short one needs no allocation.
    pub fn set_copy(self, value: &[u8]) {
        self.set_to(value);
    }

    fn set_to(self, value: impl NewValue) {
        let hides = self.hides();
        let (old, row) = (self.summand(), Summand::of(self.key, &value));
        self.sums.replace(self.key.bytes, old, Some(row));
        *self.work += row.bytes + old.map_or(0, |old| old.bytes);
        self.slot.set(value, row.hash, hides);
    }

    /// Removes the row and returns the value it had.
    pub fn remove(mut self) -> Option<Bytes> {
        self.get()?;
        let hides = self.subtract();
        let own = self.slot.remove(hides).map(Value::into_bytes);
        own.or_else(|| self.below.map(Below::into_bytes))
    }

    /// Removes the row without a copy of its value. True when it existed.
    fn delete(mut self) -> bool {
        let exists = self.get().is_some();
        if exists {
            let hides = self.subtract();
            self.slot.remove(hides);
        }
        exists
    }

    /// Subtracts the row and removes its slot, because a hot row takes its place.
    fn vacate(mut self) -> Hides {
        let hides = self.subtract();
        self.slot.vacate().unwrap_or(hides)
    }

    /// What a first change of the key in the overlay hides.
    fn hides(&self) -> Hides {
        self.below.as_ref().map(|below| below.bytes().len() as u32)
    }

    /// What the row adds to the totals.
    fn summand(&self) -> Option<Summand> {
        match (self.slot.get(), &self.below) {
            (None, Some(below)) => Some(below.summand(self.key)),
            _ => self.slot.summand(),
        }
    }

    /// Subtracts the row from the totals. Returns [`Entry::hides`].
    fn subtract(&mut self) -> Hides {
        if let Some(old) = self.summand() {
            *self.work += old.bytes;
            self.sums.remove(self.key.bytes, old);
        }
        self.hides()
    }
}

impl Rows {
    pub(super) fn new(base: Arc<Base>) -> Rows {
        Rows {
            overlay: Layer::default(),
            hot: HotRows::default(),
            frozen: Frozen::default(),
            cache: Cache::default(),
            sums: base.sums.clone(),
            reach: Reach::Disk,
            waited: AtomicU64::new(0),
            prefetched: Mutex::default(),
            passed_markers: PassedMarkers::default(),
            base,
            path: PathBuf::from("state"),
            work: 0,
            pins: Pins::default(),
            noted: None,
        }
    }

    /// The same rows, whose errors name the state on `disk`.
    pub(super) fn named(mut self, disk: &Disk) -> Rows {
        self.path = disk.path(CURRENT);
        self
    }

    /// Creates rows that exist in memory only, for tests of state machines.
    pub fn in_memory() -> Rows {
        Rows::new(Arc::default())
    }

    /// The same rows, which share all their memory and files with these.
    pub(super) fn share(&mut self) -> Rows {
        self.freeze();
        let mut same = Rows::new(self.base.clone());
        (same.sums, same.path) = (self.sums.clone(), self.path());
        same.frozen.clone_from(&self.frozen);
        same
    }

    /// Runs `change`, and returns the keys of the rows that it changed or looked up for a change.
    /// They depend on its calls alone, so all members find the same.
    pub fn noting<T>(&mut self, change: impl FnOnce(&mut Rows) -> T) -> (T, BTreeSet<Key>) {
        debug_assert!(self.noted.is_none(), "calls do not nest");
        self.noted = Some(BTreeSet::new());
        let result = change(self);
        (result, self.noted.take().unwrap_or_default())
    }

    /// The key of a row that is about to change.
    fn note<'a>(&mut self, key: &'a [u8]) -> HashedKey<'a> {
        if let Some(noted) = &mut self.noted {
            noted.insert(Key::from(key));
        }
        HashedKey::new(key)
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if let Some(value) = self.hot.get(key) {
            return Ok(Some(Bytes::copy_from_slice(value)));
        }
        let sought = Sought::new(key);
        match self.overlay.find(sought) {
            Some((change, _)) => Ok(change.map(Value::to_bytes)),
            None if self.overlay.dropped.hidden(key) > 0 => Ok(None),
            None => below(
                &self.frozen,
                &self.cache,
                &self.base,
                sought,
                self.reach,
                &self.waited,
            )
            .map(|found| found.map(Below::into_bytes)),
        }
    }

    /// Looks up the row of a key, for reading and for changing it.
    pub fn entry<'a>(&'a mut self, key: &'a [u8]) -> Result<Entry<'a>, StoreError> {
        let key = self.write_back_key(key);
        let is_dropped = self.overlay.dropped.hidden(key.bytes) > 0;
        let slot = self.overlay.entry(key.bytes);
        let below = match slot.get().is_some() || is_dropped {
            true => None,
            false => below(
                &self.frozen,
                &self.cache,
                &self.base,
                slot.sought,
                self.reach,
                &self.waited,
            )?,
        };
        Ok(Entry {
            key,
            slot,
            below,
            sums: &mut self.sums,
            work: &mut self.work,
        })
    }

    /// Sets a key.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.entry(key)?.set_copy(value);
        Ok(())
    }

    /// Like [`Rows::entry`], for a caller that knows the value of the key. Saves the lookup in the
    /// stored rows. A wrong `value` corrupts the totals.
    pub fn known<'a>(&'a mut self, key: &'a [u8], value: Option<Bytes>) -> Entry<'a> {
        debug_assert!(
            !matches!(self.get(key), Ok(found) if found != value),
            "another value is there under {key:02x?}"
        );
        Entry {
            key: self.write_back_key(key),
            slot: self.overlay.entry(key),
            below: value.map(Below::Read),
            sums: &mut self.sums,
            work: &mut self.work,
        }
    }

    /// Removes a key. True when it existed.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, StoreError> {
        Ok(self.entry(key)?.delete())
    }

    /// Removes a key and returns its value.
    pub fn take(&mut self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.entry(key)?.remove())
    }

    /// Like [`Rows::put`], but faster for a *hot* row: one with a value of up to 24 bytes that will
    /// soon be changed again or removed. Clients must not choose its key. All methods work on all
    /// rows, hot or not.
    pub fn put_hot(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        if value.len() > hot::MAX_VALUE {
            return self.put(key, value);
        }
        let key = self.note(key);
        let row = Summand::of(key, value);
        let old = self.hot.update(key, value, row.hash);
        if old.is_none() {
            let hides = self.entry(key.bytes)?.vacate();
            self.hot_with_space().insert(key, value, row.hash, hides);
        }
        self.count(key.bytes, old, Some(row));
        Ok(())
    }

    /// Like [`Rows::put_hot`], for a key without a row. Saves all lookups. Any other key corrupts
    /// the rows.
    pub fn create_hot(&mut self, key: &[u8], value: &[u8]) {
        debug_assert!(
            !matches!(self.get(key), Ok(Some(_))),
            "there is a row under {key:02x?}"
        );
        if value.len() > hot::MAX_VALUE {
            return self.known(key, None).set_copy(value);
        }
        let key = self.note(key);
        let row = Summand::of(key, value);
        self.hot_with_space().insert(key, value, row.hash, None);
        self.count(key.bytes, None, Some(row));
    }

    /// Like [`Rows::take`], but faster for a hot row. Any other value is copied.
    pub fn take_hot(&mut self, key: &[u8]) -> Result<Option<ShortValue>, StoreError> {
        let hashed = self.note(key);
        let Some(row) = self.hot.remove(hashed) else {
            let entry = self.entry(key)?;
            let value = entry.get().map(ShortValue::from);
            entry.delete();
            return Ok(value);
        };
        self.count(key, Some(row.summand()), None);
        if row.hides.is_some() {
            self.overlay.entry(key).remove(row.hides);
        }
        Ok(Some(row.value))
    }

    /// The families that may have keys with `from <= key < to`, each with the bytes of its keys and
    /// values. Reads nothing.
    pub fn families(&self, from: &[u8], to: &[u8]) -> Vec<(Family, u64)> {
        self.sums.within(Span::new(from, to)).collect()
    }

    /// Removes all rows of a family without reading them. [`Rows::noting`] does not see that.
    pub fn drop_family(&mut self, family: Family) {
        if !self.sums.remove_family(family) {
            return;
        }
        self.hot.drop_family(family);
        self.overlay.drop_family(family);
    }

    /// Takes a change of a hot row into the totals and the work.
    fn count(&mut self, key: &[u8], old: Option<Summand>, new: Option<Summand>) {
        self.work += old.map_or(0, |row| row.bytes) + new.map_or(0, |row| row.bytes);
        self.sums.replace(key, old, new);
    }

    /// The hot rows, with space for one more.
    fn hot_with_space(&mut self) -> &mut HotRows {
        if self.hot.len() >= hot::MAX_ROWS {
            self.write_back_all();
        }
        &mut self.hot
    }

    /// Writes back the row of a key, if it is hot.
    fn write_back_key<'a>(&mut self, key: &'a [u8]) -> HashedKey<'a> {
        let key = self.note(key);
        if let Some(row) = self.hot.remove(key) {
            self.write_back(&row);
        }
        key
    }

    fn write_back_all(&mut self) {
        self.hot.take().for_each(|row| self.write_back(&row));
    }

    fn write_back(&mut self, row: &HotRow) {
        self.overlay
            .entry(&row.key)
            .set(&row.value[..], row.hash, row.hides);
    }

    /// Makes the overlay a frozen one, and begins another.
    pub(super) fn freeze(&mut self) {
        self.write_back_all();
        if self.overlay.bytes() > 0 {
            self.frozen.add(std::mem::take(&mut self.overlay));
        }
    }

    /// [`Layer::rows`] of all changes that wait for a flush.
    pub(super) fn overlay_rows(&self) -> usize {
        let frozen = self.frozen.waiting().iter().map(|layer| layer.rows());
        self.overlay.rows() + self.hot.len() + frozen.sum::<usize>()
    }

    /// Their [`Layer::bytes`].
    pub(super) fn overlay_bytes(&self) -> usize {
        self.overlay.bytes() + self.hot.bytes() + frozen::bytes(self.frozen.waiting())
    }

    /// Sum of the hashes of all rows, independent of their order and history.
    pub fn digest(&self) -> u64 {
        self.sums.all.digest
    }

    /// Bytes of keys and values that changes have touched so far, old and new ones. A measure
    /// of work that does not depend on the machine.
    pub fn work(&self) -> u64 {
        self.work
    }

    /// Number of rows.
    pub fn len(&self) -> u64 {
        self.sums.all.rows
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.sums.all.bytes
    }

    /// True when there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The file that lists those with the rows, for errors about their contents.
    pub fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// The error for a row that cannot be interpreted.
    pub fn damaged(&self, reason: impl std::fmt::Display) -> StoreError {
        StoreError::Damaged {
            path: self.path(),
            reason: reason.to_string(),
        }
    }
}

/// The value of a key in the layers below the overlay.
fn below<'a>(
    frozen: &'a Frozen,
    cache: &'a Cache,
    base: &Base,
    sought: Sought<'_>,
    reach: Reach,
    waited: &AtomicU64,
) -> Result<Option<Below<'a>>, StoreError> {
    for layer in frozen.layers().iter().chain(cache.layers()) {
        match layer.find(sought) {
            Some((change, hash)) => return Ok(change.map(|value| Below::InMemory(value, hash))),
            None if layer.dropped.hidden(sought.key) > 0 => return Ok(None),
            None => {}
        }
    }
    let key = HashedKey::new(sought.key);
    let found = reach.read(waited, |reach| base.get(key, reach));
    Ok(found?.map(Below::Read))
}

#[cfg(test)]
#[path = "rows_tests.rs"]
mod tests;
