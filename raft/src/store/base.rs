//! A reader's view of one generation file.

use super::generation::{Generation, Place};
use super::header::Commit;
use super::schema::{META, META_KEY, Meta, ROWS};
use super::{Stamp, StoreError, Totals};
use bytes::Bytes;
use redb::{ReadOnlyTable, ReadTransaction, ReadableDatabase};
use std::path::PathBuf;
use std::sync::Arc;
use world::codec::try_decode;

/// A view of what was committed when it was created: one read transaction, kept from one flush to
/// the next. A transaction per read would double the cost of a read, and one held longer would keep
/// redb from reusing pages.
#[derive(Clone)]
pub(super) struct Base {
    pub(super) generation: Generation,
    read: Arc<ReadTransaction>,
    table: Arc<ReadOnlyTable<&'static [u8], &'static [u8]>>,
}

impl Base {
    /// Views the last commit.
    pub(super) fn view(generation: Generation) -> Result<Base, StoreError> {
        let place = &generation.place;
        let (read, table) = place.guarded(|| {
            let read = generation.database.begin_read();
            let read = read.map_err(|e| place.redb(e))?;
            let table = read.open_table(ROWS).map_err(|e| place.redb(e))?;
            Ok((read, table))
        })?;
        Ok(Base {
            generation,
            read: Arc::new(read),
            table: Arc::new(table),
        })
    }

    /// Opens an existing generation and returns what it covers.
    pub(super) fn load(
        place: &Place,
        cache_bytes: usize,
    ) -> Result<(Base, Stamp, Totals), StoreError> {
        place.must_exist()?;
        let base = Base::view(place.open(cache_bytes)?)?;
        let (stamp, totals) = base.stamp()?;
        if base.generation.commit == Commit::Previous {
            base.verify(totals)?;
        }
        Ok((base, stamp, totals))
    }

    /// Reads all rows and checks that they add up to `expected`.
    fn verify(&self, expected: Totals) -> Result<(), StoreError> {
        let mut totals = Totals::default();
        for row in self.range(&[], &[])? {
            let (key, value) = row?;
            totals.add(&key, &value);
        }
        let place = &self.generation.place;
        match totals == expected {
            true => Ok(()),
            false => Err(place.damaged("its rows are not those of its stamp")),
        }
    }

    /// The stamp that was committed with these rows.
    pub(super) fn stamp(&self) -> Result<(Stamp, Totals), StoreError> {
        let place = &self.generation.place;
        let found = place.guarded(|| {
            let table = self.read.open_table(META).map_err(|e| place.redb(e))?;
            let found = table.get(META_KEY).map_err(|e| place.redb(e))?;
            Ok(found.map(|bytes| bytes.value().to_vec()))
        })?;
        let Some(bytes) = found else {
            return Err(place.damaged("it has no stamp"));
        };
        if let Some(&variant @ Meta::VARIANTS..0x80) = bytes.first() {
            return Err(StoreError::unknown_format(&place.path(), variant + 1));
        }
        let meta: Meta = try_decode(&bytes)
            .map_err(|e| place.damaged(format_args!("its stamp does not decode: {e}")))?;
        Ok(meta.split())
    }

    pub(super) fn path(&self) -> PathBuf {
        self.generation.place.path()
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let place = &self.generation.place;
        place.guarded(|| match self.table.get(key) {
            Ok(found) => Ok(found.map(|value| Bytes::copy_from_slice(value.value()))),
            Err(error) => Err(place.redb(error)),
        })
    }

    /// Rows with `from <= key < to` in key order; an empty `to` means to the end. `from` must not
    /// be above `to`.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> Result<impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> + use<>, StoreError> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let upper = if to.is_empty() {
            Unbounded
        } else {
            Excluded(to)
        };
        let place = self.generation.place.clone();
        let mut rows = Some(place.guarded(|| {
            let rows = self.table.range::<&[u8]>((Included(from), upper));
            rows.map_err(|e| place.redb(e))
        })?);
        Ok(std::iter::from_fn(move || {
            let row = place.guarded(|| {
                let Some(row) = rows.as_mut().and_then(Iterator::next) else {
                    return Ok(None);
                };
                let (key, value) = row.map_err(|e| place.redb(e))?;
                let copy = Bytes::copy_from_slice;
                Ok(Some((copy(key.value()), copy(value.value()))))
            });
            if row.is_err() {
                rows = None;
            }
            row.transpose()
        }))
    }
}
