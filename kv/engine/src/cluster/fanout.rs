//! Scatter-gather for [feeds](kv_wire::feed), the shards' queues of events: sends a [`FeedRequest`]
//! to the groups of its shards, with one request for each group.
//!
//! [`Fanout`] makes single attempts, and leaves retries to its owner, such as a
//! [`Reader`](super::Reader). [`Cluster::ask_feeds`] retries until every shard has answered.

use super::Cluster;
use crate::answer::{Answer, RouteError};
use crate::failure::Failure;
use crate::router::{Destination, Router, report};
use ctrler_client::config::ShardId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kv_wire::api::Request;
use kv_wire::feed::{FeedReply, FeedRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use world::clock::timeout;

/// A set of feed requests that are under way. Each attempt is a task, so an owner that stops
/// polling holds up no connection.
pub struct Fanout {
    pub(super) router: Arc<Router>,
    attempts: FuturesUnordered<JoinHandle<Attempt>>,
    /// The number of attempts so far, which is also the id of the latest.
    sent: u64,
    /// A permit that each attempt holds until it ends, even if the fanout is dropped before.
    pub(super) permit: Option<Arc<OwnedSemaphorePermit>>,
}

/// The result of one attempt at one group. A failed attempt has already waited out its backoff, so
/// the next one may follow at once.
pub struct Attempt {
    pub(super) id: u64,
    /// The server that was asked, or `None` if no server was known for the shards.
    pub(super) route: Option<Destination>,
    /// The shards that have answered, with their replies.
    pub replies: Vec<(ShardId, FeedReply)>,
    /// The shards that have not answered.
    pub unanswered: BTreeSet<ShardId>,
    /// How many attempts in a row have had no reply from any shard. Pass it on to the retry.
    pub failures: u32,
    /// Why the attempt has failed as a whole, if it has.
    pub error: Option<Failure>,
}

impl Fanout {
    /// Creates a fanout with no attempt under way.
    pub fn new(cluster: &Cluster) -> Fanout {
        Fanout {
            router: cluster.inner.router.clone(),
            attempts: FuturesUnordered::new(),
            sent: 0,
            permit: None,
        }
    }

    /// Begins an attempt at each group that seems to serve some of the request's shards. `failures`
    /// counts the failed attempts in a row before this one, for the backoff.
    pub fn send(&mut self, request: FeedRequest, failures: u32) {
        let mut groups = BTreeMap::new();
        for (shard, position) in request.shards {
            let route = self.router.route(shard);
            let group = route.as_ref().ok().map(|route| route.group);
            let (_, shards) = groups.entry(group).or_insert((route, Vec::new()));
            shards.push((shard, position));
        }
        for (route, shards) in groups.into_values() {
            let call = request.call.clone();
            self.send_to(route, FeedRequest { call, shards }, failures);
        }
    }

    /// Begins one attempt, and returns its id.
    pub(super) fn send_to(
        &mut self,
        route: Result<Destination, RouteError>,
        request: FeedRequest,
        failures: u32,
    ) -> u64 {
        self.sent += 1;
        let attempt = attempt(self.router.clone(), self.sent, route, request, failures);
        let permit = self.permit.clone();
        self.attempts.push(tokio::spawn(async move {
            let _permit = permit;
            attempt.await
        }));
        self.sent
    }

    /// Returns the next attempt that ends. Waits forever if none is under way. Cancellation-safe.
    pub async fn next(&mut self) -> Attempt {
        match self.attempts.next().await {
            Some(Ok(attempt)) => attempt,
            // A task fails when its runtime ends.
            Some(Err(_)) | None => pending().await,
        }
    }
}

/// Sends a request to one server. After a routing error it updates the router, and backs off.
async fn attempt(
    router: Arc<Router>,
    id: u64,
    route: Result<Destination, RouteError>,
    mut request: FeedRequest,
    failures: u32,
) -> Attempt {
    // A refusal is about the first shard, and a long answer favours that shard. So a random one
    // goes first.
    let first = world::random::random_u64() % request.shards.len() as u64;
    request.shards.rotate_left(first as usize);
    let first = request.shards[0].0;
    let mut rest: BTreeSet<_> = request.shards.iter().map(|(shard, _)| *shard).collect();
    let answer = match &route {
        Ok(route) => {
            router
                .ask(route, Request::Feed(request.into()), failures)
                .await
        }
        Err(error) => Answer::RouteError(error.clone()),
    };
    let route = route.ok();
    let (mut replies, error) = match answer {
        Answer::Feed(replies) => (replies, None),
        Answer::Invalid(failure) => (Vec::new(), Some(failure)),
        other => {
            let error = match other {
                Answer::RouteError(error) => error,
                Answer::Full(reason) => RouteError::Full(reason),
                other => RouteError::Unreadable(format!("unexpected answer {other:?}")),
            };
            router
                .recover(first, route.as_ref(), &error, failures + 1)
                .await;
            (
                Vec::new(),
                Some(Failure::Unavailable(report(route.as_ref(), &error))),
            )
        }
    };
    replies.retain(|(shard, _)| rest.remove(shard));
    let failures = if replies.is_empty() { failures + 1 } else { 0 };
    Attempt {
        id,
        route,
        replies,
        unanswered: rest,
        failures,
        error,
    }
}

impl Cluster {
    /// Retries a request without positions until each shard has answered. The replies are in the
    /// order of their arrival.
    pub async fn ask_feeds(&self, request: FeedRequest) -> Result<Vec<FeedReply>, Failure> {
        let (mut fanout, mut replies, mut last_error) = (Fanout::new(self), Vec::new(), None);
        let (call, shards) = (request.call.clone(), request.shards.len());
        // 0: no attempt has failed yet.
        fanout.send(request, 0);
        let collect = async {
            while replies.len() < shards {
                let attempt = fanout.next().await;
                match attempt.error {
                    Some(failure) if failure.is_final() => return Err(failure),
                    None => replies.extend(attempt.replies.into_iter().map(|(_, reply)| reply)),
                    error => last_error = error,
                }
                fanout.send(
                    FeedRequest::new(call.clone(), attempt.unanswered),
                    attempt.failures,
                );
            }
            Ok(replies)
        };
        let collected = timeout(self.timeout, collect).await;
        collected
            .map_err(|_| last_error.unwrap_or(Failure::Unavailable("a group is silent".into())))?
    }
}
