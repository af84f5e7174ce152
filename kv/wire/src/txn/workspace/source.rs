//! A copy that is beside the rows of a group, and so never runs again for a key or a page.

use super::{Key, Workspace};
use crate::txn::{ABSENT, KeyState};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Classes;
use kv_redis::collection::ROW_WORK;
use std::sync::Arc;

/// Stands for the version that changed keys will get. No stored key has it.
const CHANGED: u64 = ABSENT - 1;

/// The keys of one group, in one state and at one time. It keeps the reason for each `None`.
pub trait Source: Sync {
    /// A key, with its shard and the keyspace notifications of that.
    fn key(&self, key: &Bytes) -> Option<(ShardId, Classes, KeyState)>;

    /// A page of a collection that [`Source::key`] has returned, if it has one with this number.
    /// Of a string, a block.
    fn page(&self, shard: ShardId, key: &Bytes, number: u64) -> Option<Option<Bytes>>;
}

impl<'a> Workspace<'a> {
    /// No keys yet, at a time of day. It takes them from a source when they are first used.
    pub fn of(source: &'a dyn Source, level: u32, unix_ms: u64) -> Workspace<'a> {
        let mut scratch = Workspace::new(level);
        (scratch.source, scratch.now.unix_ms) = (Some(source), unix_ms);
        scratch
    }

    /// Whether it is beside the rows of a group, and so has no locks.
    pub fn has_source(&self) -> bool {
        self.source.is_some()
    }

    /// Whether it has a source that has left a run without something. No other run would get that.
    pub fn is_stuck(&self) -> bool {
        self.source.is_some()
            && (self.work == 0 || !self.lacking_keys.is_empty() || self.lacks_pages())
    }

    /// Adds a key from the source, if there is one. The error ends the run.
    pub(super) fn take_key(&mut self, name: &Bytes) -> Result<bool, String> {
        let Some(source) = self.source else {
            return Ok(false);
        };
        let Some((shard, classes, found)) = source.key(name) else {
            self.lacking_keys.insert(name.clone());
            return Err("a key is locked, or in another group".to_owned());
        };
        let read = found.value.as_ref().map_or(0, Bytes::len) as u64;
        self.work = self.work.saturating_sub(ROW_WORK + read);
        let key = Key::new(shard, CHANGED, classes, found, !self.is_whole);
        self.keys.insert(name.clone(), key);
        Ok(true)
    }

    /// The same for a page of a key that it has.
    pub(super) fn take_page(&mut self, name: &Bytes, number: u64) -> Option<Option<Bytes>> {
        let key = self.keys.get_mut(name)?;
        let page = self.source?.page(key.shard, name, number)?;
        let fetched = Arc::make_mut(key.fetched.as_mut()?);
        fetched.pages.insert(number, page.clone());
        Some(page)
    }
}
