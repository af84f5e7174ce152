//! Runs programs beside the rows of this group. That is a read: their changes are only returned.

use super::Transactions;
use super::values::{Audiences, read_key};
use crate::features::feeds::Feeds;
use crate::features::keys::Keys;
use crate::features::keys::budget::Failure;
use crate::features::keys::returns::Returns;
use crate::features::keys::view::View;
use crate::features::shards::Shards;
use crate::formats::query::Programs;
use crate::formats::target::Target;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Classes;
use kv_redis::collection::MAX_PAGE;
use kv_redis::{Keyspace, Kind, Now};
use kv_thresholds::Threshold;
use kv_wire::question::QuestionReply;
use kv_wire::slot;
use kv_wire::step::Obstacle;
use kv_wire::txn::KeyState;
use kv_wire::txn::workspace::{Source, Workspace};
use raft::store::{Rows, StoreError};
use std::sync::Mutex;
use world::sync::lock;

/// The keys of the group at the leader's time, which is ahead of the state's.
struct Here<'a> {
    txns: &'a Transactions,
    shards: &'a Shards,
    feeds: &'a Feeds,
    returns: &'a Returns,
    rows: &'a Rows,
    state_ms: u64,
    now: Now,
    trouble: Mutex<Trouble>,
}

#[derive(Default)]
struct Trouble {
    obstacle: Option<Obstacle>,
    error: Option<StoreError>,
    /// A key has expired by the leader's time alone. Under the next leader it could come back.
    is_ahead: bool,
}

impl Here<'_> {
    fn target(&self, shard: ShardId) -> Target {
        let here = &self.shards[shard];
        let mut target = self
            .shards
            .target(shard, here, here.time(self.now.log_ms), 0);
        if !target.now.is_paused() {
            target.now.unix_ms = self.now.unix_ms;
        }
        target
    }

    fn find(
        &self,
        shard: ShardId,
        key: &Bytes,
        any_absence: bool,
    ) -> Result<(Classes, KeyState), Failure> {
        let audiences = Audiences::new(self.feeds, self.returns, shard);
        let mut view = View::of(self.rows, self.target(shard));
        let room = match view
            .stat(key)?
            .is_some_and(|stat| stat.kind == Kind::String)
        {
            true => Threshold::StringBlock.get(),
            false => MAX_PAGE,
        };
        let key_state = read_key(&mut view, audiences, key, Some(room as u64), any_absence)?;
        let here = &self.shards[shard];
        let state = self.shards.target(shard, here, here.time(self.state_ms), 0);
        if !key_state.exists() && view.lives_at(key, state.now)? || view.has_expired_fields(key)? {
            world::mark!("script: a key has expired since the last command");
            lock(&self.trouble).is_ahead = true;
        }
        Ok((audiences.subscribers.classes(), key_state))
    }

    fn noting<T>(&self, result: Result<T, Failure>) -> Option<T> {
        let note = |failure: Failure| {
            let mut trouble = lock(&self.trouble);
            trouble.error = trouble.error.take().or(failure.limit().err());
        };
        result.map_err(note).ok()
    }
}

impl Source for Here<'_> {
    fn key(&self, key: &Bytes, any_absence: bool) -> Option<(ShardId, Classes, KeyState)> {
        let shard = slot::shard(key, self.shards.total().max(1));
        let obstacle = match self.shards.served_for_read(shard) {
            Ok(_) => self.txns.obstacle(self.shards, shard, [key].into_iter()),
            Err(_) => Some(Obstacle::Split),
        };
        if let Some(obstacle) = obstacle {
            lock(&self.trouble).obstacle.get_or_insert(obstacle);
            return None;
        }
        let (classes, key_state) = self.noting(self.find(shard, key, any_absence))?;
        Some((shard, classes, key_state))
    }

    fn page(&self, shard: ShardId, key: &Bytes, number: u64) -> Option<Option<Bytes>> {
        let mut view = View::of(self.rows, self.target(shard));
        let block = view.block(key, None, number, Threshold::StringBlock.get());
        self.noting(
            block
                .transpose()
                .map_or_else(|| view.page(key, number), |block| block.map(Some)),
        )
    }
}

impl Transactions {
    /// The answer to [`kv_wire::question::Question::Programs`]. `state_ms` is the log time of the
    /// state, and `now` the leader's time.
    pub(crate) fn run_programs(
        &self,
        shards: &Shards,
        keys: &Keys,
        feeds: &Feeds,
        rows: &Rows,
        state_ms: u64,
        now: Now,
        programs: &Programs,
    ) -> Result<QuestionReply, StoreError> {
        let now = Now {
            log_ms: now.log_ms.max(state_ms),
            unix_ms: now.unix_ms.max(shards.unix_ms()),
        };
        let (txns, trouble) = (self, Mutex::default());
        let here = Here {
            txns,
            shards,
            feeds,
            returns: &keys.returns,
            rows,
            state_ms,
            now,
            trouble,
        };
        let mut workspace = Workspace::with_source(&here, shards.level(), now.unix_ms);
        let outcomes = (programs.0)(&mut workspace);
        let effects = workspace.into_effects();
        keys.note_reads(effects.keys());
        let trouble = std::mem::take(&mut *lock(&here.trouble));
        if let Some(error) = trouble.error {
            return Err(error);
        } else if outcomes.is_empty() {
            return Ok(QuestionReply::Stopped(
                trouble.obstacle.unwrap_or(Obstacle::Heavy),
            ));
        }
        let needs_entry = trouble.is_ahead || !effects.parts.is_empty();
        Ok(QuestionReply::Computed(
            outcomes,
            needs_entry.then(|| effects.into()),
        ))
    }
}
