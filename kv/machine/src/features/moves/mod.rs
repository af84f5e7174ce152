//! Moves of shards: configurations, and the copies that go from one group to another.
//!
//! Every command names the configuration that it belongs to. One that comes late changes nothing.
//! When one is done, its caller stores the row of the shard and calls [`Moves::shard_changed`].

pub(crate) mod answers;
pub(crate) mod cancel;
pub(crate) mod config;
pub(crate) mod handover;
pub(crate) mod journal;
mod moving;
pub mod plan;
pub(crate) mod receive;
pub(crate) mod salvage;
mod send;

use crate::features::keys::Keys;
use crate::features::shards::Shards;
use crate::formats::chunk::CHUNK_BYTES;
use crate::formats::state::ShardRow;
use crate::shared::member_shared::MemberShared;
use ctrler_client::config::ShardId;
use kv_wire::api::ShardState;
use moving::Moving;
use raft::LogPosition;
use std::sync::Arc;
use world::observe::Ownership;
use world::{Event, observe};

/// The shards that are on the move. How far each is stands in its row in the table of shards.
pub(crate) struct Moves {
    moving: Moving,
    /// Limit for the chunks that this member sends. Members may have different ones.
    chunk_bytes: usize,
    shared: Arc<MemberShared>,
}

impl Moves {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Moves {
        Moves {
            moving: Moving::default(),
            chunk_bytes: CHUNK_BYTES,
            shared,
        }
    }

    /// Lowers the limit for the chunks that this member sends.
    pub(crate) fn limit_chunks(&mut self, bytes: usize) {
        self.chunk_bytes = self.chunk_bytes.min(bytes);
    }

    /// Finds the shards that are on the move, and notifies the mover.
    pub(crate) fn load(&mut self, shards: &Shards) {
        self.moving = Moving::default();
        for (shard, row) in shards.iter() {
            self.moving.update(*shard, Some(row));
        }
        self.shared.changed();
    }

    /// Whether all migrations for the present configuration are complete: no shard is still to be
    /// fetched, and every shard that was handed off is committed by its new owner. Held shards do
    /// not count, because no group waits for them.
    pub(crate) fn settled(&self) -> bool {
        self.moving.is_empty()
    }

    /// Notes the state of a shard for the mover, and reports it to the simulation.
    pub(crate) fn shard_changed(
        &mut self,
        shards: &Shards,
        keys: &Keys,
        at: LogPosition,
        shard: ShardId,
    ) {
        let row = shards.get(shard);
        self.moving.update(shard, row);
        if row.is_none_or(|row| row.frozen) {
            self.shared.awaited().notify_all_changed();
        }
        let event = Ownership {
            shard: u64::from(shard),
            state: row.map_or(ShardState::Absent, |r| r.state) as u64,
            accepts: row.is_some_and(ShardRow::accepts),
            incarnation: row.map_or(0, |r| r.incarnation),
            config: shards.config(),
            index: at.index,
            bytes: keys.counters(shard).bytes,
        };
        observe(shards.site(), Event::Ownership(event));
        self.shared.changed();
    }
}
