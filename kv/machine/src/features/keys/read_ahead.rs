//! [Prefetches](Rows::prefetch) the rows that a change of a key replaces, before it is applied.

use crate::formats::target::Target;
use crate::formats::value::Head;
use crate::formats::{absence, keys};
use raft::store::Rows;

/// The pieces of a value that has more are not read, because a change may need only a few.
const MAX_PIECES: u32 = 64;

/// Prefetches the row of a key, its rows in the indexes of deadlines, and the pieces of its value.
/// Returns its head, if that is at hand.
pub(crate) fn prefetch_key(rows: &Rows, target: &Target, key: &[u8]) -> Option<Head> {
    let head = rows.prefetch(target.pages().head(rows, key))??;
    let (shard, generation) = (target.shard, target.generation);
    for row in keys::indices(head.due(), &keys::data(shard, generation, key)) {
        rows.prefetch(rows.get(&row));
    }
    if let pieces @ ..=MAX_PIECES = head.value.pieces() {
        for row in (0..pieces).map(|number| keys::piece(shard, generation, key, number)) {
            rows.prefetch(rows.get(&row));
        }
    }
    Some(head)
}

/// Like [`prefetch_key`], with the row that records a deletion.
pub(crate) fn prefetch_changed(rows: &Rows, target: &Target, key: &[u8]) -> Option<Head> {
    rows.prefetch(absence::last_deleted(rows, target, absence::bucket(key)));
    prefetch_key(rows, target, key)
}

/// Prefetches the rows of a shard that count its keys.
pub(crate) fn prefetch_counts(rows: &Rows, target: &Target) {
    rows.prefetch(rows.get(&keys::counters(target.shard)));
    rows.prefetch(target.ledger().is_open(rows));
    rows.prefetch(target.lists().listed(rows));
}

/// Like [`prefetch_changed`], with these pages of the key's collection.
pub(crate) fn prefetch_pages(rows: &Rows, target: &Target, key: &[u8], pages: Vec<u64>) {
    let head = prefetch_changed(rows, target, key);
    if let Some(collection) = head.and_then(|head| head.value.paged()) {
        for page in pages {
            rows.prefetch(rows.get(&target.pages().row(collection, page)));
        }
    }
}
