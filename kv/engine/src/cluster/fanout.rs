//! Sends an [`FeedRequest`] to the groups of its shards, with one request for each.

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

/// Attempts that are under way. Each is a task, so an owner that pauses holds up no connection.
pub struct Fanout {
    pub(super) router: Arc<Router>,
    attempts: FuturesUnordered<JoinHandle<Attempt>>,
    sent: u64,
    /// Held until the last attempt has ended.
    pub(super) permit: Option<Arc<OwnedSemaphorePermit>>,
}

/// An attempt that has ended. After a failure it has paused, so the next one may follow at once.
pub struct Attempt {
    pub(super) id: u64,
    pub(super) route: Option<Destination>,
    /// The shards that have answered.
    pub told: Vec<(ShardId, FeedReply)>,
    /// The others.
    pub rest: BTreeSet<ShardId>,
    /// Failures in a row.
    pub failures: u32,
    /// Why no shard has answered.
    pub error: Option<Failure>,
}

impl Fanout {
    /// Nothing is under way yet.
    pub fn new(cluster: &Cluster) -> Fanout {
        Fanout {
            router: cluster.inner.router.clone(),
            attempts: FuturesUnordered::new(),
            sent: 0,
            permit: None,
        }
    }

    /// Begins an attempt at each group that seems to serve some of the shards.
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

    /// The next attempt that ends. Waits forever if there is none. Cancellation-safe.
    pub async fn next(&mut self) -> Attempt {
        match self.attempts.next().await {
            Some(Ok(attempt)) => attempt,
            // A task fails when its runtime ends.
            Some(Err(_)) | None => pending().await,
        }
    }
}

async fn attempt(
    router: Arc<Router>,
    id: u64,
    route: Result<Destination, RouteError>,
    mut request: FeedRequest,
    failures: u32,
) -> Attempt {
    // A refusal is about the first shard, and a long answer prefers it, so they take turns.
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
    let (mut told, error) = match answer {
        Answer::Feed(told) => (told, None),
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
    told.retain(|(shard, _)| rest.remove(shard));
    let failures = if told.is_empty() { failures + 1 } else { 0 };
    Attempt {
        id,
        route,
        told,
        rest,
        failures,
        error,
    }
}

impl Cluster {
    /// Repeats a request without positions until each shard has answered.
    pub async fn ask_feeds(&self, request: FeedRequest) -> Result<Vec<FeedReply>, Failure> {
        let (mut fanout, mut all, mut last) = (Fanout::new(self), Vec::new(), None);
        let (call, shards) = (request.call.clone(), request.shards.len());
        fanout.send(request, 0);
        let collect = async {
            while all.len() < shards {
                let attempt = fanout.next().await;
                match attempt.error {
                    Some(never) if never.is_final() => return Err(never),
                    None => all.extend(attempt.told.into_iter().map(|(_, told)| told)),
                    error => last = error,
                }
                fanout.send(
                    FeedRequest::new(call.clone(), attempt.rest),
                    attempt.failures,
                );
            }
            Ok(all)
        };
        let collected = timeout(self.timeout, collect).await;
        collected.map_err(|_| last.unwrap_or(Failure::Unavailable("a group is silent".into())))?
    }
}
