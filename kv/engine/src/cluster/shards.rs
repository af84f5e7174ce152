//! Operations on whole shards: their sizes, and deleting all their keys.

use super::Cluster;
use crate::answer::{Answer, RouteError};
use crate::failure::Failure;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_redis::{Read, Reply};
use kv_wire::ShardSize;
use kv_wire::api::{MAX_BATCH, Op, Outcome, Request, ScanFilter};
use kv_wire::step::{Step, StepReply};
use std::collections::BTreeMap;
use world::clock::now;

impl Cluster {
    /// For each of these shards, the size of database 0 and of each other one that has keys. It
    /// takes one request per group.
    pub async fn sizes(&self, shards: &[ShardId]) -> Result<Vec<ShardSize>, Failure> {
        let deadline = now() + self.timeout;
        let mut known: BTreeMap<ShardId, Vec<ShardSize>> = BTreeMap::new();
        loop {
            // One missing shard of each owner. A shard that is moving may need a round of its own.
            let config = self.config().await?;
            let mut asked = BTreeMap::new();
            for shard in shards.iter().filter(|shard| !known.contains_key(shard)) {
                let owner = config.shards.get(*shard as usize);
                let none = || Failure::Invalid(format!("there is no shard {shard}"));
                asked.entry(owner.ok_or_else(none)?).or_insert(*shard);
            }
            let Some(first) = asked.values().next() else {
                return Ok(shards
                    .iter()
                    .flat_map(|shard| &known[shard])
                    .copied()
                    .collect());
            };
            let left = deadline.saturating_duration_since(now());
            if left.is_zero() {
                let reason = format!("no group has told the size of shard {first}");
                return Err(Failure::Unavailable(reason));
            }
            let cluster = self.with_timeout(left);
            let answers = try_join_all(asked.values().map(|shard| cluster.sizes_beside(*shard)));
            for size in answers.await?.into_iter().flatten() {
                let all = known.entry(size.shard).or_default();
                // Database 0 comes first in each answer, and two groups may have answered.
                all.retain(|_| size.database > 0);
                all.push(size);
            }
        }
    }

    /// The sizes of all shards of the group that serves this one.
    async fn sizes_beside(&self, shard: ShardId) -> Result<Vec<ShardSize>, Failure> {
        let request = |shard, _| Request::Read {
            shard,
            reads: vec![Read::Sizes],
            limit: u64::MAX,
        };
        let sizes = match self.ask_where(None, |_| shard, request).await? {
            (Answer::Replies(replies), _) => ShardSize::from_replies(&replies),
            _ => None,
        };
        let unreadable = || RouteError::Unreadable("unexpected answer about sizes".into());
        sizes.ok_or_else(|| Failure::Unavailable(unreadable().to_string()))
    }

    /// Deletes the keys of a shard in one database, or in all. Beside keys that stay, it takes
    /// steps, each with the timeout.
    pub async fn flush_database(
        &self,
        shard: ShardId,
        database: Option<u8>,
    ) -> Result<(), Failure> {
        if shard as usize >= self.config().await?.shards.len() {
            return Err(Failure::Invalid(format!("there is no shard {shard}")));
        }
        let flush = vec![Op::flush(database)];
        let outcomes = self.write_plain(shard, flush.into()).await?;
        if let [Outcome::TooLarge(reason)] = &outcomes[..] {
            return Err(Failure::Invalid(reason.clone()));
        }
        if outcomes != [Outcome::Reply(Reply::ok())] {
            let partly = |error| {
                let why = format!("some keys may be left: {error}");
                match error {
                    Failure::Unknown(_, lane) => Failure::Unknown(why, lane),
                    _ => Failure::unknown(why),
                }
            };
            self.delete_in_steps(shard, database.unwrap_or(0))
                .await
                .map_err(partly)?;
        }
        Ok(())
    }

    /// [`Step::Flush`] of shards that seem to be of one group, in their order. Returns those that
    /// are left to [`Cluster::flush_database`].
    pub(crate) async fn flush_together(
        &self,
        mut shards: Vec<ShardId>,
        database: Option<u8>,
    ) -> Result<Vec<ShardId>, Failure> {
        if let Some(&home) = shards.first() {
            let step = Step::Flush(shards.iter().copied().collect(), database);
            if let StepReply::Confirmed(done) = self.step(home, step.into()).await? {
                let mut done = done.into_iter();
                shards.retain(|_| done.next() != Some(true));
            }
        }
        Ok(shards)
    }

    async fn delete_in_steps(&self, shard: ShardId, database: u8) -> Result<(), Failure> {
        let mut cursor = Some(0);
        while let Some(from) = cursor {
            // A step has at most 1 MiB of keys, but their values may be more than a write can
            // delete.
            let (keys, next) = self
                .scan(
                    shard,
                    from,
                    MAX_BATCH as u32,
                    ScanFilter {
                        database,
                        kind: None,
                    },
                )
                .await?;
            let mut parts: Vec<&[_]> = keys.chunks(MAX_BATCH).collect();
            while let Some(part) = parts.pop() {
                let deletes = part.iter().map(|key| Op::Delete { key: key.clone() });
                let outcomes = self.write_in(shard, deletes.collect()).await?;
                // One value alone is never too long.
                if outcomes.iter().any(Outcome::fails) && part.len() > 1 {
                    parts.extend(part.chunks(part.len().div_ceil(2)));
                }
            }
            cursor = next;
        }
        Ok(())
    }
}
