//! An item while it is read. Only the parts that a command keeps count a reference to their page.

use super::{ITEM_WORK, Tree};
use crate::collection::db::{CommandResult, for_each};
use crate::collection::node::Cell;
use crate::collection::pages::ROW_WORK;
use bytes::{Buf, Bytes};
use smallvec::SmallVec;

/// An item, while its leaf is at hand.
pub(crate) struct Item<'l> {
    leaf: &'l Bytes,
    /// What the leaf has of it.
    text: &'l [u8],
    /// All of a long item.
    whole: Option<Box<[u8]>>,
}

impl<'l> From<&'l Bytes> for Item<'l> {
    fn from(item: &'l Bytes) -> Item<'l> {
        Item {
            leaf: item,
            text: item,
            whole: None,
        }
    }
}

impl std::ops::Deref for Item<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.whole.as_deref().unwrap_or(self.text)
    }
}

impl Item<'_> {
    /// Its bytes from an offset on.
    #[inline]
    pub(crate) fn bytes_from(self, offset: usize) -> Bytes {
        let Some(whole) = self.whole else {
            return self.leaf.slice_ref(&self.text[offset..]);
        };
        // A slice would allocate a count of references.
        let mut whole = Bytes::from(whole);
        whole.advance(offset);
        whole
    }

    /// Its bytes from `start` to `middle`, and those behind them.
    pub(crate) fn split(self, start: usize, middle: usize) -> (Bytes, Bytes) {
        if let Some(first) = self.text.get(start..middle) {
            return (self.leaf.slice_ref(first), self.bytes_from(middle));
        }
        let mut rest = self.bytes_from(start);
        (rest.split_to(middle - start), rest)
    }
}

impl Tree<'_> {
    /// The item of a cell in a leaf.
    #[inline(always)]
    pub(super) fn item<'l>(&self, leaf: &'l Bytes, cell: Cell<'l>) -> CommandResult<Item<'l>> {
        self.pages.db.spend(ITEM_WORK)?;
        let whole = match cell.count {
            0 => None,
            _ => Some(self.long_item(cell)?),
        };
        let text = cell.text;
        Ok(Item { leaf, text, whole })
    }

    fn long_item(&self, cell: Cell<'_>) -> CommandResult<Box<[u8]>> {
        self.pages.db.spend(ROW_WORK * (cell.count - 1))?;
        let (mut pages, mut len) = (SmallVec::<Bytes, 1>::new(), cell.text.len());
        for_each(cell.page..cell.page + cell.count, |number| {
            let page = self.pages.read(number)?;
            // Also a limit of memory: a reply may have the same item many times.
            self.pages.db.spend(32 * page.len() as u64)?;
            len += page.len();
            pages.push(page);
            Ok(())
        })?;
        let mut whole = Vec::with_capacity(len);
        whole.extend_from_slice(cell.text);
        pages.iter().for_each(|page| whole.extend_from_slice(page));
        Ok(whole.into())
    }
}
