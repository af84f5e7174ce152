//! Where an index of deadlines begins. Keys that are renewed or deleted leave markers before that,
//! which every search from the start would walk. No result depends on it, so members may differ.

use crate::formats::keys::{self, COPY_LEN};
use crate::formats::locked::Locked;
use bytes::Bytes;
use raft::store::{Rows, StoreError};
use std::cell::{Cell, RefCell};

pub(super) struct Front {
    /// No row is before this one. It has no prefix, and so begins with a deadline.
    first: RefCell<Vec<u8>>,
    /// The deadline that the leader's task was last told, and wakes up for by itself.
    pub(super) told: Cell<u64>,
}

impl Default for Front {
    fn default() -> Front {
        Front {
            first: RefCell::default(),
            told: Cell::new(u64::MAX),
        }
    }
}

impl Front {
    /// Takes in a row with this deadline. Returns whether the leader's task would miss it.
    pub(super) fn admit(&mut self, ms: u64) -> bool {
        let (first, deadline) = (self.first.get_mut(), ms.to_be_bytes());
        if deadline[..] < first[..] {
            deadline[..].clone_into(first);
        }
        ms < self.told.get()
    }

    /// The first rows in a range that begins with the index. A locked key does not expire: its
    /// transaction may have seen it. At most `passed` of those are checked.
    pub(super) fn free_deadlines(
        &self,
        rows: &Rows,
        locked: Locked<'_>,
        passed: usize,
        index: &[u8],
        to: &[u8],
        count: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let mut first = self.first.borrow_mut();
        let from = [index, &first].concat();
        let mut found = rows.range(&from, to, count + locked.count().min(passed), usize::MAX)?;
        let next = found.first().map_or(to, |(row, _)| row);
        if *next > *from {
            let after_all = u64::MAX.to_be_bytes();
            let within = next.starts_with(index).then(|| &next[COPY_LEN + 1..]);
            within.unwrap_or(&after_all).clone_into(&mut first);
        }
        found.retain(|(row, _)| keys::deadline_in(row).is_none_or(|(_, key)| !locked.has(key)));
        found.truncate(count);
        Ok(found)
    }
}
