//! The rows as a state machine reads and changes them, through all layers.

use super::base::Base;
use super::layer::{Layer, LayerEntry};
use super::totals::Summand;
use super::{StoreError, Totals};
use bytes::Bytes;
use std::path::PathBuf;
use std::sync::Arc;

/// The rows of a state: overlay, frozen overlay and base as one ordered map. Keys and values are
/// opaque bytes; keys are ordered bytewise.
pub struct Rows {
    pub(super) overlay: Layer,
    /// Changes that are being flushed. Never modified.
    pub(super) frozen: Option<Arc<Layer>>,
    /// The current generation, as of the last flush.
    pub(super) base: Option<Base>,
    pub(super) totals: Totals,
    /// See [`Rows::work`].
    work: u64,
}

/// The row of a key, looked up once for reading and for changing it.
pub struct Entry<'a> {
    slot: LayerEntry<'a>,
    /// Its value in the layers below, if the overlay has no change of this key.
    below: Option<Bytes>,
    totals: &'a mut Totals,
    work: &'a mut u64,
}

impl Entry<'_> {
    /// The value, if there is a row.
    pub fn get(&self) -> Option<&Bytes> {
        self.slot.get().unwrap_or(self.below.as_ref())
    }

    /// Sets the value.
    pub fn set(mut self, value: Bytes) {
        let new = self.get().is_none();
        self.subtract();
        let row = self.totals.add(self.slot.key, &value);
        *self.work += row.bytes;
        self.slot.set(value, row.hash, new);
    }

    /// Removes the row and returns the value it had.
    pub fn remove(mut self) -> Option<Bytes> {
        self.get()?;
        self.subtract();
        self.slot.remove().or(self.below)
    }

    /// Subtracts the row from the totals.
    fn subtract(&mut self) {
        let old = match (self.slot.get(), &self.below) {
            (None, Some(below)) => Some(Summand::of(self.slot.key, below)),
            _ => self.slot.summand(),
        };
        if let Some(old) = old {
            *self.work += old.bytes;
            self.totals.remove(old);
        }
    }
}

impl Rows {
    pub(super) fn new(base: Option<Base>, totals: Totals) -> Rows {
        Rows {
            overlay: Layer::default(),
            frozen: None,
            base,
            totals,
            work: 0,
        }
    }

    /// Creates rows that exist in memory only, for tests of state machines.
    pub fn in_memory() -> Rows {
        Rows::new(None, Totals::default())
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.overlay.get(key) {
            Some(change) => Ok(change.cloned()),
            None => below(&self.frozen, &self.base, key),
        }
    }

    /// Looks up the row of a key, for reading and for changing it.
    pub fn entry<'a>(&'a mut self, key: &'a [u8]) -> Result<Entry<'a>, StoreError> {
        let slot = self.overlay.entry(key);
        let below = match slot.get() {
            Some(_) => None,
            None => below(&self.frozen, &self.base, key)?,
        };
        Ok(Entry {
            slot,
            below,
            totals: &mut self.totals,
            work: &mut self.work,
        })
    }

    /// Sets a key.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let entry = self.entry(key)?;
        entry.set(Bytes::copy_from_slice(value));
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
            slot: self.overlay.entry(key),
            below: value,
            totals: &mut self.totals,
            work: &mut self.work,
        }
    }

    /// Removes a key. True when it existed.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, StoreError> {
        Ok(self.take(key)?.is_some())
    }

    /// Removes a key and returns its value.
    pub fn take(&mut self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.entry(key)?.remove())
    }

    /// Rows with `from <= key < to` in key order; an empty `to` means to the end. Stops at
    /// `max_rows` rows or `max_bytes` bytes, but returns at least one row if there is one and
    /// `max_rows` is not 0.
    ///
    /// Removed rows that are not flushed yet still cost time. To delete a range in steps, continue
    /// after the last key seen instead of starting over. The first call after many changes sorts
    /// their keys, so do not poll a range without need.
    pub fn range(
        &self,
        from: &[u8],
        to: &[u8],
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let mut rows = Vec::new();
        if max_rows == 0 || (!to.is_empty() && from >= to) {
            return Ok(rows);
        }
        let none = Layer::default();
        let frozen = self.frozen.as_deref().unwrap_or(&none);
        let (overlay, frozen) = (self.overlay.ordered(), frozen.ordered());
        let mut above = overlay.range(from, to).peekable();
        let mut middle = frozen.range(from, to).peekable();
        let below = self.base.as_ref().map(|base| base.range(from, to));
        let mut below = below.transpose()?.into_iter().flatten();
        let mut stored = below.next().transpose()?;
        let mut bytes = 0;
        loop {
            // The smallest key of the three layers. The uppermost layer that has it decides.
            let keys = [
                above.peek().map(|(key, _)| &key[..]),
                middle.peek().map(|(key, _)| &key[..]),
                stored.as_ref().map(|(key, _)| &key[..]),
            ];
            let Some(least) = keys.into_iter().flatten().min() else {
                break;
            };
            let in_above = above.peek().is_some_and(|(key, _)| &key[..] == least);
            let in_middle = middle.peek().is_some_and(|(key, _)| &key[..] == least);
            let in_stored = stored.as_ref().is_some_and(|(key, _)| &key[..] == least);
            let mut row = None;
            if in_stored {
                row = std::mem::replace(&mut stored, below.next().transpose()?);
            }
            if in_middle && let Some((key, change)) = middle.next() {
                row = change.map(|value| (Bytes::copy_from_slice(key), value.clone()));
            }
            if in_above && let Some((key, change)) = above.next() {
                row = change.map(|value| (Bytes::copy_from_slice(key), value.clone()));
            }
            let Some((key, value)) = row else { continue };
            bytes += key.len() + value.len();
            if bytes > max_bytes && !rows.is_empty() {
                break;
            }
            rows.push((key, value));
            if rows.len() >= max_rows || bytes >= max_bytes {
                break;
            }
        }
        Ok(rows)
    }

    /// Sum of the hashes of all rows, independent of their order and history.
    pub fn digest(&self) -> u64 {
        self.totals.digest
    }

    /// Bytes of keys and values that changes have touched so far, old and new ones. A measure
    /// of work that does not depend on the machine.
    pub fn work(&self) -> u64 {
        self.work
    }

    /// Number of rows.
    pub fn len(&self) -> u64 {
        self.totals.rows
    }

    /// True when there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The file with the rows, for errors about their contents.
    pub fn path(&self) -> PathBuf {
        match &self.base {
            Some(base) => base.path().to_path_buf(),
            None => PathBuf::from("state"),
        }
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
fn below(
    frozen: &Option<Arc<Layer>>,
    base: &Option<Base>,
    key: &[u8],
) -> Result<Option<Bytes>, StoreError> {
    if let Some(change) = frozen.as_ref().and_then(|frozen| frozen.get(key)) {
        return Ok(change.cloned());
    }
    match base {
        Some(base) => base.get(key),
        None => Ok(None),
    }
}
