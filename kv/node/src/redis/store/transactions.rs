//! Transactions with reads, and writes that return values. Over several groups, one that only
//! reads looks twice and takes no locks. Under locks, a reply is known before its write counts.

use super::refusal::Refusal;
use super::{Outcomes, Store};
use crate::redis::room::Room;
use crate::redis::routing::Plain;
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome};
use kv_client::route::Span;
use kv_client::{Client, Fits, slot};
use kv_redis::Reply;
use std::sync::Arc;

impl Store {
    /// Like [`Store::write`].
    pub(in crate::redis) async fn transact(&self, ops: Vec<Op>) -> Outcomes {
        match Box::pin(self.read_unlocked(&ops, Arc::new(|_| true))).await? {
            Some(outcomes) => Ok(outcomes),
            None => self.write(ops).await,
        }
    }

    /// The same if the reply has room and meets no limit. `None`: it has had no effect.
    pub(in crate::redis) async fn transact_within(
        &self,
        ops: &[Op],
        room: &Arc<Room>,
    ) -> Result<Option<Vec<Outcome>>, Reply> {
        let shards = self.shards().await?;
        let outcomes = match self.read_unlocked(ops, room.judge()).await? {
            None if self.work_of(ops, shards).is_ok() => {
                let job = Plain::within(ops.to_vec(), room.clone());
                let named = shards_of(ops, shards);
                self.unless_stopped(self.in_a_batch(job, &named, shards).await.map(Some))?
            }
            outcomes => outcomes,
        };
        Ok(outcomes.filter(|all| !all.is_empty()))
    }

    /// Whether it is a valid write whose keys seem to be of several groups.
    pub(in crate::redis) async fn spans_groups(&self, ops: &[Op]) -> Result<bool, Reply> {
        let judged = self.work_of(ops, self.shards().await?);
        Ok(self.sends_steps() && judged.is_ok_and(|(_, work)| work.span == Span::Groups))
    }

    /// `None`: it needs another way. No outcomes: its replies have no room.
    async fn read_unlocked(&self, ops: &[Op], fits: Fits) -> Result<Option<Vec<Outcome>>, Reply> {
        let reads = |op: &Op| matches!(op, Op::Redis(kv_redis::Op::Read(_)) | Op::Expect { .. });
        if !ops.iter().all(reads) || !self.spans_groups(ops).await? {
            return Ok(None);
        }
        let keys = Vec::from_iter(ops.iter().flat_map(Op::key_list));
        if self.batches().is_contended(&keys) {
            return Ok(None);
        }
        world::mark!("read: a transaction over groups takes no locks");
        let named = shards_of(ops, self.shards().await?);
        let look = |client: Client| async move { client.read_all_unlocked(ops, fits).await };
        let found = self.any_group().carry_across(&named, look).await;
        if matches!(found, Ok(None)) {
            self.batches().note_contention();
        }
        self.unless_stopped(found)
    }

    /// Leaves limits and levels to [`Store::write`], which knows what follows each.
    fn unless_stopped(
        &self,
        result: Result<Option<Vec<Outcome>>, Refusal>,
    ) -> Result<Option<Vec<Outcome>>, Reply> {
        let is_limit = |outcome: &Outcome| matches!(outcome, Outcome::TooLarge(_));
        match result {
            Ok(Some(all)) if all.iter().any(is_limit) => Ok(None),
            Err(refusal) if refusal.stop().is_some() => Ok(None),
            result => self.told(result),
        }
    }
}

fn shards_of(ops: &[Op], shards: u32) -> Vec<ShardId> {
    let keys = ops.iter().flat_map(Op::key_list);
    keys.map(|key| slot::shard(key, shards)).collect()
}
