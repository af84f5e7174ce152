//! Reads a range of rows of any length.

use raft::store::{Rows, StoreError};

/// Rows read at a time.
const AT_ONCE: usize = 256;

/// Visits the rows of a range. An empty `to` is the end of all.
pub(crate) fn each_row(
    rows: &Rows,
    mut from: Vec<u8>,
    to: &[u8],
    mut visit: impl FnMut(&[u8], &bytes::Bytes),
) -> Result<(), StoreError> {
    loop {
        let some = rows.range(&from, to, AT_ONCE, usize::MAX)?;
        let Some((last, _)) = some.last() else {
            return Ok(());
        };
        from = [last, b"\0".as_slice()].concat();
        some.iter().for_each(|(key, value)| visit(key, value));
    }
}
