//! Optimistic execution at a group's leader. A coordinator that misses a key or a page has to fetch
//! it and execute again. Here the workspace has direct access to the group's rows through a
//! [`Source`], so it loads them on demand, and executes only once.
//!
//! A *page* is a node of a collection's B+ tree, and a *block* is a fixed-size piece of a long
//! string. *Work* is the budget that keeps an execution to some milliseconds. Its unit is about one
//! copied byte.

use super::{Key, Workspace};
use crate::txn::effects::allows_any_absence;
use crate::txn::{ABSENT, KeyState};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Classes;
use kv_redis::collection::ROW_WORK;
use std::sync::Arc;

/// Stands in for the version that a key gets if it is written, which is unknown before the commit.
/// It is the highest version below the [`ABSENT`] bit, so the key counts as existing, and no stored
/// key has it.
const CHANGED: u64 = ABSENT - 1;

/// A consistent snapshot of one group's keys. A method returns `None` if it cannot supply the data,
/// for example because the key is locked. The source itself records the reason, which the leader
/// reports so that the engine can choose another route.
pub trait Source: Sync {
    /// Returns the key's shard, the keyspace notifications that are enabled there (each shard
    /// stores that setting), and the key's state. With `any_absence`, the version of an absent key
    /// is [`ANY_ABSENCE`](crate::txn::effects::ANY_ABSENCE).
    fn key(&self, key: &Bytes, any_absence: bool) -> Option<(ShardId, Classes, KeyState)>;

    /// Returns a page of a collection, or a block of a string, that [`Source::key`] has returned.
    /// `Some(None)` means that no page has this number.
    fn page(&self, shard: ShardId, key: &Bytes, number: u64) -> Option<Option<Bytes>>;
}

impl<'a> Workspace<'a> {
    /// An empty workspace at the feature level `level` and the wall-clock time `unix_ms`, which
    /// loads each key from `source` when it is first used.
    pub fn with_source(source: &'a dyn Source, level: u32, unix_ms: u64) -> Workspace<'a> {
        let mut workspace = Workspace::new(level);
        (workspace.source, workspace.now.unix_ms) = (Some(source), unix_ms);
        workspace
    }

    /// Declares that no operation will compare versions, as `WATCH` does. The [`Source`] then need
    /// not look up those of absent keys.
    pub fn compare_no_versions(&mut self) {
        self.any_absence = allows_any_absence(self.level);
    }

    /// Whether the workspace reads from a [`Source`], and so holds no locks.
    pub fn has_source(&self) -> bool {
        self.source.is_some()
    }

    /// Whether the workspace has a source, and has used up its work budget or was refused a key or
    /// a page. Executing again would not help then, so the script has to take another route.
    pub fn is_stuck(&self) -> bool {
        self.source.is_some()
            && (self.work == 0 || !self.missing_keys.is_empty() || self.has_missing_pages())
    }

    /// Loads a key from the source. Returns `false` if there is no source. An error means that the
    /// source cannot supply the key, and ends the execution.
    pub(super) fn load_key(&mut self, name: &Bytes) -> Result<bool, String> {
        let Some(source) = self.source else {
            return Ok(false);
        };
        let Some((shard, classes, key_state)) = source.key(name, self.any_absence) else {
            self.missing_keys.insert(name.clone());
            return Err("a key is locked, or in another group".to_owned());
        };
        let read = key_state.value.as_ref().map_or(0, Bytes::len) as u64;
        // `ROW_WORK` is the fixed cost of one lookup in the store.
        self.work = self.work.saturating_sub(ROW_WORK + read);
        // The last argument lets a long string be read in blocks, which needs feature level 4.
        let key = Key::new(shard, CHANGED, classes, key_state, !self.is_whole);
        self.keys.insert(name.clone(), key);
        Ok(true)
    }

    /// Loads a page of a known key from the source, and caches it. Returns `Some(None)` if the page
    /// does not exist. Returns `None` if there is no source, it cannot supply the page, or the key
    /// has no pages. The caller charges the work for the page.
    pub(super) fn load_page(&mut self, name: &Bytes, number: u64) -> Option<Option<Bytes>> {
        let key = self.keys.get_mut(name)?;
        let page = self.source?.page(key.shard, name, number)?;
        let fetched = Arc::make_mut(key.fetched.as_mut()?);
        fetched.pages.insert(number, page.clone());
        Some(page)
    }
}
