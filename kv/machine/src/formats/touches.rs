//! The shards, keys and changes that a command names.

use super::backup::Step;
use super::command::Command;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::api::Op;
use kv_wire::txn::{Notice, Part};

/// The changes that a notice brings.
fn part_of(notice: &Notice) -> Option<&Part> {
    match notice {
        Notice::Finish(part) => Some(part),
        _ => None,
    }
}

impl Command {
    /// The shard whose keys or sessions it may change while that is served.
    pub fn changes(&self) -> Option<ShardId> {
        // No wildcard: a move in copy passes loses the changes of a command that is missing here.
        match self {
            Command::Open { shard }
            | Command::Close { shard, .. }
            | Command::Write { shard, .. }
            | Command::Execute { shard, .. }
            | Command::Expire { shard }
            | Command::Notice { shard, .. }
            | Command::Backup(Step::Prepare { shard, .. }) => Some(*shard),
            Command::Backup(Step::Load(load)) => Some(load.shard),
            Command::Dated { command, .. } => command.changes(),
            Command::Backup(
                Step::Hold { .. } | Step::Resume { .. } | Step::End { .. } | Step::Restoring(_),
            )
            | Command::Backup(Step::Cut { .. } | Step::Archived { .. })
            | Command::Bootstrap { .. }
            | Command::Level { .. }
            | Command::Enter(_)
            | Command::Skip(_)
            | Command::Freeze { .. }
            | Command::FreezePlain { .. }
            | Command::FreezeOlder { .. }
            | Command::FreezeFor { .. }
            | Command::Cancel { .. }
            | Command::Redirect { .. }
            | Command::List { .. }
            | Command::Install { .. }
            | Command::Turn(_)
            | Command::Update { .. }
            | Command::Salvage { .. }
            | Command::Quota { .. }
            | Command::Clocks(_)
            | Command::Reserve { .. }
            | Command::Release { .. }
            | Command::Sweep { .. }
            // These may change several, and keep their journals themselves.
            | Command::Step { .. }
            | Command::Notices(_)
            | Command::Evict(_)
            | Command::Index(_)
            | Command::Feed(_)
            | Command::Trim
            | Command::EndFeeds => None,
        }
    }

    /// Bytes of the keys and values in each of its operations.
    pub fn sizes(&self) -> impl Iterator<Item = usize> {
        self.ops().map(Op::bytes)
    }

    /// The operations of a client's write.
    pub(crate) fn ops(&self) -> impl Iterator<Item = &Op> {
        let (ops, step) = match self {
            Command::Write { ops, .. } | Command::Execute { ops, .. } => (&ops[..], None),
            Command::Step { step, .. } => (&[][..], Some(step)),
            _ => (&[][..], None),
        };
        ops.iter()
            .chain(step.into_iter().flat_map(|step| step.ops()))
    }

    /// The keys that its operations name, that it locks, or that its scripts have read.
    pub(crate) fn keys(&self) -> Vec<&Bytes> {
        let mut keys: Vec<_> = self.ops().flat_map(Op::key_list).collect();
        match self {
            Command::Dated { command, .. } => return command.keys(),
            Command::Evict(victims) => keys.extend(victims.iter().map(|(key, _)| key)),
            Command::Step { step, .. } => {
                keys.extend(step.claims().flat_map(|claim| claim.keys.keys()));
                keys.extend(step.effects().flat_map(|effects| effects.keys()));
            }
            _ => {}
        }
        keys
    }

    /// The keys with which a client's write or transaction begins. None: it goes on with one that
    /// has locks, or is no client's.
    pub fn first_keys(&self) -> Vec<&Bytes> {
        match self {
            Command::Step { step, .. } if step.has_locks() => Vec::new(),
            _ => self.keys(),
        }
    }

    /// The changes of transactions that it commits, stages or finishes.
    pub(crate) fn parts(&self) -> Vec<&Part> {
        match self {
            Command::Step { step, .. } => step.parts().collect(),
            Command::Notice { notice, .. } => Vec::from_iter(part_of(notice)),
            Command::Notices(all) => all.iter().filter_map(|(.., of)| part_of(of)).collect(),
            _ => Vec::new(),
        }
    }

    /// Whether a read of a key that it does not [name](Command::keys) finds the same before and
    /// after it, unless the key is locked before, or expires by the command's time.
    pub(crate) fn spares_other_keys(&self) -> bool {
        match self {
            Command::Write { ops, .. } | Command::Execute { ops, .. } => {
                !ops.iter().any(Op::is_flush)
            }
            Command::Step { step, .. } => !matches!(**step, kv_wire::step::Step::Flush(..)),
            Command::Open { .. }
            | Command::Close { .. }
            | Command::Expire { .. }
            | Command::Notice { .. }
            | Command::Notices(_)
            | Command::Evict(_)
            | Command::Index(_)
            | Command::List { .. }
            | Command::Quota { .. } => true,
            _ => false,
        }
    }
}
