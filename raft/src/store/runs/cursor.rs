//! Reading ranges: of one run, and of several sources of which the newest decides.

use super::pages::IndexPage;
use super::run::Run;
use super::{block, row_bytes};
use crate::store::StoreError;
use crate::store::cold::Reach;
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A range is *long* when it has taken so many reads. It then reads ahead.
const LONG: usize = 8;

/// A key and its value. `None`: a deletion marker.
pub(in crate::store) type Row = (Bytes, Option<Bytes>);

/// Rows in the order of a [`Span`]. It is not used after an error.
pub(in crate::store) type Source<'a> = Box<dyn Iterator<Item = Result<Row, StoreError>> + 'a>;

/// The keys with `from <= key < to`, in one direction. An empty `to` means to the end.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct Span<'a> {
    pub(in crate::store) from: &'a [u8],
    pub(in crate::store) to: &'a [u8],
    pub(in crate::store) backwards: bool,
    pub(in crate::store) reach: Reach,
}

impl<'a> Span<'a> {
    /// These keys, forwards.
    pub(in crate::store) fn new(from: &'a [u8], to: &'a [u8]) -> Span<'a> {
        Span {
            from,
            to,
            ..Span::default()
        }
    }

    pub(in crate::store) fn is_before_end(&self, key: &[u8]) -> bool {
        self.to.is_empty() || key < self.to
    }

    /// The next of items that are in key order.
    pub(in crate::store) fn next<T>(
        &self,
        items: &mut impl DoubleEndedIterator<Item = T>,
    ) -> Option<T> {
        match self.backwards {
            true => items.next_back(),
            false => items.next(),
        }
    }
}

impl Run {
    /// The rows and deletion markers of a span. They share the memory of their blocks.
    pub(in crate::store) fn read<'a>(&'a self, span: Span<'a>) -> Source<'a> {
        let first = self.summary.count(|separator| separator <= span.from);
        let end = match *span.from <= *self.summary.last {
            true => self
                .summary
                .count(|separator| span.is_before_end(separator)),
            false => 0,
        };
        Box::new(Cursor {
            run: self,
            span,
            pages: first.saturating_sub(1)..end,
            page: None,
            blocks: 0..0,
            rows: VecDeque::new(),
            reads: 0,
        })
    }
}

struct Cursor<'a> {
    run: &'a Run,
    span: Span<'a>,
    /// The pages of the index that it has not come to.
    pages: Range<usize>,
    /// The page that it is in, and those of its blocks that are not read yet.
    page: Option<Arc<IndexPage>>,
    blocks: Range<usize>,
    /// What is left of the last read.
    rows: VecDeque<Row>,
    /// Number of its reads so far.
    reads: usize,
}

impl Cursor<'_> {
    /// Goes to the next page of the index, if there is one.
    fn turn_page(&mut self) -> Result<(), StoreError> {
        if let Some(number) = self.span.next(&mut self.pages) {
            let page = self.run.index_page(number, self.span.reach)?;
            let end = match self.span.to {
                [] => page.len(),
                to => page.count_below(to),
            };
            self.blocks = page.count_through(self.span.from).saturating_sub(1)..end;
            self.page = Some(page);
        }
        Ok(())
    }

    /// Reads the next block. Of a long range, or a whole run as a merge reads it, it reads several.
    fn refill(&mut self) -> Result<(), StoreError> {
        let Span {
            from,
            to,
            backwards,
            reach,
        } = self.span;
        let Some(page) = self.page.as_ref().filter(|_| !self.blocks.is_empty()) else {
            return self.turn_page();
        };
        let is_whole = from.is_empty() && to.is_empty() && matches!(reach, Reach::Disk);
        self.reads += 1;
        if !backwards && (is_whole || self.reads > LONG) {
            let places = self.blocks.clone().map(|block| page.block(block));
            match self.run.first_blocks(places, reach) {
                // The cold block may be a later one.
                Err(error) if error.is_cold() => {}
                blocks => {
                    let blocks = blocks?;
                    self.blocks.start += blocks.len();
                    return blocks.iter().try_for_each(|block| self.take_rows(block));
                }
            }
        }
        match self.span.next(&mut self.blocks) {
            Some(number) => self.take_rows(&self.run.recent_block(page.block(number), reach)?),
            None => Ok(()),
        }
    }

    fn take_rows(&mut self, contents: &Bytes) -> Result<(), StoreError> {
        let mut at = 0;
        while at < contents.len() {
            let (key, value, next) = block::row_at(contents, at).ok_or_else(|| self.run.torn())?;
            if !self.span.is_before_end(&contents[key.clone()]) {
                break;
            }
            if self.span.from.is_empty() || contents[key.clone()] >= *self.span.from {
                let row = (contents.slice(key), value.map(|at| contents.slice(at)));
                self.rows.push_back(row);
            }
            at = next;
        }
        Ok(())
    }
}

impl Iterator for Cursor<'_> {
    type Item = Result<Row, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.rows.is_empty() && !(self.blocks.is_empty() && self.pages.is_empty()) {
            if let Err(error) = self.refill() {
                return Some(Err(error));
            }
        }
        match self.span.backwards {
            true => self.rows.pop_back().map(Ok),
            false => self.rows.pop_front().map(Ok),
        }
    }
}

/// The rows of several sources as one. Of those with one key, that of the first source counts.
pub(in crate::store) struct Merged<'a> {
    /// Each with its next row, once that is read.
    sources: Vec<(Option<Row>, Source<'a>)>,
    backwards: bool,
    hidden_bytes: u64,
}

impl<'a> Merged<'a> {
    pub(in crate::store) fn new(
        newest_first: impl IntoIterator<Item = Source<'a>>,
        span: Span<'_>,
    ) -> Merged<'a> {
        Merged {
            sources: newest_first.into_iter().map(|rows| (None, rows)).collect(),
            backwards: span.backwards,
            hidden_bytes: 0,
        }
    }

    /// The [`row_bytes`] that it has passed over, because newer sources hide them.
    pub(in crate::store) fn hidden_bytes(&self) -> u64 {
        self.hidden_bytes
    }

    fn advance(&mut self) -> Result<Option<Row>, StoreError> {
        for (head, rows) in self.sources.iter_mut().filter(|(head, _)| head.is_none()) {
            *head = rows.next().transpose()?;
        }
        self.sources.retain(|(head, _)| head.is_some());
        let mut best: Option<&mut Option<Row>> = None;
        for (head, _) in &mut self.sources {
            let order = match (best.as_deref(), &*head) {
                (Some(Some((best, _))), Some((key, _))) if self.backwards => best.cmp(key),
                (Some(Some((best, _))), Some((key, _))) => key.cmp(best),
                _ => std::cmp::Ordering::Less,
            };
            match order {
                std::cmp::Ordering::Less => best = Some(head),
                std::cmp::Ordering::Equal => {
                    let (key, value) = head.take().unwrap_or_default();
                    self.hidden_bytes += row_bytes(key.len(), value.map_or(0, |value| value.len()));
                }
                std::cmp::Ordering::Greater => {}
            }
        }
        Ok(best.and_then(Option::take))
    }
}

impl Iterator for Merged<'_> {
    type Item = Result<Row, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}
