//! Reads the rows that a change of a key replaces, before the change is applied.

use crate::formats::keys;
use crate::formats::target::Target;
use raft::store::{Rows, StoreError};

/// The pieces of a value that has more are not read, because a change may need only a few.
const MAX_PIECES: u32 = 64;

/// Reads the row of a key, its rows in the indexes of deadlines, and the pieces of its value. Hands
/// `note` the result of each lookup.
pub(crate) fn read_rows_of(
    rows: &Rows,
    target: &Target,
    key: &[u8],
    note: &mut dyn FnMut(Result<(), StoreError>),
) {
    let head = match target.pages().head(rows, key) {
        Ok(Some(head)) => head,
        other => return note(other.map(drop)),
    };
    note(Ok(()));
    let (shard, generation) = (target.shard, target.generation);
    for row in keys::indices(head.due(), &keys::data(shard, generation, key)) {
        note(rows.get(&row).map(drop));
    }
    if let pieces @ ..=MAX_PIECES = head.value.pieces() {
        for row in (0..pieces).map(|number| keys::piece(shard, generation, key, number)) {
            note(rows.get(&row).map(drop));
        }
    }
}
