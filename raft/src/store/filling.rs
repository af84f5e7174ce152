//! Filling a new generation file in key order, for a rewrite or an install.

use super::base::Base;
use super::error::check_free;
use super::generation::{Generation, Place, begin, put_meta};
use super::schema::{Meta, ROWS};
use super::{Stamp, StoreError, Totals};
use bytes::Bytes;
use redb::Durability;

/// Most bytes of redb's page cache while a generation is being filled.
const FILL_CACHE: usize = 8 << 20;
/// Bytes of rows in each commit before the last. Each needs twice as much free space, so long ones
/// would need more of a nearly full disk than the rows take.
const FILL_BATCH: usize = 1 << 20;
/// The same when space is tight.
const TIGHT_BATCH: usize = 128 << 10;

/// A generation that is being filled in key order. Dropping it before `finish` removes its file.
pub(super) struct Filling {
    pub(super) place: Place,
    /// Bytes that must stay free on the disk.
    reserve: u64,
    /// The disk has no space for a usual batch and the whole cache. Commits are then short, and
    /// durable: others leave their pages in the cache, where no check of the free space sees them.
    is_tight: bool,
    generation: Option<Generation>,
    batch: Vec<(Bytes, Bytes)>,
    batch_bytes: usize,
    last_key: Option<Bytes>,
    pub(super) totals: Totals,
}

impl Filling {
    /// Creates an empty generation. Refused when the disk has no space for `expected` bytes and the
    /// reserve.
    pub(super) fn create(
        place: Place,
        (reserve, cache_bytes): (u64, usize),
        expected: u64,
    ) -> Result<Filling, StoreError> {
        place.remove();
        check_free(&place.disk, &place.path(), reserve.saturating_add(expected))?;
        // No pages are held back: the checks of the free space would not see them.
        let opened = place.open_with(FILL_CACHE.min(cache_bytes), 0);
        // A failed attempt must leave no file: on a full disk it is repeated, each time with a new
        // generation number.
        let generation = opened.inspect_err(|_| place.remove())?;
        Ok(Filling {
            is_tight: is_tight(&place, reserve),
            place,
            reserve,
            generation: Some(generation),
            batch: Vec::new(),
            batch_bytes: 0,
            last_key: None,
            totals: Totals::default(),
        })
    }

    /// Adds a row. False when its key is not above the previous one.
    pub(super) fn add(&mut self, key: Bytes, value: Bytes) -> Result<bool, StoreError> {
        if self.last_key.as_ref().is_some_and(|last| *last >= key) {
            return Ok(false);
        }
        self.last_key = Some(key.clone());
        self.totals.add(&key, &value);
        self.batch_bytes += key.len() + value.len();
        self.batch.push((key, value));
        let most = if self.is_tight {
            TIGHT_BATCH
        } else {
            FILL_BATCH
        };
        if self.batch_bytes >= most {
            self.commit(None)?;
        }
        Ok(true)
    }

    /// Commits the batch. The last one has the stamp.
    fn commit(&mut self, meta: Option<&Meta>) -> Result<(), StoreError> {
        self.place.clone().guarded(|| self.write_batch(meta))
    }

    fn write_batch(&mut self, meta: Option<&Meta>) -> Result<(), StoreError> {
        let place = &self.place;
        // In the worst case the leaf pages are half full.
        let batch = 2 * self.batch_bytes as u64;
        check_free(&place.disk, &place.path(), self.reserve + batch)?;
        self.is_tight = is_tight(place, self.reserve);
        let generation = self.generation.as_ref().expect("open until finished");
        let durability = if meta.is_some() || self.is_tight {
            Durability::Immediate
        } else {
            Durability::None
        };
        let write = begin(generation, durability)?;
        {
            let mut rows = write.open_table(ROWS).map_err(|e| place.redb(e))?;
            for (key, value) in self.batch.drain(..) {
                rows.insert(&key[..], &value[..])
                    .map_err(|e| place.redb(e))?;
            }
        }
        self.batch_bytes = 0;
        if let Some(meta) = meta {
            put_meta(place, &write, meta)?;
        }
        write.commit().map_err(|e| place.redb(e))
    }

    /// Commits durably under `stamp` and opens the generation for use. It is not current yet.
    pub(super) fn finish(mut self, stamp: &Stamp, cache_bytes: usize) -> Result<Base, StoreError> {
        let meta = Meta::new(stamp.clone(), self.totals);
        self.commit(Some(&meta))?;
        // The file grew by doubling. Closing it trims it.
        drop(self.generation.take());
        match self.place.open(cache_bytes).and_then(Base::view) {
            Ok(base) => Ok(base),
            Err(error) => {
                self.place.remove();
                Err(error)
            }
        }
    }
}

/// See [`Filling::is_tight`]. Also true if the disk does not answer; its next use reports that.
fn is_tight(place: &Place, reserve: u64) -> bool {
    let usual = (2 * FILL_BATCH + FILL_CACHE) as u64;
    !place.disk.free().is_ok_and(|free| free >= reserve + usual)
}

impl Drop for Filling {
    fn drop(&mut self) {
        if let Some(generation) = self.generation.take() {
            drop(generation);
            self.place.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::disk::{SimDisk, SimDiskOptions};

    /// Rows just over 16 KiB take twice their length, the most that is expected of them.
    #[test]
    fn a_copy_leaves_the_reserve_or_is_refused() {
        const RESERVE: u64 = 512 << 10;
        let mut complete = Vec::new();
        for capacity in (12..=24).map(|n| n << 18) {
            let options = SimDiskOptions {
                capacity,
                sparse: true,
                ..SimDiskOptions::default()
            };
            let disk = SimDisk::new("disk", 1, options).disk();
            let copy = || {
                let mut filling = Filling::create(Place::new(&disk, 1), (RESERVE, FILL_CACHE), 0)?;
                for key in 0..130 {
                    filling.add(vec![key].into(), vec![key; 16 << 10].into())?;
                }
                filling.finish(&Stamp::default(), FILL_CACHE)
            };
            let (copy, free) = (copy(), disk.free().unwrap());
            // The pages above the rows are not in the estimate.
            assert!(free > RESERVE * 3 / 4, "{free} of {capacity} are free");
            complete.push(copy.is_ok());
        }
        assert!(
            complete.is_sorted() && !complete[0] && complete[12],
            "{complete:?}"
        );
    }
}
