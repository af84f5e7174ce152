//! Reads the rows that a command or a query will probably need, and changes nothing. The replica
//! loads those that are cold side by side.

use super::machine::KvMachine;
use crate::features::keys::changes::Changes;
use crate::features::keys::read_ahead::{
    prefetch_changed, prefetch_counts, prefetch_key, prefetch_pages,
};
use crate::formats::command::Command;
use crate::formats::query::Query;
use crate::formats::sets;
use crate::formats::target::Target;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Read;
use kv_wire::api::{Op, check_write};
use kv_wire::question::Question;
use kv_wire::{execute, slot};
use raft::store::{Rows, StoreError};
use std::collections::BTreeSet;

/// A command that deletes expired keys has no more bytes than this.
const EXPIRE_BYTES: usize = 32;

/// Whether a command is the one with which a leader deletes expired keys and advances the time.
pub(super) fn is_expiry(command: &[u8]) -> bool {
    let decoded = (command.len() <= EXPIRE_BYTES).then(|| Command::from_bytes(command));
    (decoded.flatten()).is_some_and(|command| matches!(command.undated().1, Command::Expire { .. }))
}

impl KvMachine {
    pub(super) fn read_ahead(&self, rows: &mut Rows, time_ms: u64, command: &[u8]) {
        let decoded = sets::decode(command).filter(|_| !self.shards.is_at_level_1());
        let Some((command, sets)) = decoded else {
            return;
        };
        let (unix_ms, command) = command.undated();
        match &command {
            Command::Expire { shard } => self.prefetch_expiry(rows, *shard, time_ms, unix_ms),
            Command::Index(step) => self.indexes.prefetch(&self.shards, &self.space, rows, step),
            _ => {}
        }
        let mut shards = BTreeSet::new();
        let mut target_of = |key: &[u8]| {
            let target = self.target_of(key, time_ms)?;
            if shards.insert(target.shard) {
                prefetch_counts(rows, &target);
            }
            Some(target)
        };
        for set in sets.iter().flatten() {
            if let Some(target) = target_of(set.key) {
                prefetch_key(rows, &target, set.key);
            }
        }
        for key in command.keys() {
            if let Some(target) = target_of(key) {
                prefetch_changed(rows, &target, key);
            }
        }
        for (key, change) in command.parts().into_iter().flat_map(|part| &part.changes) {
            if let Some(target) = target_of(key) {
                prefetch_pages(rows, &target, key, change.pages());
            }
        }
        for op in command.ops() {
            let read = self.read_pages(rows, time_ms, op);
            rows.prefetch(read);
        }
    }

    /// Prefetches the rows of all keys of a query, after one of them was cold.
    pub(super) fn prefetch_query(&self, rows: &Rows, query: &Query) {
        let keys: Vec<&Bytes> = match query {
            Query::Read { reads, .. } => reads.iter().flat_map(Read::key_list).collect(),
            Query::ReadKeys { claim, .. } => claim.keys.keys().collect(),
            Query::Each(asked) => match &asked.questions.questions[..] {
                [Question::ReadKeys(_, claim, _)] => claim.keys.keys().collect(),
                questions => questions.iter().flat_map(Question::keys).collect(),
            },
            _ => return,
        };
        if keys.len() > 1 {
            let found = keys.into_iter().filter_map(|key| self.shards.row_of(key));
            rows.prefetch_each(found.map(|(_, row)| rows.get(&row)));
        }
    }

    fn prefetch_expiry(&self, rows: &Rows, shard: ShardId, time_ms: u64, unix_ms: u64) {
        let Some(here) = self.shards.get(shard).filter(|here| here.accepts()) else {
            return;
        };
        let mut target = self.shards.target(shard, here, here.time(time_ms), 0);
        if target.now.unix_ms > 0 && !target.now.is_paused() {
            target.now.unix_ms = target.now.unix_ms.max(unix_ms);
        }
        (self.keys).prefetch_expired(rows, target, self.txns.locked(shard));
    }

    /// The copy of the shard of a key, if that is here.
    fn target_of(&self, key: &[u8], time_ms: u64) -> Option<Target> {
        let shard = slot::shard(key, self.shards.total());
        let here = self.shards.get(shard)?;
        Some(self.shards.target(shard, here, here.time(time_ms), 0))
    }

    /// Executes an operation on a key that has pages, and discards its changes. Only that finds the
    /// pages which it needs.
    fn read_pages(&self, rows: &mut Rows, time_ms: u64, op: &Op) -> Result<(), StoreError> {
        let ops = std::slice::from_ref(op);
        for key in op.key_list() {
            if let Some(target) = self.target_of(key, time_ms)
                && let Some(head) = target.pages().head(rows, key)?
                && head.value.paged().is_some()
                && check_write(ops).is_ok()
            {
                return execute::all(&mut Changes::new(rows, target), ops).map(drop);
            }
        }
        Ok(())
    }
}
