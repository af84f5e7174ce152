//! Operations on whole shards: reading their sizes, and deleting all their keys. Commands such as
//! `DBSIZE`, `FLUSHDB` and `FLUSHALL` end up here.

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
    /// Returns, for each of these shards, the size of database 0 and of every other database that
    /// has keys. This usually takes one request per group.
    pub async fn sizes(&self, shards: &[ShardId]) -> Result<Vec<ShardSize>, Failure> {
        let deadline = now() + self.timeout;
        let mut known: BTreeMap<ShardId, Vec<ShardSize>> = BTreeMap::new();
        loop {
            // A group reports all its shards, so one missing shard of each owner is enough to ask
            // for. A shard that is moving may need a further iteration.
            let config = self.config().await?;
            let mut shard_by_owner = BTreeMap::new();
            for shard in shards.iter().filter(|shard| !known.contains_key(shard)) {
                let owner = config.shards.get(*shard as usize);
                let no_such_shard = || Failure::Invalid(format!("there is no shard {shard}"));
                shard_by_owner
                    .entry(owner.ok_or_else(no_such_shard)?)
                    .or_insert(*shard);
            }
            let Some(first) = shard_by_owner.values().next() else {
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
            let answers = try_join_all(
                shard_by_owner
                    .values()
                    .map(|shard| cluster.sizes_of_group(*shard)),
            );
            for size in answers.await?.into_iter().flatten() {
                let databases = known.entry(size.shard).or_default();
                // Two groups may have reported a moving shard. Database 0 comes first in each
                // report, so it discards the earlier one.
                databases.retain(|_| size.database > 0);
                databases.push(size);
            }
        }
    }

    /// Returns the sizes of all shards of the group that serves `shard`.
    async fn sizes_of_group(&self, shard: ShardId) -> Result<Vec<ShardSize>, Failure> {
        let request = |shard, _| Request::Read {
            shard,
            reads: vec![Read::Sizes],
            // The reply may have any length.
            limit: u64::MAX,
        };
        let sizes = match self.ask_where(None, |_| shard, request).await? {
            (Answer::Replies(replies), _) => ShardSize::from_replies(&replies),
            _ => None,
        };
        let unreadable = || RouteError::Unreadable("unexpected answer about sizes".into());
        sizes.ok_or_else(|| Failure::Unavailable(unreadable().to_string()))
    }

    /// Deletes the keys of a shard in one database, or with `None` in all.
    ///
    /// If the shard has other keys that must stay, the keys are scanned and deleted in several
    /// writes. That is not atomic, and each request has the whole timeout.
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
            // Some keys may be deleted already, so no error may claim that nothing has changed.
            let partly = |error| {
                let why = format!("some keys may be left: {error}");
                match error {
                    Failure::Unknown(_, session_key) => Failure::Unknown(why, session_key),
                    _ => Failure::unknown(why),
                }
            };
            self.delete_in_steps(shard, database.unwrap_or(0))
                .await
                .map_err(partly)?;
        }
        Ok(())
    }

    /// Flushes shards that seem to be of one group with a single [`Step::Flush`]. `shards` must be
    /// sorted. Returns the shards that the step has skipped, which need
    /// [`Cluster::flush_database`].
    pub(crate) async fn flush_together(
        &self,
        mut shards: Vec<ShardId>,
        database: Option<u8>,
    ) -> Result<Vec<ShardId>, Failure> {
        if let Some(&session_shard) = shards.first() {
            let step = Step::Flush(shards.iter().copied().collect(), database);
            if let StepReply::Confirmed(done) = self.step(session_shard, step.into()).await? {
                let mut done = done.into_iter();
                shards.retain(|_| done.next() != Some(true));
            }
        }
        Ok(shards)
    }

    /// Scans one database of a shard, and deletes the keys of each answer before it asks for more.
    async fn delete_in_steps(&self, shard: ShardId, database: u8) -> Result<(), Failure> {
        let mut cursor = Some(0);
        while let Some(from) = cursor {
            // An answer has at most 1 MiB of keys, but their values may be more than one write may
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
                // Retry in halves. A single value is never too long to delete.
                if outcomes.iter().any(Outcome::fails) && part.len() > 1 {
                    parts.extend(part.chunks(part.len().div_ceil(2)));
                }
            }
            cursor = next;
        }
        Ok(())
    }
}
