//! Finds items by their bytes, and remembers the path.

use super::{HASH, Item, Tree};
use crate::collection::codec::joined;
use crate::collection::db::CommandResult;
use crate::collection::node::{Cell, Place, cells};
use bytes::Bytes;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::ops::Range;

/// A name is likely to belong behind the last item of a leaf if its hash is within so many average
/// distances between items of the next leaf. This covers 95% of the names that do.
const NEAR_ITEMS: u64 = 3;
/// Heights whose pages a path has. Below the root, that is all in a tree of some million items.
const PATH_PAGES: usize = 3;

/// Where the last search or walk has stopped in each node. What it has found is mostly read or
/// changed next, which then scans no node again.
#[derive(Default)]
pub(super) struct Path {
    pub(super) root: std::cell::Cell<Place>,
    /// By height. A page is held, so no other one can have its address.
    pages: RefCell<[Option<(Bytes, Place)>; PATH_PAGES]>,
    /// The positions in the leaf of the last search, until the next [`Tree::get`] or change. To
    /// get one of them counts no work for the path.
    pub(super) positions: std::cell::Cell<Option<Range<u64>>>,
}

impl Path {
    pub(super) fn place_in(&self, page: &[u8], height: u64) -> Option<Place> {
        let pages = self.pages.borrow();
        let (own, place) = pages.get(height as usize)?.as_ref()?;
        std::ptr::eq(page, &**own).then_some(*place)
    }

    /// Its leaf, unless that is the root.
    pub(super) fn leaf(&self) -> Option<Bytes> {
        let pages = self.pages.borrow();
        pages[0].as_ref().map(|(leaf, _)| leaf.clone())
    }

    /// Notes the place in a page, or else in the root.
    pub(super) fn note(&self, page: Option<Bytes>, height: u64, place: Place) {
        if page.is_none() {
            self.root.set(place);
        }
        if let Some(own) = self.pages.borrow_mut().get_mut(height as usize) {
            *own = page.map(|page| (page, place));
        }
    }
}

/// Like `starts_with`. Mostly one byte decides, which needs no call.
fn begins(all: &[u8], part: &[u8]) -> bool {
    all.get(part.len().wrapping_sub(1)) == part.last() && all.starts_with(part)
}

/// The first eight bytes as a number, with zeros for those that are missing.
fn first_word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(word) => u64::from_be_bytes(*word),
        None => (bytes.iter().zip(1..))
            .map(|(byte, n)| u64::from(*byte) << (64 - 8 * n))
            .sum(),
    }
}

impl Tree<'_> {
    /// In a small tree, the first item with this beginning.
    pub(in crate::collection) fn search_root(
        &self,
        beginning: &[u8],
    ) -> CommandResult<Option<(u64, Item<'_>)>> {
        let (root, mut passed) = (self.root()?, Place::default());
        for (place, cell) in passed.cells(root, 0) {
            if cell.text.first() == beginning.first()
                && beginning.starts_with(cell.prefix(beginning.len()))
                && let item = self.item(root, cell)?
                && item.starts_with(beginning)
            {
                self.path.root.set(place);
                return Ok(Some((place.items, item)));
            }
            passed = place;
        }
        self.path.root.set(passed);
        Ok(None)
    }

    /// In a sorted tree, the number of items that are less than `probe`.
    pub(crate) fn rank(&self, probe: &[u8]) -> CommandResult<u64> {
        self.spend(4 * probe.len())?;
        let (root, mut page, mut within) = (self.root()?, None, 0..self.len);
        for height in (1..=self.height).rev() {
            let node: &Bytes = page.as_ref().unwrap_or(root);
            let Some((place, child)) = self.last_below(node, height, within.start, probe)? else {
                return Ok(within.start);
            };
            let below = self.pages.read(child.page);
            if below.is_err()
                && height == 1
                && let Some(next) = self.leaf_to_read_ahead(node, child, probe)
            {
                // The read only records the page as missing. The command fails anyway.
                let _ = self.pages.read(next);
            }
            let start = self.position(within.start, place);
            within = start..start + child.count;
            self.path.note(page.replace(below?), height, place);
        }
        let leaf = page.as_ref().unwrap_or(root);
        let place = (self.last_below(leaf, 0, within.start, probe)?).map(|(place, _)| place);
        let rank = place.map_or(within.start, |place| self.position(within.start, place) + 1);
        self.path.note(page, 0, place.unwrap_or_default());
        self.path.positions.set(Some(within));
        Ok(rank.min(self.len))
    }

    /// The position of a place in a node that begins at `start`.
    fn position(&self, start: u64, place: Place) -> u64 {
        (start + place.items).min(self.len)
    }

    /// The page behind a `leaf` that a coordinator lacks, if a write will probably need that too. A
    /// name that belongs behind the last item of a leaf goes into the next one. Among some dozen
    /// names there is usually such a one, which would cost a further fetch and execution.
    #[cold]
    fn leaf_to_read_ahead(&self, parent: &[u8], leaf: Cell<'_>, probe: &[u8]) -> Option<u64> {
        // Only hashes of names are spread evenly.
        if self.prefix != HASH || !self.pages.db.is_copy() {
            return None;
        }
        let mut rest = cells(parent).skip_while(|cell| cell.page != leaf.page);
        let next = rest.nth(1)?;
        let number = |hash: &[u8]| hash.first_chunk().copied().map(u32::from_be_bytes);
        let end = number(next.text)?;
        let width = u64::from(end.saturating_sub(number(leaf.text)?));
        let distance = u64::from(end.saturating_sub(number(probe)?));
        (distance.saturating_mul(leaf.count) <= NEAR_ITEMS * width).then_some(next.page)
    }

    /// The last cell whose first item is less than `probe`, behind its place. The node begins at
    /// the position `start`.
    fn last_below<'n>(
        &self,
        node: &'n [u8],
        height: u64,
        start: u64,
        probe: &[u8],
    ) -> CommandResult<Option<(Place, Cell<'n>)>> {
        // No text is cut within the prefix, so one that is less there has an item that is less.
        let word = first_word(&probe[..probe.len().min(self.prefix)]);
        let near = Place::near(node, height, word);
        let (mut below, mut unsure) = (None, Vec::new());
        for (place, cell) in near.cells(node, height) {
            let is_cut = cell.count > 0 && cell.text.len() >= self.prefix;
            match cell.compare(probe) {
                Ordering::Less if is_cut && begins(probe, cell.text) => unsure.push((place, cell)),
                Ordering::Less => {
                    unsure.clear();
                    below = Some((place, cell));
                }
                _ => break,
            }
        }
        let mut unsure = &unsure[..];
        while let (before, [middle, behind @ ..]) = unsure.split_at(unsure.len() / 2) {
            match self.get(self.position(start, middle.0))? < probe {
                true => (below, unsure) = (Some(*middle), behind),
                false => unsure = before,
            }
        }
        Ok(below)
    }

    /// In a sorted tree, the position behind all items that have this beginning.
    pub(crate) fn rank_behind(&self, beginning: &[u8]) -> CommandResult<u64> {
        match beginning.iter().rposition(|byte| *byte < u8::MAX) {
            Some(last) => self.rank(&joined(&[&beginning[..last], &[beginning[last] + 1]])),
            None => Ok(self.len),
        }
    }
}
