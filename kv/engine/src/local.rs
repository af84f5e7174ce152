//! The traits by which an engine reaches the server in its own process, without the network. The
//! server implements them.
//!
//! [`LocalServer`] is a shortcut for requests to a group that this server leads. The requests are
//! the same as over the network, with their sessions and numbers. So a write may be tried here and
//! retried at another member, and still takes effect once.
//!
//! [`ZonedServer`] is the same shortcut for [near reads](kv_wire::near), which need no leader.
//!
//! [`OwnGroup`] serves the cluster port, whose commands have no sessions. They are executed in this
//! server's group, or their client is redirected.

use crate::failure::Failure;
use crate::timeouts::StepDeadline;
use ctrler_client::config::GroupId;
use ctrler_client::config::ShardId;
use ctrler_client::finder::Finder;
use kv_wire::api::{Op, Outcome};
use kv_wire::api::{Request, Response};
use kv_wire::near::Readiness;
use kv_wire::question::Questions;
use kv_wire::step::{Step, StepReply};
use std::sync::Arc;
use std::time::Duration;
use world::Boxed;
use world::net::BoxFuture;

/// The server in whose process a [`Cluster`](crate::Cluster) runs.
pub trait LocalServer: Send + Sync {
    /// Returns the server's address if it leads this group of this cluster, and otherwise `None`.
    fn leads(&self, cluster: u128, group: GroupId) -> Option<String>;

    /// The server's means of finding its cluster, for the engine to share. With `None`, the engine
    /// finds the cluster by itself.
    fn finder(&self) -> Option<&Finder> {
        None
    }

    /// The server, if it was given a zone.
    fn zoned(&self) -> Option<&dyn ZonedServer> {
        None
    }

    /// Answers a request as the server's port would. `deadline` is the time that is left for it.
    /// Writes keep the order in which their futures are first polled.
    fn call(self: Arc<Self>, request: Request, deadline: Duration) -> BoxFuture<Response>;
}

/// A [`LocalServer`] that was given a zone.
pub trait ZonedServer: Send + Sync {
    /// The name of the zone.
    fn zone(&self) -> &str;

    /// The server's address, if it is a member of this group of this cluster.
    fn address_in(&self, cluster: u128, group: GroupId) -> Option<&str>;

    /// Answers a [probe](kv_wire::near::NearRequest::Probe).
    fn readiness(&self) -> Boxed<'_, Readiness>;

    /// Answers a [near read](kv_wire::near::NearRequest::Read).
    fn read(&self, request: Request, deadline: Duration) -> Boxed<'_, Response>;
}

/// Where a command of the cluster port goes, and the time that it has there.
pub struct Target {
    /// The hash slot that a redirection would name.
    pub slot: u32,
    /// The shard of that hash slot.
    pub shard: ShardId,
    /// When the command must have its answer.
    pub step_deadline: StepDeadline,
}

/// The replica in this process, for callers without sessions. It executes their work, or says where
/// they have to go instead.
pub trait OwnGroup: Send + Sync {
    /// The id of the replica's group.
    fn group(&self) -> GroupId;

    /// The cluster's number of shards, or 0 if the group has never joined a cluster.
    fn shards(&self) -> u32;

    /// Whether this member leads its group.
    fn leads(&self) -> bool;

    /// Whether this member's state serves a shard. It may do so before the engine's configuration
    /// says that, and until the end of a move.
    fn serves(&self, shard: ShardId) -> Boxed<'_, bool>;

    /// Waits until this member leads and serves the target's shard, or fails as a write to it
    /// would.
    fn until_served(&self, target: Target) -> Boxed<'_, Result<(), Failure>>;

    /// Proposes a step to the group's log. It has no session, so it is never retried.
    fn propose(
        &self,
        session_shard: ShardId,
        step: Arc<Step>,
        time: Duration,
    ) -> Boxed<'_, Result<StepReply, Failure>>;

    /// Answers the reads, scans and scripts of a shared query from this member's state, whether it
    /// leads or not.
    fn answer(&self, questions: Questions, time: Duration) -> Boxed<'_, Response>;

    /// Proposes a write. After a temporary refusal, it waits and proposes the write again.
    fn write(&self, target: Target, ops: Vec<Op>) -> Boxed<'_, Result<Vec<Outcome>, Failure>>;

    /// Answers a read or a scan. With `read_only` any member may answer, and otherwise only the
    /// leader.
    fn read(
        &self,
        target: Target,
        request: Request,
        read_only: bool,
    ) -> Boxed<'_, Result<Response, Failure>>;
}

/// Converts a response of the local replica that has no result and is not a redirection.
impl From<Response> for Failure {
    fn from(response: Response) -> Failure {
        match response {
            Response::Busy => Failure::Busy,
            Response::Long(bytes) => Failure::ReplyTooLong(bytes),
            Response::Full(reason) => Failure::Full(reason),
            Response::Invalid(reason) => Failure::of_invalid(reason),
            Response::Malformed(reason) => Failure::too_new(&reason),
            Response::Unknown => {
                Failure::unknown("the leader changed, or did not commit it in time")
            }
            other => Failure::Invalid(format!("unexpected answer {other:?}")),
        }
    }
}
