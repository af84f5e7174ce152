//! The pages of [collections](kv_redis::collection) as rows, from level 3 on.
//!
//! They stand under a number that the shard never gives twice, not under their key: a rename
//! rewrites one row, and a key that is made again does not see old pages. A collection that is
//! deleted leaves a *grave*. Its pages go in bounded steps, with the keys that have expired.
//! So do those that were [cut off](kv_redis::collection::free_cut) a collection that lives. Its key
//! is noted among the graves, under the number 0, which no collection has.

use super::keys::{self, GRAVES, PAGES};
use super::row::Row;
use super::state::Counters;
use super::value::{self, Head};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::step::StepReply;
use kv_wire::txn::Fetch;
use raft::store::{Key, Rows, StoreError};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Most rows that one range of a fetch reads.
const STEP_ROWS: usize = Threshold::ReapedPages.usual();
/// About the most bytes that one step deletes, or one range of a fetch reads.
const STEP_BYTES: usize = 1 << 20;
/// Most graves of one step.
const GRAVES_AT_ONCE: usize = 256;

/// A page of a string with exactly `len` bytes.
pub(crate) fn padded(page: Option<Bytes>, len: usize) -> Bytes {
    static ZEROS: [u8; value::PIECE_BYTES] = [0; value::PIECE_BYTES];
    match page {
        Some(page) if page.len() >= len => page.slice(..len),
        Some(page) => [&page, &ZEROS[page.len()..len]].concat().into(),
        None => Bytes::from_static(&ZEROS[..len]),
    }
}

/// The pages of the generation with this shard and number.
#[derive(Clone, Copy)]
pub(crate) struct Pages(pub(crate) ShardId, pub(crate) u64);

impl Pages {
    pub(crate) fn row(self, collection: u64, page: u64) -> Key {
        keys::numbered(self.0, self.1, PAGES, &[collection, page])
    }

    /// A piece of a string of `len` bytes that has pages.
    pub(crate) fn piece(
        self,
        rows: &Rows,
        collection: u64,
        number: u32,
        len: usize,
    ) -> Result<Bytes, StoreError> {
        let page = rows.get(&self.row(collection, number.into()))?;
        Ok(padded(page, value::span(number, len).len()))
    }

    /// The first pages with these numbers: at most `max_rows` of them, and about `max_bytes`.
    pub(crate) fn range(
        self,
        rows: &Rows,
        collection: u64,
        numbers: RangeInclusive<u64>,
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError> {
        let end = [&self.row(collection, *numbers.end())[..], &[0]].concat();
        let found = rows.range(
            &self.row(collection, *numbers.start()),
            &end,
            max_rows,
            max_bytes,
        )?;
        Ok(found
            .into_iter()
            .map(|(row, page)| (keys::last_number(&row), page))
            .collect())
    }

    pub(crate) fn store(
        self,
        rows: &mut Rows,
        collection: u64,
        pages: BTreeMap<u64, Option<Bytes>>,
        counters: &mut Counters,
    ) -> Result<(), StoreError> {
        for (number, page) in pages {
            let row = self.row(collection, number);
            let entry = rows.entry(&row)?;
            counters.bytes += page.as_ref().map_or(0, Bytes::len) as u64;
            counters.bytes -= entry.get().map_or(0, <[u8]>::len) as u64;
            match page {
                Some(page) => entry.set(page),
                None => drop(entry.remove()),
            }
        }
        Ok(())
    }

    /// Notes that the pages of a collection from this one on are to be deleted.
    pub(crate) fn dig(self, rows: &mut Rows, collection: u64, from: u64) -> Result<(), StoreError> {
        rows.put(
            &keys::numbered(self.0, self.1, GRAVES, &[collection]),
            &from.to_row(),
        )
    }

    /// The first graves. None is before `front`, which is moved up to them.
    pub(crate) fn graves(
        self,
        rows: &Rows,
        front: &Cell<u64>,
        count: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let from = keys::numbered(self.0, self.1, GRAVES, &[front.get().max(1)]);
        let to = keys::numbered(self.0, self.1, GRAVES + 1, &[]);
        let found = rows.range(&from, &to, count, usize::MAX)?;
        front.set((found.first()).map_or(u64::MAX, |(grave, _)| keys::last_number(grave)));
        Ok(found)
    }

    /// The row that says that pages were cut off a key.
    pub(crate) fn cut_row(self, key: &[u8]) -> Vec<u8> {
        [&keys::numbered(self.0, self.1, GRAVES, &[0]), key].concat()
    }

    /// The first keys that have such a row.
    pub(crate) fn cut_keys(self, rows: &Rows, count: usize) -> Result<Vec<Bytes>, StoreError> {
        let [from, to] = [0, 1].map(|number| keys::numbered(self.0, self.1, GRAVES, &[number]));
        let found = rows.range(&from, &to, count, usize::MAX)?.into_iter();
        Ok(found.map(|(row, _)| row.slice(from.len()..)).collect())
    }

    /// Deletes some pages of the oldest graves.
    pub(crate) fn reap(
        self,
        rows: &mut Rows,
        front: &Cell<u64>,
        counters: &mut Counters,
    ) -> Result<(), StoreError> {
        let mut left = (Threshold::ReapedPages.get(), STEP_BYTES);
        for (grave, from) in self.graves(rows, front, GRAVES_AT_ONCE)? {
            world::mark!("expiry: pages of a deleted collection are deleted");
            let (collection, mut from) = (keys::last_number(&grave), u64::from_row(&from)?);
            loop {
                if left.0 == 0 || left.1 == 0 {
                    return self.dig(rows, collection, from);
                }
                let pages = self.range(rows, collection, from..=u64::MAX, left.0, left.1)?;
                if pages.is_empty() {
                    break;
                }
                for (number, page) in pages {
                    (from, left) = (number, (left.0 - 1, left.1.saturating_sub(page.len())));
                    counters.bytes -= page.len() as u64;
                    rows.known(&self.row(collection, number), Some(page))
                        .remove();
                }
            }
            rows.delete(&grave)?;
        }
        Ok(())
    }

    /// [Prefetches](Rows::prefetch) the pages that the next step deletes. A grave whose pages are
    /// cold counts as one page, so that those of many are loaded side by side.
    pub(crate) fn prefetch_reaped(self, rows: &Rows, front: &Cell<u64>) {
        let (mut pages, mut bytes) = (Threshold::ReapedPages.get(), STEP_BYTES);
        let graves = rows.prefetch(self.graves(rows, front, GRAVES_AT_ONCE));
        for (grave, from) in graves.unwrap_or_default() {
            let numbers = u64::from_row(&from).unwrap_or_default()..=u64::MAX;
            let read = self.range(rows, keys::last_number(&grave), numbers, pages, bytes);
            let found = rows.prefetch(read).unwrap_or_default();
            pages = pages.saturating_sub(found.len().max(1));
            bytes = bytes.saturating_sub(found.iter().map(|(_, page)| page.len()).sum());
            if pages == 0 || bytes == 0 {
                return;
            }
        }
    }

    pub(crate) fn head(self, rows: &Rows, key: &[u8]) -> Result<Option<Head>, StoreError> {
        let row = rows.get(&keys::data(self.0, self.1, key))?;
        row.map(|row| value::head(rows, &row)).transpose()
    }

    pub(crate) fn fetch(self, rows: &Rows, asked: &Fetch) -> Result<StepReply, StoreError> {
        let head = self.head(rows, &asked.key)?;
        let Some(head) = head.filter(|head| head.change == asked.version) else {
            return Ok(StepReply::Over);
        };
        let (collection, mut pages) = (head.value.paged().unwrap_or(0), Vec::new());
        for &number in &asked.numbers {
            pages.extend(
                rows.get(&self.row(collection, number))?
                    .map(|page| (number, page)),
            );
        }
        let [(number, ref page), ..] = pages[..] else {
            return Ok(StepReply::Pages(pages));
        };
        let mask = asked
            .width
            .min(1 << (STEP_BYTES / page.len().max(1)).ilog2())
            .saturating_sub(1);
        if mask == 0 {
            return Ok(StepReply::Pages(pages));
        }
        let before = self.range(
            rows,
            collection,
            number & !mask..=number,
            STEP_ROWS,
            STEP_BYTES,
        )?;
        let after = self.range(
            rows,
            collection,
            number..=number | mask,
            STEP_ROWS,
            STEP_BYTES,
        )?;
        let all = BTreeMap::from_iter([pages, before, after].into_iter().flatten());
        Ok(StepReply::Pages(all.into_iter().collect()))
    }
}
