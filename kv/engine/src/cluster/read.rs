//! Reads of a single shard, and the retry loop for requests that need no session.
//!
//! [`Cluster::ask`] sends a request to the group that serves its shard, and retries it through
//! leader changes and shard moves until it is answered. That is safe only for idempotent requests:
//! reads, and the calls about transactions that are not numbered in a session. A server first
//! offers a read to the group's member in its own zone, as a [near read](kv_wire::near).

use super::Cluster;
use crate::answer::{Answer, RouteError};
use crate::failure::Failure;
use crate::router::{self, Destination};
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_redis::level::NEAR_READS;
use kv_redis::{Read, Reply};
use kv_wire::api::{self, Request, ScanFilter};
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::Call;

impl Cluster {
    /// The group that the next request about a key goes to, if that is known.
    pub fn group_of_key(&self, key: &[u8]) -> Option<GroupId> {
        let shards = self.inner.router.config()?.shards.len() as u32;
        (shards > 0).then(|| self.group_of(slot::shard(key, shards)))?
    }

    /// Returns the string at a key, or `None` if the key does not exist.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        api::check_key(key).map_err(Failure::Invalid)?;
        let request = |shard| Request::Get {
            shard,
            key: Bytes::copy_from_slice(key),
        };
        match self.ask(|shards| slot::shard(key, shards), request).await {
            Ok(Answer::Value(value)) => Ok(value),
            Ok(other) => Err(unexpected(&other)),
            Err(Failure::ValueTooLong(_)) => self.get_long(key).await,
            Err(error) => Err(error),
        }
    }

    /// Fetches a value that is too long for one answer, block by block.
    async fn get_long(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        let read = Read::Get(Bytes::copy_from_slice(key));
        // A coordinator can fetch a value in blocks. `u64::MAX`: the reply has no limit.
        match self.read_across(read, u64::MAX).await? {
            Reply::Bulk(value) => Ok(Some(value)),
            Reply::Null => Ok(None),
            Reply::Error(why) => Err(Failure::Invalid(why)),
            other => Err(Failure::Unavailable(format!("unexpected reply {other:?}"))),
        }
    }

    /// Executes reads of one shard atomically. Their replies may have `limit` bytes together.
    pub async fn read(&self, reads: Vec<Read>, limit: u64) -> Result<Vec<Reply>, Failure> {
        api::check_read(&reads).map_err(Failure::Invalid)?;
        let Some(first) = reads.iter().flat_map(Read::key_list).next().cloned() else {
            return Err(Failure::Invalid("a read without a key".into()));
        };
        let request = |shard| Request::Read {
            shard,
            reads: reads.clone(),
            limit,
        };
        // The first key chooses the shard. The server refuses keys of other shards.
        match self
            .ask(|shards| slot::shard(&first, shards), request)
            .await?
        {
            Answer::Replies(replies) if replies.len() == reads.len() => Ok(replies),
            Answer::Long(bytes) => Err(Failure::ReplyTooLong(bytes)),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns about `count` keys of a shard that pass a filter, starting at the cursor `from`. The
    /// second member is the next cursor, or `None` after the last keys.
    pub async fn scan(
        &self,
        shard: ShardId,
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Result<(Vec<Bytes>, Option<u64>), Failure> {
        let shards = self.config().await?.shards.len();
        if shard as usize >= shards {
            return Err(Failure::Invalid(format!(
                "there is no shard {shard}: the cluster has {shards}"
            )));
        }
        let request = |shard| match filter == ScanFilter::default() {
            true => Request::Scan { shard, from, count },
            false => Request::ScanFiltered {
                shard,
                from,
                count,
                filter,
            },
        };
        match self.ask(|_| shard, request).await? {
            Answer::Keys { keys, next } => Ok((keys, next)),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends an encoded index request to the group of a shard, and returns the encoded reply.
    pub async fn search(&self, shard: ShardId, index_request: Bytes) -> Result<Bytes, Failure> {
        let request = |shard| Request::Txn {
            shard,
            call: Call::Search(index_request.clone()).into(),
        };
        match self.ask(|_| shard, request).await? {
            Answer::StepReply(StepReply::Searched(answer)) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    /// Retries a request until it is answered or the timeout passes. `shard` computes the target
    /// shard from the cluster's number of shards.
    pub(super) async fn ask(
        &self,
        shard: impl Fn(u32) -> ShardId,
        request: impl Fn(ShardId) -> Request,
    ) -> Result<Answer, Failure> {
        let request = |shard, _| request(shard);
        // `None`: whichever group serves the shard.
        Ok(self.ask_where(None, shard, request).await?.0)
    }

    /// Like [`Cluster::ask`], but also returns the route of the last attempt. If a `group` is
    /// given, only that group is asked. `request` is called for each attempt, with its group.
    pub(super) async fn ask_where(
        &self,
        group: Option<GroupId>,
        shard: impl Fn(u32) -> ShardId,
        request: impl Fn(ShardId, GroupId) -> Request,
    ) -> Result<(Answer, Destination), Failure> {
        let mut last_error = None;
        let attempts = self.repeat(group, shard, request, &mut last_error);
        match world::clock::timeout(self.timeout, attempts).await {
            Ok(result) => result,
            Err(_) => Err(Failure::Unavailable(last_error.unwrap_or_else(|| {
                match self.inner.router.config() {
                    Some(_) => "the first attempt has no answer yet".to_owned(),
                    None => self.no_config(),
                }
            }))),
        }
    }

    /// The retry loop of [`Cluster::ask_where`], which has no timeout of its own. `last_error`
    /// receives the reason of each failed attempt, for the caller to report when the timeout
    /// passes.
    async fn repeat(
        &self,
        group: Option<GroupId>,
        shard: impl Fn(u32) -> ShardId,
        request: impl Fn(ShardId, GroupId) -> Request,
        last_error: &mut Option<String>,
    ) -> Result<(Answer, Destination), Failure> {
        let router = &self.inner.router;
        let config = match router.config() {
            Some(config) => config,
            None => router.first_config().await,
        };
        let shard = shard(config.shards.len() as u32);
        let mut failures = 0;
        loop {
            let (at, error) = match router.route_in(group, shard) {
                Err(error) => (None, error),
                Ok(route) => {
                    let request = request(shard, route.group);
                    if failures == 0
                        && router.has_zone()
                        && self.level() >= NEAR_READS
                        && let Some(member) = router.near_member(&route, &request)
                    {
                        // Boxed, so that the futures of a server without a zone stay small.
                        let near = Box::pin(router.ask_near(route.group, member, request.clone()));
                        if let Some(answer) = near.await {
                            return Ok((answer, route));
                        }
                    }
                    match router.ask(&route, request, failures).await {
                        Answer::Invalid(failure) => return Err(failure),
                        Answer::RouteError(error) => (Some(route), error),
                        answer => return Ok((answer, route)),
                    }
                }
            };
            failures += 1;
            *last_error = Some(router::report(at.as_ref(), &error));
            router.recover(shard, at.as_ref(), &error, failures).await;
        }
    }
}

/// The error for an answer of the wrong kind, from a server of another version or from a defect.
fn unexpected(answer: &Answer) -> Failure {
    let error = RouteError::Unreadable(format!("unexpected answer to a read: {answer:?}"));
    Failure::Unavailable(error.to_string())
}
