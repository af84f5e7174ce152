//! A node of a tree is a sequence of cells, so two nodes of one height can be joined and cut.
//!
//! ```text
//!  a short item   2 × length     │ the item
//!  a long item    2 × length + 1 │ its beginning                   │ first page │ pages of the rest
//!  a child        2 × length + 1 │ the beginning of its first item │ its page   │ its items
//! ```

use super::codec::{Buffer, put_number, take_counts, take_number};
use std::cmp::Ordering;

/// Longest item that is whole in its cell, bytes.
pub(super) const SHORT: usize = 256;
/// Bytes of a longer one that are in its cell.
pub(super) const KEPT: usize = 32;

#[derive(Clone, Copy)]
pub(super) struct Cell<'a> {
    /// All of its bytes.
    pub(super) raw: &'a [u8],
    /// An item, or the beginning of one.
    pub(super) text: &'a [u8],
    /// A page, and a count that is 0 for a short item.
    pub(super) page: u64,
    pub(super) count: u64,
}

impl<'a> Cell<'a> {
    /// Number of the items that it stands for in a node of this height.
    pub(super) fn items(&self, height: u64) -> u64 {
        if height == 0 { 1 } else { self.count }
    }

    /// The order of its text and other bytes. Mostly whole words decide, which needs no call.
    #[inline]
    pub(super) fn compare(&self, other: &[u8]) -> Ordering {
        let mut words = self.text.as_chunks().0.iter().zip(other.as_chunks().0);
        match words.find(|(a, b)| a != b) {
            Some((a, b)) => u64::from_be_bytes(*a).cmp(&u64::from_be_bytes(*b)),
            None => self.text.cmp(other),
        }
    }

    /// At most `len` bytes of its text.
    pub(super) fn prefix(&self, len: usize) -> &'a [u8] {
        &self.text[..len.min(self.text.len())]
    }
}

pub(super) fn put_cell(node: &mut Buffer, text: &[u8], page: u64, count: u64) {
    put_number(node, 2 * text.len() as u64 + u64::from(count > 0));
    node.extend_from_slice_copy(text);
    if count > 0 {
        put_number(node, page);
        put_number(node, count);
    }
}

/// Takes what follows the header of a cell: its text, its page and its count.
#[inline(always)]
fn take_body<'a>(header: u64, rest: &mut &'a [u8]) -> Option<(&'a [u8], u64, u64)> {
    let all: &'a [u8] = rest;
    let (text, behind) = all.split_at_checked((header / 2) as usize)?;
    *rest = behind;
    let (page, count) = match header % 2 {
        0 => (0, 0),
        _ => take_counts(rest)?,
    };
    Some((text, page, count))
}

/// The cells of a node. They end before one that is malformed.
pub(super) fn cells(node: &[u8]) -> Cells<'_> {
    Cells(node)
}

pub(super) struct Cells<'a>(&'a [u8]);

impl<'a> Iterator for Cells<'a> {
    type Item = Cell<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Cell<'a>> {
        let mut rest = self.0;
        let header = take_number(&mut rest)?;
        let (text, page, count) = take_body(header, &mut rest)?;
        let (raw, rest) = self.0.split_at_checked(self.0.len() - rest.len())?;
        self.0 = rest;
        Some(Cell {
            raw,
            text,
            page,
            count,
        })
    }
}

/// A place between the cells of a node. The default is its beginning.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    /// Bytes of the cells before it.
    pub(super) offset: usize,
    /// Number of the items that those stand for.
    pub(super) items: u64,
}

impl Place {
    /// Where a search for a text that begins with the big-endian `word` can start: at the beginning
    /// of the node, or at a cell whose text is less, as are those of all cells before it.
    ///
    /// It compares eight bytes even of a shorter text. The bytes behind such a text can only make
    /// it seem greater, so they can only make the search start earlier.
    #[inline(never)]
    pub(super) fn near(node: &[u8], height: u64, word: u64) -> Place {
        let (mut last, mut next, mut rest) = (Place::default(), Place::default(), node);
        while let Some(header) = take_number(&mut rest)
            && let Some(&first) = rest.first_chunk::<8>()
            && u64::from_be_bytes(first) < word
            && let Some((_, _, count)) = take_body(header, &mut rest)
        {
            last = next;
            next.offset = node.len() - rest.len();
            next.items += if height == 0 { 1 } else { count };
        }
        last
    }

    /// The place behind the cell that begins here.
    #[inline(always)]
    fn behind(self, cell: Cell<'_>, height: u64) -> Place {
        Place {
            offset: self.offset + cell.raw.len(),
            items: self.items + cell.items(height),
        }
    }

    /// The cells of its node from here on, each with the place where it begins.
    #[inline(always)]
    pub(super) fn cells(
        mut self,
        node: &[u8],
        height: u64,
    ) -> impl Iterator<Item = (Place, Cell<'_>)> {
        cells(&node[self.offset..]).map(move |cell| {
            let behind = self.behind(cell, height);
            (std::mem::replace(&mut self, behind), cell)
        })
    }

    /// From here on, the place of the cell with a position of its node. Without such a cell it is
    /// the place of the last inner cell, or behind the last cell of a leaf.
    pub(super) fn seek(mut self, node: &[u8], height: u64, position: u64) -> Place {
        let all = cells(&node[self.offset..]);
        if height == 0 {
            let passed = all.take(position.saturating_sub(self.items) as usize);
            return passed.fold(self, |place, cell| place.behind(cell, 0));
        }
        for cell in all {
            let behind = self.behind(cell, height);
            if behind.items > position || behind.offset == node.len() {
                break;
            }
            self = behind;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_starts_at_the_last_cell_below_its_word() {
        for (height, count) in [(0, 0), (1, 3)] {
            let mut node = Buffer::new();
            for text in [b"aaaaaa", b"bbbbbb", b"cccccc", b"dddddd"] {
                put_cell(&mut node, text, 7, count);
            }
            let start = |word: &[u8; 8]| {
                let place = Place::near(&node, height, u64::from_be_bytes(*word));
                (place.offset, place.items)
            };
            let (bytes, items) = (node.len() / 4, count.max(1));
            assert_eq!(start(b"aaaaaa\0\0"), (0, 0));
            assert_eq!(start(b"cccccc\0\0"), (bytes, items));
            assert_eq!(start(b"cccccd\0\0"), (2 * bytes, 2 * items));
        }
    }
}
