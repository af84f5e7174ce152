//! The short way of a plain `SET`: one lookup and no allocation. It stores the same rows as
//! [`Changes`](super::changes::Changes).

use super::Keys;
use crate::formats::sets::PlainSet;
use crate::formats::state::Counters;
use crate::formats::target::Target;
use crate::formats::value;
use raft::store::{Rows, StoreError};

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
    /// rows, and nothing is changed. It leaves the new size to [`Keys::store_sizes`].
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
}
