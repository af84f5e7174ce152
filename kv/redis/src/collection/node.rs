//! A node of a tree is a sequence of cells, so two nodes of one height can be joined and cut.
//!
//! ```text
//!  a short item   2 × length     │ the item
//!  a long item    2 × length + 1 │ its beginning                   │ first page │ pages of the rest
//!  a child        2 × length + 1 │ the beginning of its first item │ its page   │ its items
//! ```

use super::codec::{MAX_COUNT, put_number, take_number};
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

    /// The order of its text and other bytes. Mostly the first four decide, which needs no call.
    #[inline]
    pub(super) fn compare(&self, other: &[u8]) -> Ordering {
        match (self.text.first_chunk(), other.first_chunk()) {
            (Some(a), Some(b)) if a != b => u32::from_be_bytes(*a).cmp(&u32::from_be_bytes(*b)),
            _ => self.text.cmp(other),
        }
    }

    /// At most `len` bytes of its text.
    pub(super) fn prefix(&self, len: usize) -> &'a [u8] {
        &self.text[..len.min(self.text.len())]
    }
}

pub(super) fn put_cell(node: &mut Vec<u8>, text: &[u8], page: u64, count: u64) {
    put_number(node, 2 * text.len() as u64 + u64::from(count > 0));
    node.extend_from_slice(text);
    if count > 0 {
        put_number(node, page);
        put_number(node, count);
    }
}

/// The cells of a node. They end before one that is malformed.
pub(super) fn cells(node: &[u8]) -> impl Iterator<Item = Cell<'_>> {
    Cells(node)
}

struct Cells<'a>(&'a [u8]);

impl<'a> Iterator for Cells<'a> {
    type Item = Cell<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Cell<'a>> {
        let mut rest = self.0;
        let header = take_number(&mut rest)?;
        let (text, mut rest) = rest.split_at_checked((header / 2) as usize)?;
        let (page, count) = match header % 2 {
            0 => (0, 0),
            _ => (take_number(&mut rest)?, take_number(&mut rest)?),
        };
        let raw = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        (page | count < MAX_COUNT).then_some(Cell {
            raw,
            text,
            page,
            count,
        })
    }
}

/// Bytes of the first `count` cells.
pub(super) fn offset(node: &[u8], count: u64) -> usize {
    cells(node)
        .take(count as usize)
        .map(|cell| cell.raw.len())
        .sum()
}
