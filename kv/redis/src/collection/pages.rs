//! The pages of one collection during a command: those that it has read, and its changes.

use super::codec::malformed;
use super::db::{CommandResult, Db};
use bytes::Bytes;
use smallvec::SmallVec;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The work of looking a page up in the store, or of storing one, besides four for each byte.
pub const ROW_WORK: u64 = 4 << 10;
/// Pages that are looked up one after the other. Most commands use no more.
const FEW: usize = 8;
/// Bytes of a line of the processor's cache.
const CACHE_LINE: usize = 64;

/// Brings a page into the processor's cache. These waits for memory overlap, unlike those of a
/// search, which learns where a cell begins from the one before it.
fn warm(page: &[u8]) {
    let lines = page.iter().step_by(CACHE_LINE);
    std::hint::black_box(lines.fold(0u8, |all, byte| all ^ byte));
}

pub(super) struct Pages<'a> {
    pub(super) db: &'a dyn Db,
    pub(super) key: Bytes,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    /// Bytes of all pages.
    bytes: u64,
    /// The lowest number that no page has had.
    next: u64,
    /// The pages of its key are its own.
    is_resumed: bool,
    used: SmallVec<Page, FEW>,
    /// Where the pages behind the first [`FEW`] are in `used`.
    places: BTreeMap<u64, usize>,
}

/// A page that a command has read or changed.
struct Page {
    number: u64,
    /// What was read from the keyspace.
    stored: Option<Bytes>,
    /// What has replaced that. `Some(None)`: it is deleted.
    changed: Option<Option<Bytes>>,
}

impl State {
    fn place(&self, number: u64) -> Option<usize> {
        let mut first = self.used.iter().take(FEW);
        (first.position(|page| page.number == number)).or_else(|| self.places.get(&number).copied())
    }

    /// Adds a page that it does not have.
    fn add(&mut self, number: u64) -> &mut Page {
        if self.used.len() >= FEW {
            self.places.insert(number, self.used.len());
        }
        self.used.push_mut(Page {
            number,
            stored: None,
            changed: None,
        })
    }

    fn change(&mut self, number: u64, to: Option<Bytes>) {
        let page = match self.place(number) {
            Some(place) => &mut self.used[place],
            None => self.add(number),
        };
        page.changed = Some(to);
    }
}

impl<'a> Pages<'a> {
    pub(super) fn new(db: &'a dyn Db, key: Bytes) -> Pages<'a> {
        let state = RefCell::default();
        Pages { db, key, state }
    }

    /// Continues with the numbers in a head.
    pub(super) fn resume(&self, bytes: u64, next: u64) {
        let state = &mut *self.state.borrow_mut();
        (state.bytes, state.next, state.is_resumed) = (bytes, next, true);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.state.borrow().bytes
    }

    /// The numbers for the head, and the changes. No page is read afterwards.
    pub(super) fn finish(&self) -> (u64, u64, BTreeMap<u64, Option<Bytes>>) {
        let (state, mut changes) = (&mut *self.state.borrow_mut(), BTreeMap::new());
        for page in &mut state.used {
            let is_same = |new: &Option<Bytes>| match (new.as_deref(), page.stored.as_deref()) {
                (Some(new), Some(stored)) => std::ptr::eq(new, stored) || new == stored,
                (new, stored) => new == stored,
            };
            if let Some(new) = page.changed.take_if(|new| !is_same(new)) {
                changes.insert(page.number, new);
            }
        }
        (state.bytes, state.next, changes)
    }

    pub(super) fn read(&self, number: u64) -> CommandResult<Bytes> {
        self.find(number)?.ok_or_else(malformed)
    }

    /// Reads a page that need not exist.
    pub(super) fn find(&self, number: u64) -> CommandResult<Option<Bytes>> {
        let state = &mut *self.state.borrow_mut();
        let page = match state.place(number) {
            Some(place) => {
                let Page {
                    stored, changed, ..
                } = &state.used[place];
                changed.as_ref().unwrap_or(stored).clone()
            }
            None if state.is_resumed => {
                let Some(page) = self.db.page(&self.key, number)? else {
                    return Ok(None);
                };
                warm(&page);
                self.db.spend(ROW_WORK + 4 * page.len() as u64)?;
                state.add(number).stored = Some(page.clone());
                Some(page)
            }
            None => None,
        };
        if let Some(page) = &page {
            self.db.spend(64 + page.len() as u64)?;
        }
        Ok(page)
    }

    /// Reads a page, and deletes it.
    pub(super) fn take(&self, number: u64) -> CommandResult<Bytes> {
        self.read(number).inspect(|page| self.free(number, page))
    }

    /// Deletes a page that was read.
    pub(super) fn free(&self, number: u64, page: &[u8]) {
        let state = &mut *self.state.borrow_mut();
        state.bytes = state.bytes.saturating_sub(page.len() as u64);
        state.change(number, None);
    }

    /// Stores a page under the number of a freed one, or else under the next. Returns the number.
    pub(super) fn write(&self, freed: Option<u64>, page: Bytes) -> CommandResult<u64> {
        if page.len() > super::MAX_PAGE {
            return Err(malformed());
        }
        let state = &mut *self.state.borrow_mut();
        let number = freed.unwrap_or(state.next);
        if freed.is_none() {
            self.db.spend(ROW_WORK + 4 * page.len() as u64)?;
            state.next += 1;
        }
        state.bytes += page.len() as u64;
        state.change(number, Some(page));
        Ok(number)
    }
}
