//! Subtrees that are cut off unread, and freed in later steps. From feature level 4 on.
//!
//! Their cells wait on a stack of pages, whose top has the number [`CUT_PAGE`]. Until they are
//! freed, all are pages of their collection, so moves and backups need not know of them.
//!
//! ```text
//!  a page of the stack   the page below + 1, or 0 │ height of the cells' node │ cells without text
//! ```

use super::Collection;
use super::codec::{Buffer, MAX_COUNT, Reader, malformed, put_number};
use super::db::{CommandResult, Db, writing};
use super::node::{cells, put_cell};
use super::pages::Pages;
use super::tree::MAX_HEIGHT;
use crate::{KeyspaceMut, Reply};
use bytes::Bytes;
use kv_thresholds::Threshold;

/// The page that a collection has as long as subtrees are to be freed. No cell can name it.
pub const CUT_PAGE: u64 = MAX_COUNT;

impl Pages<'_> {
    fn take_top(&self) -> CommandResult<Option<Bytes>> {
        let top = self.find(CUT_PAGE)?;
        Ok(top.inspect(|top| self.free(CUT_PAGE, top)))
    }

    /// Gives up all pages below the cells of a node of this height.
    pub(super) fn discard(&self, height: u64, node: &[u8]) -> CommandResult<()> {
        let mut bare = Buffer::new();
        for cell in cells(node).filter(|cell| cell.count > 0) {
            put_cell(&mut bare, &[], cell.page, cell.count);
        }
        if bare.is_empty() {
            return Ok(());
        }
        let below = self.take_top()?.map(|top| self.write(None, top));
        let mut top = Buffer::new();
        put_number(&mut top, below.transpose()?.map_or(0, |below| below + 1));
        put_number(&mut top, height);
        let top = [&top[..], &bare].concat();
        self.write(Some(CUT_PAGE), top.into()).map(drop)
    }

    /// Takes the height and the cells that were discarded last.
    fn pop(&self) -> CommandResult<Option<(u64, Bytes)>> {
        let Some(top) = self.take_top()? else {
            return Ok(None);
        };
        let mut reader = Reader(&top);
        let (below, height @ ..=MAX_HEIGHT) = (reader.count()?, reader.count()?) else {
            return Err(malformed());
        };
        if let Some(below) = below.checked_sub(1) {
            self.write(Some(CUT_PAGE), self.take(below)?)?;
        }
        Ok(Some((height, top.slice_ref(reader.0))))
    }

    /// Frees about so many discarded pages. A long one counts once for each KiB.
    fn free_discarded(&self, mut left: usize) -> CommandResult<()> {
        while left > 0
            && let Some((height, node)) = self.pop()?
        {
            let (most, mut rest) = (left - 1, Buffer::new());
            for cell in cells(&node) {
                let mut pages = cell.page..cell.page + if height == 0 { cell.count } else { 1 };
                while left > 0
                    && let Some(number) = pages.next()
                {
                    let page = self.take(number)?;
                    left = left.saturating_sub(1 + (page.len() >> 10));
                    if height > 0 {
                        self.discard(height - 1, &page)?;
                    }
                }
                if !pages.is_empty() {
                    put_cell(&mut rest, &[], pages.start, pages.end - pages.start);
                }
            }
            self.discard(height, &rest)?;
            left = left.min(most);
        }
        Ok(())
    }
}

/// Frees some of the pages that were cut off a key, whose elements stay the same. Returns whether
/// more are left. Those of a malformed collection go with its key.
///
/// # Errors
/// Those of the keyspace.
pub fn free_cut<K: KeyspaceMut>(keys: &mut K, key: &Bytes) -> Result<bool, K::Error> {
    let step = |db: &dyn Db| {
        let kind = db.stat(key)?.map(|stat| stat.kind);
        let Some(kind) = kind.filter(|kind| *kind != crate::Kind::String) else {
            return Ok(Reply::Null);
        };
        let opened = Collection::open(db, key, kind)?;
        if opened.pages.find(CUT_PAGE)?.is_none() {
            return Ok(Reply::Null);
        }
        opened.pages.free_discarded(Threshold::ReapedPages.get())?;
        let has_more = opened.pages.find(CUT_PAGE)?.is_some();
        opened.save().map(|()| Reply::Integer(has_more.into()))
    };
    writing(keys, step).map(|reply| reply == Reply::Integer(1))
}
