//! The pages of one collection during a command: those that it has read, and its changes.

use super::codec::malformed;
use super::db::{CommandResult, Db};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The work of looking a page up in the store, or of storing one, besides four for each byte.
pub const ROW_WORK: u64 = 4 << 10;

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
    stored: BTreeMap<u64, Bytes>,
    changed: BTreeMap<u64, Option<Bytes>>,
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

    /// The numbers for the head, and the changes.
    pub(super) fn finish(&self) -> (u64, u64, BTreeMap<u64, Option<Bytes>>) {
        let mut state = self.state.take();
        state
            .changed
            .retain(|number, page| page.as_ref() != state.stored.get(number));
        (state.bytes, state.next, state.changed)
    }

    pub(super) fn read(&self, number: u64) -> CommandResult<Bytes> {
        self.find(number)?.ok_or_else(malformed)
    }

    /// Reads a page that need not exist.
    pub(super) fn find(&self, number: u64) -> CommandResult<Option<Bytes>> {
        let state = &mut *self.state.borrow_mut();
        let page = match (state.changed.get(&number), state.stored.get(&number)) {
            (Some(Some(page)), _) | (None, Some(page)) => page.clone(),
            (None, None) if state.is_resumed => {
                let Some(page) = self.db.page(&self.key, number)? else {
                    return Ok(None);
                };
                self.db.spend(ROW_WORK + 4 * page.len() as u64)?;
                state.stored.insert(number, page.clone());
                page
            }
            _ => return Ok(None),
        };
        self.db.spend(64 + page.len() as u64).map(|()| Some(page))
    }

    /// Reads a page, and deletes it.
    pub(super) fn take(&self, number: u64) -> CommandResult<Bytes> {
        self.read(number).inspect(|page| self.free(number, page))
    }

    /// Deletes a page that was read.
    pub(super) fn free(&self, number: u64, page: &[u8]) {
        let state = &mut *self.state.borrow_mut();
        state.bytes = state.bytes.saturating_sub(page.len() as u64);
        state.changed.insert(number, None);
    }

    /// Stores a page under the number of a freed one, or else under the next. Returns the number.
    pub(super) fn write(&self, freed: Option<u64>, page: &[u8]) -> CommandResult<u64> {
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
        state
            .changed
            .insert(number, Some(Bytes::copy_from_slice(page)));
        Ok(number)
    }
}
