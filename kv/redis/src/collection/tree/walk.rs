//! Reads a range of a tree.
//!
//! A walk goes on past a page that a coordinator lacks, and fails at its end. So one run finds many
//! such pages, and the number of runs grows with the logarithm of the range.

use super::{ITEM_WORK, Tree};
use crate::Reply;
use crate::collection::db::{CommandResult, for_each};
use crate::collection::node::cells;
use bytes::Bytes;
use std::ops::Range;

/// A walk that may end anywhere looks so many items ahead for each that it has visited.
const AHEAD: u64 = 3;

/// Takes an item, and says whether it wants the next.
type Visit<'v> = &'v mut dyn FnMut(Bytes) -> CommandResult<bool>;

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
        let mut items = Vec::new();
        self.walk(range, reverse, self.len, &mut |item| {
            items.push(item);
            Ok(true)
        })?;
        Ok(items)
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
            walk.through(self, &self.root()?, self.height, range)?;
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
        let (mut within, mut start) = (Vec::new(), 0);
        for cell in cells(node) {
            let end = start + cell.items(height);
            if start >= range.end {
                break;
            } else if end > range.start {
                within.push((
                    cell,
                    range.start.saturating_sub(start)..range.end.min(end) - start,
                ));
            }
            start = end;
        }
        if self.reverse {
            within.reverse();
        }
        for (cell, range) in within {
            let goes_on = match height {
                0 => match tree.item(node, cell).and_then(&mut self.visit) {
                    Ok(wants_next) => wants_next && self.count(),
                    Err(error) => self.skip(tree, error, 1)?,
                },
                _ => match tree.pages.read(cell.page) {
                    Ok(child) => self.through(tree, &child, height - 1, range)?,
                    Err(error) => self.skip(tree, error, range.end - range.start)?,
                },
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
