//! A sequence of items as a B+ tree with counts. An item is found by its position, or in a sorted
//! sequence by its bytes, in the logarithm of their number. [`Tree::splice`] is the only change.

mod walk;

use super::MAX_PAGE;
use super::codec::malformed;
use super::db::{CommandResult, for_each};
use super::node::{Cell, KEPT, SHORT, cells, offset, put_cell};
use super::pages::{Pages, ROW_WORK};
use bytes::Bytes;
use kv_thresholds::Threshold;
use std::cmp::Ordering;
use std::ops::Range;
use std::rc::Rc;

pub(super) const MAX_HEIGHT: u64 = 24;
/// Bytes of the hash with which each item of a table of names begins.
pub(super) const HASH: usize = 6;
/// Items whose removal finds its pages one after the other.
const FEW: u64 = 4;
/// A name is likely to belong behind the last item of a leaf if its hash is within so many average
/// distances between items of the next leaf. This covers 95% of the names that do.
const NEAR_ITEMS: u64 = 3;
/// The work of handing an item to a command, which makes a reply of it.
pub(crate) const ITEM_WORK: u64 = 512;

/// Cells, and the number of their items.
type Counted<'c> = (&'c [u8], u64);
/// Numbers of pages that can be used again.
type Freed = smallvec::SmallVec<u64, 2>;

/// Like `starts_with`. Mostly one byte decides, which needs no call.
fn begins(all: &[u8], part: &[u8]) -> bool {
    all.get(part.len().wrapping_sub(1)) == part.last() && all.starts_with(part)
}

pub(crate) struct Tree<'a> {
    pages: Rc<Pages<'a>>,
    /// So many bytes of its first item stand for a child. At most [`KEPT`].
    prefix: usize,
    height: u64,
    len: u64,
    root: Bytes,
    /// The leaf in which the last search has ended, with its positions. It is mostly read next.
    searched: std::cell::Cell<Option<(Range<u64>, Bytes)>>,
}

impl<'a> Tree<'a> {
    pub(super) fn new(pages: Rc<Pages<'a>>, prefix: usize) -> Tree<'a> {
        Tree {
            pages,
            prefix,
            height: 0,
            len: 0,
            root: Bytes::new(),
            searched: None.into(),
        }
    }

    /// Continues with what [`Tree::parts`] has returned.
    pub(super) fn resume(&mut self, height: u64, len: u64, root: Bytes) -> CommandResult<()> {
        (self.height, self.len, self.root) = (height, len, root);
        (height <= MAX_HEIGHT).then_some(()).ok_or_else(malformed)
    }

    pub(super) fn parts(&self) -> (u64, u64, &[u8]) {
        (self.height, self.len, &self.root)
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Whether the root has all items. When that ends they are sorted by their prefixes.
    pub(crate) fn is_small(&self) -> bool {
        self.height == 0
    }

    pub(super) fn spend(&self, work: usize) -> CommandResult<()> {
        self.pages.db.spend(work as u64)
    }

    fn root(&self) -> CommandResult<Bytes> {
        self.pages.db.spend(ITEM_WORK + self.root.len() as u64)?;
        Ok(self.root.clone())
    }

    /// The item of a cell in a leaf.
    fn item(&self, leaf: &Bytes, cell: Cell<'_>) -> CommandResult<Bytes> {
        self.pages.db.spend(ITEM_WORK)?;
        if cell.count == 0 {
            return Ok(leaf.slice_ref(cell.text));
        }
        let mut item = cell.text.to_vec();
        self.pages.db.spend(ROW_WORK * (cell.count - 1))?;
        for_each(cell.page..cell.page + cell.count, |number| {
            let page = self.pages.read(number)?;
            // Also a limit of memory: a reply may have the same item many times.
            self.pages.db.spend(32 * page.len() as u64)?;
            item.extend_from_slice(&page);
            Ok(())
        })?;
        Ok(item.into())
    }

    /// The item at a position below the length.
    pub(crate) fn get(&self, at: u64) -> CommandResult<Bytes> {
        self.get_if(at, &[])?.ok_or_else(malformed)
    }

    /// The item at a position, if there is one and it has this beginning.
    pub(super) fn get_if(&self, at: u64, beginning: &[u8]) -> CommandResult<Option<Bytes>> {
        if at >= self.len {
            return Ok(None);
        }
        let (node, at) = self.leaf(at)?;
        let cell = cells(&node).nth(at as usize).ok_or_else(malformed)?;
        if !beginning.starts_with(cell.prefix(beginning.len())) {
            return Ok(None);
        }
        Ok(Some(self.item(&node, cell)?).filter(|item| item.starts_with(beginning)))
    }

    /// The leaf of a position, and the position in it.
    fn leaf(&self, mut at: u64) -> CommandResult<(Bytes, u64)> {
        if let Some((positions, leaf)) = self.searched.take().filter(|last| last.0.contains(&at)) {
            return Ok((leaf, at - positions.start));
        }
        let mut node = self.root()?;
        for _ in 0..self.height {
            let holds = |cell: &Cell| at.checked_sub(cell.count).map(|rest| at = rest).is_none();
            let page = cells(&node).find(holds).ok_or_else(malformed)?.page;
            node = self.pages.read(page)?;
        }
        Ok((node, at))
    }

    /// In a small tree, the first item with this beginning.
    pub(super) fn search_root(&self, beginning: &[u8]) -> CommandResult<Option<(u64, Bytes)>> {
        let root = self.root()?;
        for (at, cell) in (0..).zip(cells(&root)) {
            if cell.text.first() == beginning.first()
                && beginning.starts_with(cell.prefix(beginning.len()))
                && let item = self.item(&root, cell)?
                && item.starts_with(beginning)
            {
                return Ok(Some((at, item)));
            }
        }
        Ok(None)
    }

    /// In a sorted tree, the number of items that are less than `probe`.
    pub(crate) fn rank(&self, probe: &[u8]) -> CommandResult<u64> {
        self.spend(4 * probe.len())?;
        let (mut node, mut within) = (self.root()?, 0..self.len);
        for height in (1..=self.height).rev() {
            let Some((at, child)) = self.last_below(&node, height, within.start, probe)? else {
                return Ok(within.start);
            };
            let page = self.pages.read(child.page);
            if page.is_err()
                && height == 1
                && let Some(next) = self.leaf_to_read_ahead(&node, child, probe)
            {
                // The read only records the page as missing. The command fails anyway.
                let _ = self.pages.read(next);
            }
            (within, node) = (at..at + child.count, page?);
        }
        let rank = self
            .last_below(&node, 0, within.start, probe)?
            .map_or(within.start, |(at, _)| at + 1);
        self.searched.set(Some((within, node)));
        Ok(rank.min(self.len))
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

    /// The last cell whose first item is less than `probe`, behind that item's position. The node
    /// begins at the position `at`.
    fn last_below<'n>(
        &self,
        node: &'n [u8],
        height: u64,
        mut at: u64,
        probe: &[u8],
    ) -> CommandResult<Option<(u64, Cell<'n>)>> {
        let (mut below, mut unsure) = (None, Vec::new());
        for cell in cells(node) {
            let is_cut = cell.count > 0 && cell.text.len() >= self.prefix;
            match cell.compare(probe) {
                Ordering::Less if is_cut && begins(probe, cell.text) => unsure.push((at, cell)),
                Ordering::Less => {
                    unsure.clear();
                    below = Some((at, cell));
                }
                _ => break,
            }
            at = at.saturating_add(cell.items(height)).min(self.len);
        }
        let mut unsure = &unsure[..];
        while let (before, [middle, behind @ ..]) = unsure.split_at(unsure.len() / 2) {
            match self.get(middle.0)? < probe {
                true => (below, unsure) = (Some(*middle), behind),
                false => unsure = before,
            }
        }
        Ok(below)
    }

    /// In a sorted tree, the position behind all items that have this beginning.
    pub(crate) fn rank_behind(&self, beginning: &[u8]) -> CommandResult<u64> {
        match beginning.iter().rposition(|byte| *byte < u8::MAX) {
            Some(last) => self.rank(&[&beginning[..last], &[beginning[last] + 1]].concat()),
            None => Ok(self.len),
        }
    }

    pub(crate) fn insert(&mut self, at: u64, item: &[u8]) -> CommandResult<()> {
        self.splice(at..at, [item])
    }

    pub(crate) fn remove(&mut self, range: Range<u64>) -> CommandResult<()> {
        self.splice(range, None::<Bytes>)
    }

    /// Like [`Tree::remove`], for any number of items. A coordinator reads only the pages at both
    /// ends of the range, and [cuts off](super::cuts) what is between.
    pub(crate) fn trim(&mut self, range: Range<u64>) -> CommandResult<()> {
        self.splice_root(range, &[], 0, self.pages.cuts())
    }

    /// Replaces the items in a range by any number of others.
    pub(crate) fn splice(
        &mut self,
        range: Range<u64>,
        items: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> CommandResult<()> {
        let (mut leaf, mut added) = (Vec::new(), 0);
        for item in items {
            self.put_item(&mut leaf, item.as_ref())?;
            added += 1;
        }
        self.splice_root(range, &leaf, added, false)
    }

    fn put_item(&self, leaf: &mut Vec<u8>, item: &[u8]) -> CommandResult<()> {
        let (text, rest) = item.split_at(if item.len() > SHORT { KEPT } else { item.len() });
        let (mut first, mut count) = (0, 0);
        for page in rest.chunks(MAX_PAGE) {
            first = self.pages.write(None, page)? - count;
            count += 1;
        }
        put_cell(leaf, text, first, count);
        self.pages.db.spend(ITEM_WORK)
    }

    fn splice_root(
        &mut self,
        range: Range<u64>,
        leaf: &[u8],
        added: u64,
        cuts: bool,
    ) -> CommandResult<()> {
        if range.start > range.end || range.end > self.len {
            return Err(malformed());
        } else if range.is_empty() && added == 0 {
            return Ok(());
        }
        if range.end - range.start > FEW && !cuts {
            self.prefetch(range.clone())?;
        }
        self.len = self.len - (range.end - range.start) + added;
        self.searched.set(None);
        let mut root = self.spliced(&self.root()?, self.height, range, (leaf, added), cuts)?;
        let (small, page) = (Threshold::HeadBytes.get(), Threshold::PageBytes.get());
        if self.is_small() && root.len() > small {
            let mut sorted: Vec<Cell> = cells(&root).collect();
            sorted.sort_by_key(|cell| cell.prefix(self.prefix));
            root = sorted
                .iter()
                .map(|cell| cell.raw)
                .collect::<Vec<_>>()
                .concat();
        }
        while root.len() > if self.is_small() { small } else { page } {
            root = self.store(&root, self.len, self.height, Freed::new())?;
            self.height += 1;
        }
        while self.height > 0 && cells(&root).nth(1).is_none() {
            let only = cells(&root).next().map(|cell| self.pages.take(cell.page));
            root = only.transpose()?.unwrap_or_default().into();
            self.height -= 1;
        }
        self.root = root.into();
        Ok(())
    }

    /// A node with `new` cells in the place of a range of its items. It may have any length.
    fn spliced(
        &self,
        node: &[u8],
        height: u64,
        range: Range<u64>,
        mut new: Counted<'_>,
        cuts: bool,
    ) -> CommandResult<Vec<u8>> {
        if height == 0 {
            let (before, rest) = node.split_at(offset(node, range.start));
            let (removed, behind) = rest.split_at(offset(rest, range.end - range.start));
            match cuts {
                true => self.pages.discard(0, removed)?,
                false => self.pages_below(removed, 0, &mut |number, page| {
                    self.pages.free(number, &page);
                    Ok(())
                })?,
            }
            return Ok([before, new.0, behind].concat());
        }
        // The children that are replaced: the bytes of their cells, their pages, their contents.
        let (mut span, mut freed, mut joined) = (0..0, Freed::new(), Vec::new());
        let (mut start, mut items, mut previous, mut next) = (0, new.1, None, None);
        let mut cut = Vec::new();
        for cell in cells(node) {
            let is_last = span.end + cell.raw.len() == node.len();
            if start + cell.count <= range.start && !is_last {
                span.start += cell.raw.len();
                previous = Some(cell);
            } else if cuts && range.start <= start && start + cell.count <= range.end {
                cut.extend_from_slice(cell.raw);
            } else if start < range.end || freed.is_empty() {
                let own = range.start.saturating_sub(start)..range.end.saturating_sub(start);
                items += cell.count - own.end.min(cell.count).saturating_sub(own.start);
                let child = self.spliced(
                    &self.pages.take(cell.page)?,
                    height - 1,
                    own,
                    std::mem::take(&mut new),
                    cuts,
                )?;
                match joined.is_empty() {
                    true => joined = child,
                    false => joined.extend(child),
                }
                freed.push(cell.page);
            } else {
                next = Some(cell);
                break;
            }
            span.end += cell.raw.len();
            start += cell.count;
        }
        self.pages.discard(height, &cut)?;
        // A short node is joined with a neighbour.
        let is_short = (1..Threshold::PageBytes.get() / 4).contains(&joined.len());
        match (is_short, previous, next) {
            (true, _, Some(next)) => {
                joined.extend_from_slice(&self.pages.take(next.page)?);
                (span.end, items) = (span.end + next.raw.len(), items + next.count);
                freed.push(next.page);
            }
            (true, Some(previous), None) => {
                joined = [&self.pages.take(previous.page)?[..], &joined].concat();
                (span.start, items) = (span.start - previous.raw.len(), items + previous.count);
                freed.push(previous.page);
            }
            _ => {}
        }
        let children = self.store(&joined, items, height - 1, freed)?;
        Ok([&node[..span.start], &children, &node[span.end..]].concat())
    }

    /// Cuts a node into pages of about equal length. Returns their cells.
    fn store(
        &self,
        mut node: &[u8],
        mut items: u64,
        height: u64,
        mut freed: Freed,
    ) -> CommandResult<Vec<u8>> {
        let (mut parent, most) = (Vec::with_capacity(2 * KEPT), Threshold::PageBytes.get());
        while let Some(first) = cells(node).next() {
            let share = node.len() / node.len().div_ceil(most);
            let (mut bytes, mut count) = if share == node.len() {
                (share, items)
            } else {
                (0, 0)
            };
            for cell in cells(node) {
                if bytes >= share || bytes > 0 && bytes + cell.raw.len() > most {
                    break;
                }
                (bytes, count) = (bytes + cell.raw.len(), count + cell.items(height));
            }
            let page = self.pages.write(freed.pop(), &node[..bytes])?;
            put_cell(&mut parent, first.prefix(self.prefix), page, count);
            (node, items) = (&node[bytes..], items.saturating_sub(count));
        }
        Ok(parent)
    }

    /// Visits all its pages.
    pub(super) fn each_page(
        &self,
        visit: &mut dyn FnMut(u64, Bytes) -> CommandResult<()>,
    ) -> CommandResult<()> {
        self.pages_below(&self.root, self.height, visit)
    }

    fn pages_below(
        &self,
        node: &[u8],
        height: u64,
        visit: &mut dyn FnMut(u64, Bytes) -> CommandResult<()>,
    ) -> CommandResult<()> {
        for cell in cells(node) {
            for number in cell.page..cell.page + if height == 0 { cell.count } else { 1 } {
                let page = self.pages.read(number)?;
                if height > 0 {
                    self.pages_below(&page, height - 1, visit)?;
                }
                visit(number, page)?;
            }
        }
        Ok(())
    }
}
