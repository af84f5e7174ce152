//! Validates a write, and classifies it as the [`WorkShape`] by which [`route`](crate::route)
//! chooses its route. Bursts and `writes.rs` do that before they send anything.

use super::Context;
use super::port::{Port, are_spread, one_slot};
use crate::failure::Failure;
use crate::route::{Kind, Span, WorkShape};
use ctrler_client::config::ShardId;
use kv_wire::api::{Op, check_write};
use kv_wire::capacity::Size;
use kv_wire::step::lone_read;
use kv_wire::{limits, slot};

impl Context<'_> {
    /// Whether a write seems to have keys in several groups. A large write always counts as such.
    pub async fn spans_groups(self, ops: &[Op]) -> Result<bool, Failure> {
        let span = self.span(ops, self.shards().await?);
        Ok(self.is_large(ops) || span.is_ok_and(|(_, span)| span == Span::Groups))
    }

    /// The lowest shard of a write, and how far its keys are spread.
    fn span(self, ops: &[Op], shards: u32) -> Result<(ShardId, Span), Failure> {
        // `is_alone`: no key is in another shard.
        let (lowest, is_alone) = limits::lowest_shard(ops, shards).map_err(Failure::Invalid)?;
        if is_alone {
            return Ok((lowest, Span::Shard));
        }
        let (recipient, mut keys) = (self.destination(lowest), ops.iter().flat_map(Op::key_list));
        match keys.all(|key| self.destination(slot::shard(key, shards)) == recipient) {
            true => Ok((lowest, Span::Group)),
            false => Ok((lowest, Span::Groups)),
        }
    }

    /// Whether a write takes [`Route::Staged`](crate::route::Route::Staged).
    fn is_large(self, ops: &[Op]) -> bool {
        match Size::of(ops) {
            Size::Small => false,
            // The Rust client sends one entry wherever that is allowed.
            Size::Slow => self.caller.port != Port::Library,
            Size::Large => true,
        }
    }

    /// The session shard and the shape of a write, or why the caller's port refuses it. The
    /// *session shard*, in whose session the write is numbered, is the lowest one, or for a large
    /// write the shard of the first key. `is_tentative` is set for a
    /// [`TentativeWrite`](super::TentativeWrite), which always needs locks.
    pub(super) fn shape_of(
        self,
        ops: &[Op],
        shards: u32,
        is_tentative: bool,
    ) -> Result<(ShardId, WorkShape), Failure> {
        let keys = || ops.iter().flat_map(Op::key_list);
        if !self.has_sessions() {
            one_slot(keys())?;
        }
        let kind = match ops {
            _ if is_tentative => Kind::Program,
            [Op::Redis(kv_redis::Op::Write(kv_redis::Write::Delete(keys)))]
                if self.caller.port == Port::Proxy && are_spread(keys) =>
            {
                Kind::Delete
            }
            _ if ops.iter().any(returns_value) => Kind::WriteWithValue,
            _ => Kind::Write,
        };
        let is_large = self.is_large(ops);
        // A large write has other limits, and a DEL beyond the limits is split by shard.
        if !is_large && kind != Kind::Delete {
            check_write(ops).map_err(Failure::Invalid)?;
        }
        let (session_shard, span) = match is_large {
            true => (
                keys().next().map_or(0, |key| slot::shard(key, shards)),
                Span::Groups,
            ),
            false => self.span(ops, shards)?,
        };
        let reads = |op: &Op| match op {
            Op::Redis(kv_redis::Op::Read(_)) => true,
            // Only a coordinator compares versions without an entry, and that needs sessions.
            Op::Expect { .. } => self.has_sessions(),
            _ => false,
        };
        // The Rust client sends one entry wherever that is allowed.
        let may_be_read = span == Span::Groups || self.caller.port != Port::Library;
        let shape = WorkShape {
            kind,
            span,
            is_large,
            only_reads: may_be_read && ops.iter().all(reads),
        };
        Ok((session_shard, shape))
    }
}

/// Whether a command is a `GETV`, which must not go along with writes. All writes of one entry or
/// transaction give a key the same version, so a later value could have the version in its reply.
pub(super) fn shows_version(ops: &[Op]) -> bool {
    matches!(lone_read(ops), Some(kv_redis::Read::GetVersion(_)))
}

fn returns_value(op: &Op) -> bool {
    match op {
        Op::Redis(kv_redis::Op::Write(write)) => write.returns_value(),
        Op::Redis(kv_redis::Op::Read(_)) => true,
        _ => false,
    }
}
