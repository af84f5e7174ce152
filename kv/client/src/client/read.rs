//! Reads.

use super::Client;
use crate::error::ReadError;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_engine::Failure;
use kv_redis::{Read, Reply};
use kv_wire::activity::Activity;
use kv_wire::api::ScanFilter;

impl Client {
    /// Returns the value of a key, or `None` when the key does not exist. The read is linearizable:
    /// it reflects every write that was acknowledged before the call.
    ///
    /// # Errors
    ///
    /// [`ReadError::Invalid`] when the key is too long or holds no string,
    /// [`ReadError::Unavailable`] when the timeout passes.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let span = world::span!(&Activity::Method("get", vec![Bytes::copy_from_slice(key)]));
        let value = match self.admit_read(key).await {
            Ok((_place, cluster)) => cluster.get(key).await,
            Err(refusal) => Err(refusal),
        };
        span.end(&value);
        Ok(value?)
    }

    /// Executes Redis commands that change nothing. All see the same state, so their keys must
    /// be on one shard. Returns one reply per command.
    ///
    /// # Errors
    ///
    /// [`ReadError::Invalid`] when the keys are on several shards or a limit is exceeded,
    /// [`ReadError::Unavailable`] when the timeout passes.
    pub async fn read(&self, reads: Vec<Read>) -> Result<Vec<Reply>, ReadError> {
        let keys = || reads.iter().flat_map(Read::key_list);
        let span = world::span!(&Activity::Method("read", keys().cloned().collect()));
        let replies = self.read_admitted(reads, u64::MAX).await;
        span.end(&replies);
        Ok(replies?)
    }

    /// Like [`Client::read`], for callers that must reserve memory first: when the replies have
    /// more than `limit` bytes, returns `Err` with their size instead.
    ///
    /// # Errors
    ///
    /// See [`Client::read`].
    pub async fn read_within(
        &self,
        reads: Vec<Read>,
        limit: u64,
    ) -> Result<Result<Vec<Reply>, u64>, ReadError> {
        match self.read_admitted(reads, limit).await {
            Err(Failure::ReplyTooLong(bytes)) => Ok(Err(bytes)),
            replies => Ok(Ok(replies?)),
        }
    }

    async fn read_admitted(&self, reads: Vec<Read>, limit: u64) -> Result<Vec<Reply>, Failure> {
        let first = reads.iter().flat_map(Read::key_list).next().cloned();
        let (_place, cluster) = self.admit_read(&first.unwrap_or_default()).await?;
        cluster.read(reads, limit).await
    }

    /// Returns some keys of a shard and the cursor of the next step, or `None` after the last one.
    /// `cursor` is 0 at first. A key that exists from the first step to the last one is found once;
    /// keys that come or go meanwhile may be found. `count` is about the number of keys that one
    /// step returns, at most 1000.
    ///
    /// # Errors
    ///
    /// [`ReadError::Invalid`] when there is no such shard or cursor, [`ReadError::Unavailable`]
    /// when the timeout passes.
    pub async fn scan(
        &self,
        shard: ShardId,
        cursor: u64,
        count: u32,
    ) -> Result<(Vec<Bytes>, Option<u64>), ReadError> {
        Ok(self
            .cluster
            .scan(shard, cursor, count, ScanFilter::default())
            .await?)
    }
}
