//! The machine, and how it is loaded.

use crate::features::apply::Apply;
use crate::features::backups::Backups;
use crate::features::feeds::Feeds;
use crate::features::indexes::Indexes;
use crate::features::keys::Keys;
use crate::features::moves::Moves;
use crate::features::outages::Outages;
use crate::features::quota::Space;
use crate::features::sessions::Sessions;
use crate::features::shards::Shards;
use crate::features::tombstones::Tombstones;
use crate::features::transactions::Transactions;
use crate::shared::member_shared::MemberShared;
use ctrler_client::config::GroupId;
use kv_redis::level::TRANSACTIONS;
use kv_wire::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use std::sync::Arc;

/// The state machine. All its state is in the rows; the features have caches that `load` rebuilds.
pub struct KvMachine {
    pub(super) shards: Shards,
    pub(super) outages: Outages,
    pub(super) sessions: Sessions,
    pub(super) tombstones: Tombstones,
    pub(super) space: Space,
    pub(super) feeds: Feeds,
    pub(super) keys: Keys,
    pub(super) txns: Transactions,
    pub(super) indexes: Indexes,
    pub(super) moves: Moves,
    pub(super) backups: Backups,
}

impl KvMachine {
    /// The machine of a member of a group, which notifies `shared` when there may be new work.
    pub fn new(group: GroupId, shared: Arc<MemberShared>) -> KvMachine {
        KvMachine {
            shards: Shards::new(group, shared.clone()),
            outages: Outages::new(shared.clone()),
            sessions: Sessions::default(),
            tombstones: Tombstones::new(shared.clone()),
            space: Space::new(group),
            feeds: Feeds::new(shared.clone()),
            keys: Keys::new(shared.clone()),
            txns: Transactions::new(shared.clone()),
            indexes: Indexes::new(shared.clone()),
            moves: Moves::new(shared.clone()),
            backups: Backups::new(shared),
        }
    }

    /// Lowers the limit for the chunks of a moving shard, which is [`crate::chunk::CHUNK_BYTES`].
    pub fn with_chunk_bytes(mut self, bytes: usize) -> KvMachine {
        self.moves.limit_chunks(bytes);
        self
    }

    /// What transactions and moves work on, for the entry at a position.
    pub(super) fn lend<'a>(
        &'a mut self,
        rows: &'a mut Rows,
        at: LogPosition,
    ) -> (Apply<'a>, &'a mut Transactions) {
        let apply = Apply {
            shards: &mut self.shards,
            sessions: &mut self.sessions,
            tombstones: &mut self.tombstones,
            space: &self.space,
            feeds: &mut self.feeds,
            keys: &mut self.keys,
            rows,
            at,
        };
        (apply, &mut self.txns)
    }

    /// Has all features read their rows, at a start and after a snapshot.
    pub(super) fn rebuild(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.shards.load_group(rows)?;
        self.outages.load(&mut self.shards, rows)?;
        self.backups.load(rows)?;
        self.space.load(rows)?;
        self.sessions = Sessions::default();
        self.txns.clear();
        self.feeds.clear();
        self.keys.clear();
        self.indexes.clear();
        self.shards.load_copies(rows)?;
        for shard in Vec::from_iter(self.shards.iter().map(|(shard, _)| *shard)) {
            self.keys.load(rows, shard)?;
            let is_complete = self.shards[shard].state != ShardState::Arriving;
            if is_complete && self.shards.level() >= TRANSACTIONS {
                self.txns.load(&self.shards, rows, shard)?;
                let incarnation = self.shards[shard].incarnation;
                self.keys.returns.load(rows, shard, incarnation)?;
            }
            self.feeds.follow_shard(&mut self.shards, rows, shard)?;
            self.indexes.follow_shard(&self.shards, rows, shard)?;
        }
        self.tombstones.load(rows)?;
        self.moves.load(&self.shards);
        Ok(())
    }
}
