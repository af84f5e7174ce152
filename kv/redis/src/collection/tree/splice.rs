//! Changes a tree. A node that changes is copied once, and one that does not is not copied.

use super::{ITEM_WORK, Tree};
use crate::collection::MAX_PAGE;
use crate::collection::codec::{Buffer, malformed};
use crate::collection::db::CommandResult;
use crate::collection::node::{Cell, KEPT, Place, SHORT, cells, put_cell};
use bytes::Bytes;
use kv_thresholds::Threshold;
use smallvec::SmallVec;
use std::ops::Range;

/// Items whose removal finds its pages one after the other.
const FEW: u64 = 4;

/// Cells, and the number of their items.
type Counted<'c> = (&'c [u8], u64);
/// Numbers of pages that can be used again.
type Freed = SmallVec<u64, 2>;

/// A node with other cells in the place of a span of its bytes. `None`: they are the same.
fn replaced(node: &[u8], span: Range<usize>, cells: &[u8]) -> Option<Bytes> {
    let (before, behind) = (&node[..span.start], &node[span.end..]);
    (node[span] != *cells).then(|| [before, cells, behind].concat().into())
}

/// Appends the cells of a node of the same height.
fn join(node: &mut Bytes, next: Bytes) {
    if node.is_empty() {
        *node = next;
    } else if !next.is_empty() {
        let mut both = Vec::from(std::mem::take(node));
        both.reserve_exact(next.len());
        both.extend_from_slice(&next);
        *node = both.into();
    }
}

impl Tree<'_> {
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
        let (mut leaf, mut added) = (Buffer::new(), 0);
        for item in items {
            self.put_item(&mut leaf, item.as_ref())?;
            added += 1;
        }
        self.splice_root(range, &leaf, added, false)
    }

    fn put_item(&self, leaf: &mut Buffer, item: &[u8]) -> CommandResult<()> {
        let (text, rest) = item.split_at(if item.len() > SHORT { KEPT } else { item.len() });
        let (mut first, mut count) = (0, 0);
        for page in rest.chunks(MAX_PAGE) {
            first = self.pages.write(None, Bytes::copy_from_slice(page))? - count;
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
        self.path.positions.set(None);
        let root = self.spliced(self.root()?, self.height, range, (leaf, added), cuts)?;
        let mut root = root.unwrap_or_else(|| self.root.clone());
        // The place is one in the old root, at the old height.
        self.path.root.take();
        let (small, page) = (Threshold::HeadBytes.get(), Threshold::PageBytes.get());
        if self.is_small() && root.len() > small {
            let mut sorted: Vec<Cell> = cells(&root).collect();
            sorted.sort_by_key(|cell| cell.prefix(self.prefix));
            let sorted = Vec::from_iter(sorted.iter().map(|cell| cell.raw));
            root = sorted.concat().into();
        }
        while root.len() > if self.is_small() { small } else { page } {
            let mut parent = Buffer::new();
            self.store(root, self.len, self.height, Freed::new(), &mut parent)?;
            root = Bytes::copy_from_slice(&parent);
            self.height += 1;
        }
        while self.height > 0 && cells(&root).nth(1).is_none() {
            let only = cells(&root).next().map(|cell| self.pages.take(cell.page));
            root = only.transpose()?.unwrap_or_default();
            self.height -= 1;
        }
        self.root = root;
        Ok(())
    }

    /// A node with `new` cells in the place of a range of its items. It may have any length.
    /// `None`: its bytes stay the same.
    fn spliced(
        &self,
        node: &[u8],
        height: u64,
        range: Range<u64>,
        mut new: Counted<'_>,
        cuts: bool,
    ) -> CommandResult<Option<Bytes>> {
        let first = self.seek(node, height, range.start);
        if height == 0 {
            let span = first.offset..first.seek(node, 0, range.end).offset;
            match cuts {
                true => self.pages.discard(0, &node[span.clone()])?,
                false => self.pages_below(&node[span.clone()], 0, &mut |number, page| {
                    self.pages.free(number, &page);
                    Ok(())
                })?,
            }
            return Ok(replaced(node, span, new.0));
        }
        // The children that are replaced: the bytes of their cells, their pages, their contents.
        let (mut span, mut freed) = (first.offset..first.offset, Freed::new());
        let (mut joined, mut items, mut next, mut cut) = (Bytes::new(), new.1, None, Vec::new());
        for (Place { items: start, .. }, cell) in first.cells(node, height) {
            if cuts && range.start <= start && start + cell.count <= range.end {
                cut.extend_from_slice(cell.raw);
            } else if start < range.end || freed.is_empty() {
                let own = range.start.saturating_sub(start)..range.end.saturating_sub(start);
                items += cell.count - own.end.min(cell.count).saturating_sub(own.start);
                let (old, new) = (self.pages.take(cell.page)?, std::mem::take(&mut new));
                let child = self.spliced(&old, height - 1, own, new, cuts)?;
                join(&mut joined, child.unwrap_or(old));
                freed.push(cell.page);
            } else {
                next = Some(cell);
                break;
            }
            span.end += cell.raw.len();
        }
        if !cut.is_empty() {
            self.pages.discard(height, &cut)?;
        }
        // A short node is joined with a neighbour.
        if (1..Threshold::PageBytes.get() / 4).contains(&joined.len()) {
            if let Some(next) = next {
                join(&mut joined, self.pages.take(next.page)?);
                (span.end, items) = (span.end + next.raw.len(), items + next.count);
                freed.push(next.page);
            } else if let Some(previous) = cells(&node[..span.start]).last() {
                joined = [&self.pages.take(previous.page)?[..], &joined]
                    .concat()
                    .into();
                (span.start, items) = (span.start - previous.raw.len(), items + previous.count);
                freed.push(previous.page);
            }
        }
        let mut children = Buffer::new();
        self.store(joined, items, height - 1, freed, &mut children)?;
        Ok(replaced(node, span, &children))
    }

    /// Cuts a node into pages of about equal length, and appends their cells to a `parent`.
    fn store(
        &self,
        node: Bytes,
        mut items: u64,
        height: u64,
        mut freed: Freed,
        parent: &mut Buffer,
    ) -> CommandResult<()> {
        let (mut rest, most) = (&node[..], Threshold::PageBytes.get());
        while let Some(first) = cells(rest).next() {
            let (mut bytes, mut count) = (rest.len(), items);
            if rest.len() > most {
                let share = rest.len() / rest.len().div_ceil(most);
                (bytes, count) = (0, 0);
                for cell in cells(rest) {
                    if bytes >= share || bytes > 0 && bytes + cell.raw.len() > most {
                        break;
                    }
                    (bytes, count) = (bytes + cell.raw.len(), count + cell.items(height));
                }
            }
            let text = first.prefix(self.prefix);
            if bytes == node.len() {
                let text = SmallVec::<u8, KEPT>::from(text);
                put_cell(parent, &text, self.pages.write(freed.pop(), node)?, count);
                break;
            }
            let page = Bytes::copy_from_slice(&rest[..bytes]);
            put_cell(parent, text, self.pages.write(freed.pop(), page)?, count);
            (rest, items) = (&rest[bytes..], items.saturating_sub(count));
        }
        Ok(())
    }
}
