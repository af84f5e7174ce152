//! Reads the rows that a command will probably need, before it is applied, and changes nothing.
//! The replica learns from the errors which of them it has to load from the disk.

use super::machine::KvMachine;
use crate::features::keys::changes::Changes;
use crate::features::keys::read_ahead::read_rows_of;
use crate::formats::command::Command;
use crate::formats::sets;
use crate::formats::target::Target;
use kv_wire::api::{Op, check_write};
use kv_wire::{execute, slot};
use raft::store::{Rows, StoreError};

/// A command that deletes expired keys has no more bytes than this.
const EXPIRE_BYTES: usize = 32;

/// Gets the result of each lookup.
pub(crate) type Lookups<'a> = &'a mut dyn FnMut(Result<(), StoreError>);

/// Whether a command is the one with which a leader deletes expired keys and advances the time.
pub(super) fn is_expiry(command: &[u8]) -> bool {
    let decoded = (command.len() <= EXPIRE_BYTES).then(|| Command::from_bytes(command));
    (decoded.flatten()).is_some_and(|command| matches!(undated(command).1, Command::Expire { .. }))
}

/// The wall-clock time of a command, or 0, and the command without it.
fn undated(command: Command) -> (u64, Command) {
    match command {
        Command::Dated { unix_ms, command } => (unix_ms, *command),
        command => (0, command),
    }
}

impl KvMachine {
    pub(super) fn read_ahead(&self, rows: &mut Rows, time_ms: u64, command: &[u8], note: Lookups) {
        let decoded = sets::decode(command).filter(|_| !self.shards.is_at_level_1());
        let Some((command, sets)) = decoded else {
            return;
        };
        let (unix_ms, command) = undated(command);
        if let Command::Expire { shard } = command {
            let Some(here) = self.shards.get(shard).filter(|here| here.accepts()) else {
                return;
            };
            let mut target = self.shards.target(shard, here, here.time(time_ms), 0);
            if target.now.unix_ms > 0 && !target.now.is_paused() {
                target.now.unix_ms = target.now.unix_ms.max(unix_ms);
            }
            let due = (self.keys).read_expired(rows, target, self.txns.locked(shard), note);
            return note(due);
        }
        let plain = sets.iter().flatten().map(|set| set.key);
        for key in plain.chain(command.keys().into_iter().map(|key| &key[..])) {
            if let Some(target) = self.target_of(key, time_ms) {
                read_rows_of(rows, &target, key, note);
            }
        }
        for op in command.ops() {
            note(self.read_pages(rows, time_ms, op));
        }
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
