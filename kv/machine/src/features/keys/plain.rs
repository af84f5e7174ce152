//! The short way of a plain `SET`: one lookup, no allocation, and one row with the size of the
//! shard for many of them. It stores the same rows as [`Changes`](super::changes::Changes).

use super::Keys;
use crate::formats::row::Row;
use crate::formats::sets::PlainSet;
use crate::formats::state::Counters;
use crate::formats::target::Target;
use crate::formats::{keys, value};
use raft::store::{Rows, StoreError};

/// Most bytes by which the row with the size of a shard makes the state grow.
const SIZE_ROW: u64 = 128;

/// Sets a key that nobody hears of, and returns whether the size of its shard has changed. `None`:
/// it has a deadline or further rows, and nothing is changed. `row` is only a buffer.
pub(crate) fn set_plainly(
    rows: &mut Rows,
    target: &Target,
    counters: &mut Counters,
    row: &mut Vec<u8>,
    PlainSet { key, value }: PlainSet<'_>,
) -> Result<Option<bool>, StoreError> {
    let data = target.data(key);
    let entry = rows.entry(&data)?;
    let before = match entry.get().map(value::plain) {
        Some(None) => return Ok(None),
        found => found.flatten().map(<[u8]>::len),
    };
    value::write_plain(row, target.change, value);
    entry.set_copy(row);
    target.show_change(key, true);
    if before == Some(value.len()) {
        return Ok(Some(false));
    }
    counters.add((key.len() + value.len()) as u64, false);
    match before {
        Some(len) => counters.remove((key.len() + len) as u64, false),
        None => {
            counters.more.created = target.change.max(counters.more.created);
            target.count(rows, key, counters.keys, [None, Some(false)])?;
        }
    }
    Ok(Some(true))
}

impl Keys {
    /// Sets a free key of a served shard without a feed. False: the key has a deadline or further
    /// rows, and nothing is changed. [`Keys::store_sizes`] must come before any other change.
    pub(crate) fn overwrite(
        &mut self,
        rows: &mut Rows,
        target: &Target,
        set: PlainSet<'_>,
    ) -> Result<bool, StoreError> {
        let summary = self.copies.get_mut(&target.shard);
        let counters = &mut summary.expect("ownership was judged").counters;
        let has_resized = set_plainly(rows, target, counters, &mut self.row, set)?;
        if has_resized.is_some() {
            self.shared.heat.note(set.key, true);
        }
        if has_resized == Some(true) {
            self.unstored.insert(target.shard);
        }
        Ok(has_resized.is_some())
    }

    /// Stores the sizes that plain `SET`s have changed.
    pub(crate) fn store_sizes(&mut self, rows: &mut Rows) -> Result<(), StoreError> {
        while let Some(shard) = self.unstored.pop_first() {
            rows.put_hot(&keys::counters(shard), &self.counters(shard).to_row())?;
        }
        Ok(())
    }

    /// Most bytes that [`Keys::store_sizes`] adds.
    pub(crate) fn unstored_bytes(&self) -> u64 {
        self.unstored.len() as u64 * SIZE_ROW
    }
}
