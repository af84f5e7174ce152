//! A sequence of items as a B+ tree with counts. An item is found by its position, or in a sorted
//! sequence by its bytes, in the logarithm of their number. [`Tree::splice`] is the only change.

mod item;
mod search;
mod splice;
mod walk;

pub(crate) use item::Item;

use super::codec::malformed;
use super::db::CommandResult;
use super::node::{Place, cells};
use super::pages::Pages;
use bytes::Bytes;
use search::Path;
use std::rc::Rc;

pub(super) const MAX_HEIGHT: u64 = 24;
/// Bytes of the hash with which each item of a table of names begins.
pub(super) const HASH: usize = 6;
/// The work of handing an item to a command, which makes a reply of it.
pub(crate) const ITEM_WORK: u64 = 512;

pub(crate) struct Tree<'a> {
    pages: Rc<Pages<'a>>,
    /// So many bytes of its first item stand for a child. At most [`KEPT`](super::node::KEPT).
    prefix: usize,
    height: u64,
    len: u64,
    root: Bytes,
    path: Path,
}

impl<'a> Tree<'a> {
    pub(super) fn new(pages: Rc<Pages<'a>>, prefix: usize) -> Tree<'a> {
        Tree {
            pages,
            prefix,
            height: 0,
            len: 0,
            root: Bytes::new(),
            path: Path::default(),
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

    fn root(&self) -> CommandResult<&Bytes> {
        self.pages.db.spend(ITEM_WORK + self.root.len() as u64)?;
        Ok(&self.root)
    }

    /// [`Place::seek`] in one of its nodes. It begins on the [`Path`] if it can.
    fn seek(&self, node: &[u8], height: u64, position: u64) -> Place {
        let known = match height == self.height {
            true => Some(self.path.root.get()),
            false => self.path.place_in(node, height),
        };
        let known = known.filter(|place| place.items <= position);
        known.unwrap_or_default().seek(node, height, position)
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
        let (page, at) = self.leaf(at)?;
        let leaf = page.as_ref().unwrap_or(&self.root);
        let cell = cells(&leaf[self.seek(leaf, 0, at).offset..]).next();
        let cell = cell.ok_or_else(malformed)?;
        if !beginning.starts_with(cell.prefix(beginning.len())) {
            return Ok(None);
        }
        let item = self.item(leaf, cell)?;
        Ok(item.starts_with(beginning).then(|| item.bytes_from(0)))
    }

    /// The leaf of a position unless that is the root, and the position in it.
    fn leaf(&self, mut at: u64) -> CommandResult<(Option<Bytes>, u64)> {
        if let Some(positions) = self.path.positions.take().filter(|last| last.contains(&at)) {
            return Ok((self.path.leaf(), at - positions.start));
        }
        let (root, mut page) = (self.root()?, None);
        for height in (1..=self.height).rev() {
            let node = page.as_ref().unwrap_or(root);
            let place = self.seek(node, height, at);
            at -= place.items;
            let child = cells(&node[place.offset..]).next();
            let child = child.filter(|child| at < child.count);
            page = Some(self.pages.read(child.ok_or_else(malformed)?.page)?);
        }
        Ok((page, at))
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
