//! Reads a range of a tree.
//!
//! A walk goes on past a page that a coordinator lacks, and fails at its end. So one run finds many
//! such pages, and the number of runs grows with the logarithm of the range.

use super::{ITEM_WORK, Item, Tree};
use crate::Reply;
use crate::collection::db::{CommandResult, for_each};
use crate::collection::node::{Cell, Place, cells};
use bytes::Bytes;
use smallvec::SmallVec;
use std::ops::Range;

/// A walk that may end anywhere looks so many items ahead for each that it has visited.
const AHEAD: u64 = 3;
/// Most items for which memory is reserved before their work is counted.
const RESERVED: u64 = 1024;

/// Takes an item, and says whether it wants the next.
type Visit<'v> = &'v mut dyn FnMut(Item<'_>) -> CommandResult<bool>;

struct Walk<'v> {
    reverse: bool,
    visit: Visit<'v>,
    /// Items that it still passes once the keyspace has failed.
    ahead: u64,
    has_failed: bool,
}

impl Tree<'_> {
    /// The items in a range, from its end if `reverse`.
    pub(crate) fn items(&self, range: Range<u64>, reverse: bool) -> CommandResult<Vec<Bytes>> {
        self.map(range, reverse, |item| Ok(item.bytes_from(0)))
    }

    /// The same, each as what `convert` makes of it. An error of that comes after all are read.
    pub(crate) fn map<T>(
        &self,
        range: Range<u64>,
        reverse: bool,
        convert: impl Fn(Item<'_>) -> CommandResult<T>,
    ) -> CommandResult<Vec<T>> {
        let reserved = range.end.saturating_sub(range.start).min(RESERVED);
        let (mut all, mut failure) = (Vec::with_capacity(reserved as usize), None);
        self.walk(range, reverse, self.len, &mut |item| {
            match convert(item) {
                Ok(one) => all.push(one),
                Err(error) => _ = failure.get_or_insert(error),
            }
            Ok(true)
        })?;
        failure.map_or(Ok(all), Err)
    }

    /// Visits the items in a range, from its end if `reverse`. Before an error some may be skipped.
    pub(crate) fn each(
        &self,
        range: Range<u64>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> CommandResult<()> {
        self.walk(range, reverse, AHEAD, visit)
    }

    /// On a coordinator, reads all pages of a range. So one run finds those that it lacks.
    pub(crate) fn prefetch(&self, range: Range<u64>) -> CommandResult<()> {
        match self.pages.db.is_copy() {
            true => self.prefetch_below(&self.root, self.height, range),
            false => Ok(()),
        }
    }

    fn prefetch_below(&self, node: &[u8], height: u64, range: Range<u64>) -> CommandResult<()> {
        let mut end = 0u64;
        for_each(cells(node), |cell| {
            let start = end;
            end = end.saturating_add(cell.items(height));
            if end <= range.start || start >= range.end {
                return Ok(());
            } else if height == 0 {
                self.pages.db.spend(64 * cell.count)?;
                let pages = cell.page..cell.page + cell.count;
                return for_each(pages, |number| self.pages.read(number).map(drop));
            }
            let own = range.start.saturating_sub(start)..range.end - start;
            self.prefetch_below(&self.pages.read(cell.page)?, height - 1, own)
        })
    }

    fn walk(
        &self,
        range: Range<u64>,
        reverse: bool,
        ahead: u64,
        visit: Visit<'_>,
    ) -> CommandResult<()> {
        let mut walk = Walk {
            reverse,
            visit,
            ahead,
            has_failed: false,
        };
        if !range.is_empty() {
            walk.through(self, self.root()?, self.height, range)?;
        }
        (!walk.has_failed).then_some(()).ok_or(Reply::Null)
    }
}

impl Walk<'_> {
    /// Returns whether it goes on behind this node.
    fn through(
        &mut self,
        tree: &Tree<'_>,
        node: &Bytes,
        height: u64,
        range: Range<u64>,
    ) -> CommandResult<bool> {
        let first = tree.seek(node, height, range.start);
        if height == tree.height {
            tree.path.root.set(first);
        } else if height > 0 {
            // The path's leaf stays that of the last search, because it decides the counted work.
            tree.path.note(Some(node.clone()), height, first);
        }
        let cells = first.cells(node, height);
        if !self.reverse {
            return self.pass(tree, node, height, &range, cells);
        }
        let within = cells.take_while(|(place, _)| place.items < range.end);
        let within = SmallVec::<_, 2>::from_iter(within);
        self.pass(tree, node, height, &range, within.iter().rev().copied())
    }

    /// Visits what some cells of a node have of its range. Returns whether it goes on.
    fn pass<'n>(
        &mut self,
        tree: &Tree<'_>,
        node: &'n Bytes,
        height: u64,
        range: &Range<u64>,
        cells: impl Iterator<Item = (Place, Cell<'n>)>,
    ) -> CommandResult<bool> {
        for (Place { items: start, .. }, cell) in cells {
            let goes_on = match height {
                _ if start >= range.end => break,
                0 => match tree.item(node, cell).and_then(&mut self.visit) {
                    Ok(wants_next) => wants_next && self.count(),
                    Err(error) => self.skip(tree, error, 1)?,
                },
                _ if start + cell.count <= range.start => true,
                _ => {
                    let own = range.start.saturating_sub(start)..cell.count.min(range.end - start);
                    match tree.pages.read(cell.page) {
                        Ok(child) => self.through(tree, &child, height - 1, own)?,
                        Err(error) => self.skip(tree, error, own.end - own.start)?,
                    }
                }
            };
            if !goes_on {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Counts a visit. Returns whether it goes on.
    fn count(&mut self) -> bool {
        match self.has_failed {
            true => self.ahead -= 1,
            false => self.ahead += AHEAD,
        }
        self.ahead > 0
    }

    /// Passes items that it cannot read. They cost their work, so a range that is too long is
    /// refused before its pages are fetched.
    fn skip(&mut self, tree: &Tree<'_>, error: Reply, items: u64) -> CommandResult<bool> {
        if error != Reply::Null {
            return Err(error);
        }
        let items = items.min(self.ahead);
        (self.ahead, self.has_failed) = (self.ahead - items, true);
        tree.pages.db.spend(ITEM_WORK * items)?;
        Ok(self.ahead > 0)
    }
}
