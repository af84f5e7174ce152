//! Reads: routed to the group that serves the shard, and repeated until one is answered.

use crate::answer::{Answer, RouteError};
use crate::client::Client;
use crate::error::ReadError;
use crate::router::{self, Route};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Read, Reply};
use kv_wire::api::{self, Request, Sieve};
use kv_wire::execute::LONG_VALUE;
use kv_wire::slot;

impl Client {
    /// Returns the value of a key, or `None` when the key does not exist. The read is linearizable:
    /// it reflects every write that was acknowledged before the call.
    ///
    /// # Errors
    ///
    /// [`ReadError::Invalid`] when the key is too long or holds no string,
    /// [`ReadError::Unavailable`] when the timeout passes.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        api::check_key(key).map_err(ReadError::Invalid)?;
        let request = |shard| Request::Get {
            shard,
            key: Bytes::copy_from_slice(key),
        };
        match self.ask(|shards| slot::shard(key, shards), request).await {
            Ok(Answer::Value(value)) => Ok(value),
            Ok(other) => Err(unexpected(&other)),
            Err(ReadError::Invalid(why)) if why.starts_with(LONG_VALUE) => self.get_long(key).await,
            Err(error) => Err(error),
        }
    }

    /// Fetches a value in blocks.
    async fn get_long(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let read = Read::Get(Bytes::copy_from_slice(key));
        match self.read_across(read, u64::MAX).await? {
            Ok(Reply::Bulk(value)) => Ok(Some(value)),
            Ok(Reply::Null) => Ok(None),
            Ok(Reply::Error(why)) => Err(ReadError::Invalid(why)),
            other => Err(ReadError::Unavailable(format!(
                "unexpected reply {other:?}"
            ))),
        }
    }

    /// Carries out Redis commands that change nothing. All see the same state, so their keys must
    /// be on one shard. Returns one reply per command.
    ///
    /// # Errors
    ///
    /// [`ReadError::Invalid`] when the keys are on several shards or a limit is exceeded,
    /// [`ReadError::Unavailable`] when the timeout passes.
    pub async fn read(&self, reads: Vec<Read>) -> Result<Vec<Reply>, ReadError> {
        match self.read_within(reads, u64::MAX).await? {
            Ok(replies) => Ok(replies),
            Err(bytes) => Err(unexpected(&Answer::Long(bytes))),
        }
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
        api::check_read(&reads).map_err(ReadError::Invalid)?;
        let Some(first) = reads.iter().flat_map(Read::key_list).next().cloned() else {
            return Err(ReadError::Invalid("a read without a key".into()));
        };
        let request = |shard| Request::Read {
            shard,
            reads: reads.clone(),
            limit,
        };
        // The server refuses keys of other shards.
        match self
            .ask(|shards| slot::shard(&first, shards), request)
            .await?
        {
            Answer::Replies(replies) if replies.len() == reads.len() => Ok(Ok(replies)),
            Answer::Long(bytes) => Ok(Err(bytes)),
            other => Err(unexpected(&other)),
        }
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
        self.sift(shard, cursor, count, Sieve::default()).await
    }

    /// For Holdfast's own programs: like [`Client::scan`], for the keys that pass a sieve.
    #[doc(hidden)]
    pub async fn sift(
        &self,
        shard: ShardId,
        from: u64,
        count: u32,
        sieve: Sieve,
    ) -> Result<(Vec<Bytes>, Option<u64>), ReadError> {
        let shards = self.config().await?.shards.len();
        if shard as usize >= shards {
            return Err(ReadError::Invalid(format!(
                "there is no shard {shard}: the cluster has {shards}"
            )));
        }
        let request = |shard| match sieve == Sieve::default() {
            true => Request::Scan { shard, from, count },
            false => Request::Sift {
                shard,
                from,
                count,
                sieve,
            },
        };
        match self.ask(|_| shard, request).await? {
            Answer::Keys { keys, next } => Ok((keys, next)),
            other => Err(unexpected(&other)),
        }
    }

    /// Repeats a request until it is answered or the timeout passes. `shard` says where it goes, by
    /// the cluster's number of shards.
    pub(super) async fn ask(
        &self,
        shard: impl Fn(u32) -> ShardId,
        request: impl Fn(ShardId) -> Request,
    ) -> Result<Answer, ReadError> {
        Ok(self.ask_where(shard, request).await?.0)
    }

    /// The same, with the server that has answered.
    pub(super) async fn ask_where(
        &self,
        shard: impl Fn(u32) -> ShardId,
        request: impl Fn(ShardId) -> Request,
    ) -> Result<(Answer, Route), ReadError> {
        let mut last = None;
        match world::clock::timeout(self.timeout, self.repeat(shard, request, &mut last)).await {
            Ok(result) => result,
            Err(_) => {
                Err(ReadError::Unavailable(last.unwrap_or_else(
                    || match self.inner.router.config() {
                        Some(_) => "the first attempt has no answer yet".to_owned(),
                        None => self.no_config(),
                    },
                )))
            }
        }
    }

    /// `last` receives the reason of each failed attempt: the caller reports it when the timeout
    /// passes.
    async fn repeat(
        &self,
        shard: impl Fn(u32) -> ShardId,
        request: impl Fn(ShardId) -> Request,
        last: &mut Option<String>,
    ) -> Result<(Answer, Route), ReadError> {
        let routes = &self.inner.router;
        let config = match routes.config() {
            Some(config) => config,
            None => routes.first_config().await,
        };
        let shard = shard(config.shards.len() as u32);
        let mut failures = 0;
        loop {
            let (at, error) = match routes.route(shard) {
                Err(error) => (None, error),
                Ok(route) => match routes.ask(&route, request(shard), failures).await {
                    Answer::Invalid(reason) => return Err(ReadError::Invalid(reason)),
                    Answer::RouteError(error) => (Some(route), error),
                    answer => return Ok((answer, route)),
                },
            };
            failures += 1;
            *last = Some(router::report(at.as_ref(), &error));
            routes.recover(shard, at.as_ref(), &error, failures).await;
        }
    }
}

/// An answer to another question: a server of another version, or a defect.
fn unexpected(answer: &Answer) -> ReadError {
    let error = RouteError::Unreadable(format!("unexpected answer to a read: {answer:?}"));
    ReadError::Unavailable(error.to_string())
}
