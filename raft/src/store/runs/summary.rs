//! The summary of a run: the top level of its index, and all that always stays in memory.
//!
//! It cuts the run's [index](super::index) and filter into [pages](super::pages), and has the first
//! key, the position and a checksum of each. So a page can be read and verified by itself.

use super::block;
use super::entry::RunEntry;
use postcard::take_from_bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of a bucket of a filter. One bucket decides about a key.
pub(super) const BUCKET: usize = 32;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The first separator of each index page, one after the other.
    keys: Vec<u8>,
    pages: Vec<PageEnds>,
    /// The offsets in the file of the first separator, of the first place, and of the filter.
    separators_at: u64,
    places_at: u64,
    filter_at: u64,
    /// The buckets of the filter, and those of each of its pages but the last.
    buckets: u32,
    page_buckets: u32,
    filter_sums: Vec<u64>,
    /// The highest key.
    pub(super) last: Vec<u8>,
    /// Rows, with deletion markers.
    pub(super) rows: u64,
    /// Their [`row_bytes`](super::row_bytes).
    pub(super) row_bytes: u64,
}

/// Where the things of an index page end, and so those of the next one begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct PageEnds {
    key: u32,
    separators: u32,
    places: u32,
    blocks: u64,
    sum: u64,
}

/// Where an index page is in its file.
pub(super) struct PageLocation {
    pub(super) separators: Range<u64>,
    pub(super) places: Range<u64>,
    /// The bytes of the separators before its own, from which its places count.
    pub(super) separators_before: u32,
    /// The blocks that it lists.
    pub(super) blocks: Range<u64>,
    pub(super) sum: u64,
}

/// The checksum of a page of run `id` that consists of these pieces. The last is at `offset`.
pub(super) fn checksum(id: u64, offset: u64, pieces: &[&[u8]]) -> u64 {
    let add = |sum, piece: &&[u8]| xxh3_64_with_seed(piece, sum);
    pieces.iter().fold(block::seed(id, offset), add)
}

impl Summary {
    /// Cuts the contents of a run's index block into pages of about `page_bytes`. `None`: they are
    /// no index of that run.
    pub(super) fn of(entry: RunEntry, contents: &[u8], page_bytes: usize) -> Option<Summary> {
        let offset_of = |rest: &[u8]| entry.index_at + (contents.len() - rest.len()) as u64;
        let (separators, rest) = take_from_bytes::<&[u8]>(contents).ok()?;
        let separators_at = offset_of(rest) - separators.len() as u64;
        let (count, places) = take_from_bytes::<u64>(rest).ok()?;
        let mut summary = Summary {
            separators_at,
            places_at: offset_of(places),
            page_buckets: u32::try_from(page_bytes / BUCKET).ok()?.max(1),
            ..Summary::default()
        };
        // The ends of the last page, and those of the blocks so far.
        let (mut closed, mut open, mut rest) = (PageEnds::default(), PageEnds::default(), places);
        for number in 1..=count {
            let ((end, offset), behind) = take_from_bytes::<(u32, u64)>(rest).ok()?;
            let separator = separators.get(open.separators as usize..end as usize)?;
            if open.places == closed.places {
                summary.keys.extend_from_slice(separator);
            }
            let next = match number < count {
                true => take_from_bytes::<(u32, u64)>(behind).ok()?.0.1,
                false => entry.index_at,
            };
            (offset == open.blocks && offset < next).then_some(())?;
            rest = behind;
            open = PageEnds {
                key: u32::try_from(summary.keys.len()).ok()?,
                separators: end,
                places: u32::try_from(places.len() - rest.len()).ok()?,
                blocks: next,
                sum: 0,
            };
            let pieces = [
                &separators[closed.separators as usize..open.separators as usize],
                &places[closed.places as usize..open.places as usize],
            ];
            // A page in memory has the offsets of its blocks in 32 bits.
            if pieces[0].len() + pieces[1].len() >= page_bytes
                || u32::try_from(next - closed.blocks).is_err()
                || number == count
            {
                let offset = summary.places_at + u64::from(closed.places);
                open.sum = checksum(entry.id, offset, &pieces);
                summary.pages.push(open);
                closed = open;
            }
        }
        let ((last, rows, row_bytes, filter), []) =
            take_from_bytes::<(&[u8], u64, u64, &[u8])>(rest).ok()?
        else {
            return None;
        };
        (summary.last, summary.rows, summary.row_bytes) = (last.into(), rows, row_bytes);
        summary.filter_at = offset_of(&[]) - filter.len() as u64;
        summary.buckets = u32::try_from(filter.len() / BUCKET).ok()?;
        let page_bytes = summary.page_buckets as usize * BUCKET;
        for (number, page) in filter.chunks(page_bytes).enumerate() {
            let offset = summary.filter_at + (number * page_bytes) as u64;
            (summary.filter_sums).push(checksum(entry.id, offset, &[page]));
        }
        (filter.len().is_multiple_of(BUCKET) && summary.is_sound(entry)).then(|| summary.shrunk())
    }

    /// Decodes a stored summary. `None` also if one of its pages is not within the run's index.
    pub(super) fn decode(entry: RunEntry, contents: &[u8]) -> Option<Summary> {
        let summary: Summary = world::codec::decode(contents)?;
        summary.is_sound(entry).then(|| summary.shrunk())
    }

    fn is_sound(&self, entry: RunEntry) -> bool {
        let (first, last) = (PageEnds::default(), self.ends_before(self.pages.len()));
        let rises = |one: &&PageEnds, next: &&PageEnds| {
            (one.key <= next.key && one.separators <= next.separators)
                && (one.places < next.places && one.blocks < next.blocks)
        };
        let is_inside = |at: u64, len: u64| at <= entry.bytes && len <= entry.bytes - at;
        [&first].into_iter().chain(&self.pages).is_sorted_by(rises)
            && (last.key as usize == self.keys.len() && last.blocks == entry.index_at)
            && is_inside(self.separators_at, last.separators.into())
            && is_inside(self.places_at, last.places.into())
            && is_inside(self.filter_at, u64::from(self.buckets) * BUCKET as u64)
            && (self.buckets > 0 && self.page_buckets > 0)
            && self.buckets.div_ceil(self.page_buckets) as usize == self.filter_sums.len()
    }

    fn shrunk(mut self) -> Summary {
        self.keys.shrink_to_fit();
        self.pages.shrink_to_fit();
        self.filter_sums.shrink_to_fit();
        self
    }

    /// Bytes of memory.
    pub(super) fn memory(&self) -> usize {
        let tables = size_of_val(&self.pages[..]) + size_of_val(&self.filter_sums[..]);
        self.keys.len() + self.last.len() + tables
    }

    pub(super) fn index_pages(&self) -> usize {
        self.pages.len()
    }

    pub(super) fn filter_pages(&self) -> usize {
        self.filter_sums.len()
    }

    fn ends_before(&self, page: usize) -> PageEnds {
        (page.checked_sub(1)).map_or(PageEnds::default(), |before| self.pages[before])
    }

    fn key_of(&self, page: usize) -> &[u8] {
        &self.keys[self.ends_before(page).key as usize..self.pages[page].key as usize]
    }

    /// The lowest key, if there is a row.
    pub(super) fn first(&self) -> Option<&[u8]> {
        (!self.pages.is_empty()).then(|| self.key_of(0))
    }

    /// The number of index pages whose first separators are `wanted`. Those must be the first ones.
    pub(super) fn count(&self, wanted: impl Fn(&[u8]) -> bool) -> usize {
        partition_point(self.pages.len(), |page| wanted(self.key_of(page)))
    }

    pub(super) fn index_page(&self, page: usize) -> PageLocation {
        let (before, own) = (self.ends_before(page), self.pages[page]);
        let within = |at: u64, from: u32, to: u32| at + u64::from(from)..at + u64::from(to);
        PageLocation {
            separators: within(self.separators_at, before.separators, own.separators),
            places: within(self.places_at, before.places, own.places),
            separators_before: before.separators,
            blocks: before.blocks..own.blocks,
            sum: own.sum,
        }
    }

    /// Where a page of the filter is in its file, and its checksum.
    pub(super) fn filter_page(&self, page: usize) -> (Range<u64>, u64) {
        let offset = |page: usize| {
            let bucket = (page as u64 * u64::from(self.page_buckets)).min(self.buckets.into());
            self.filter_at + bucket * BUCKET as u64
        };
        (offset(page)..offset(page + 1), self.filter_sums[page])
    }

    /// The page of the filter that decides about a hash, and the number of its bucket there. The
    /// upper half of a hash chooses the bucket, as a fraction of their number.
    pub(super) fn bucket_of(&self, hash: u64) -> (usize, u32) {
        let bucket = (((hash >> 32) * u64::from(self.buckets)) >> 32) as u32;
        let page = bucket / self.page_buckets;
        (page as usize, bucket % self.page_buckets)
    }
}

/// The number of the first of `0..len` for which `holds` is true. No later one may be such.
pub(super) fn partition_point(len: usize, holds: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, len);
    while low < high {
        let middle = low.midpoint(high);
        match holds(middle) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::super::index::Index;
    use super::*;

    const ENTRY: RunEntry = RunEntry {
        id: 7,
        index_at: 100,
        bytes: 1000,
    };

    fn of(places: &[(u32, u64)]) -> Option<Summary> {
        let index = Index {
            separators: b"ab".into(),
            places: places.into(),
            ..Index::default()
        };
        Summary::of(ENTRY, &index.encode(&[0; 40]), 1)
    }

    #[test]
    fn places_outside_the_separators_or_the_blocks_are_refused() {
        assert!(of(&[(0, 0), (2, 50)]).is_some());
        for second in [(3, 50), (0, 50), (2, 0), (2, 100), (2, u64::MAX)] {
            assert!(of(&[(1, 0), second]).is_none(), "{second:?}");
        }
    }

    #[test]
    fn a_stored_summary_is_refused_if_it_points_outside_its_run() {
        let summary = of(&[(1, 0), (2, 50)]).unwrap();
        assert_eq!((summary.index_pages(), summary.filter_pages()), (2, 2));
        let stored = world::codec::encode(&summary);
        assert_eq!(Summary::decode(ENTRY, &stored), Some(summary));
        for (index_at, bytes) in [(99, 1000), (100, 120)] {
            let other = RunEntry {
                id: 7,
                index_at,
                bytes,
            };
            assert_eq!(Summary::decode(other, &stored), None);
        }
    }
}
