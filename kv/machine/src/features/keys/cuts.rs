//! Frees the pages that were [cut off](kv_redis::collection::free_cut) collections, in bounded
//! steps. Level 4.

use super::Keys;
use super::changes::Changes;
use crate::features::feeds::Feeds;
use crate::formats::locked::Locked;
use crate::formats::pages::Pages;
use crate::formats::target::Target;
use bytes::Bytes;
use kv_redis::collection::free_cut;
use raft::store::{Rows, StoreError};

/// Most keys that are checked. If all are locked, those after them wait too.
const PASSED_LOCKS: usize = 16;

/// The key whose pages are freed next. A locked one waits: its transaction has read its head.
pub(super) fn next(
    rows: &Rows,
    pages: Pages,
    locked: Locked<'_>,
) -> Result<Option<Bytes>, StoreError> {
    let keys = pages.cut_keys(rows, 1 + locked.count().min(PASSED_LOCKS))?;
    Ok(keys.into_iter().find(|key| !locked.has(key)))
}

impl Keys {
    /// Takes one step. The key gets a new version, since a script may have read its head without a
    /// lock. Watchers hear nothing.
    pub(super) fn free_cut_pages(
        &mut self,
        feeds: &mut Feeds,
        rows: &mut Rows,
        target: Target,
        locked: Locked<'_>,
    ) -> Result<(), StoreError> {
        let Some(key) = next(rows, target.pages(), locked)? else {
            return Ok(());
        };
        world::mark!("expiry: pages that were cut off are freed");
        let has_more = self.changing(feeds, rows, target, |rows, counters, report| {
            let mut changes = Changes::new(rows, target).without_limit_of_work();
            let has_more = match free_cut(&mut changes, &key) {
                Ok(has_more) => has_more,
                Err(failure) => return failure.limit().map(|_| (false, false)),
            };
            report.is_cut = true;
            Ok((has_more, changes.store(counters, report)?))
        })?;
        if !has_more {
            rows.delete(&target.pages().cut_row(&key))?;
        }
        Ok(())
    }
}
