//! The server in whose process an engine runs, which it reaches without the network.
//!
//! Only the way is shorter. The requests are the same, with their sessions and numbers, so a write
//! may be tried here and repeated at another member, and takes effect once.

use crate::failure::Failure;
use crate::timeouts::StepDeadline;
use ctrler_client::config::GroupId;
use ctrler_client::config::ShardId;
use ctrler_client::finder::Finder;
use kv_wire::api::{Op, Outcome};
use kv_wire::api::{Request, Response};
use kv_wire::question::Questions;
use kv_wire::step::{Step, StepReply};
use std::sync::Arc;
use std::time::Duration;
use world::Boxed;
use world::net::BoxFuture;

/// The server in whose process a client runs.
pub trait LocalServer: Send + Sync {
    /// Its address, if it leads this group of this cluster.
    fn leads(&self, cluster: u128, group: GroupId) -> Option<String>;

    /// What knows where its cluster is. `None`: the client finds that out by itself.
    fn finder(&self) -> Option<&Finder> {
        None
    }

    /// Answers a request as its port would. Writes keep the order in which their futures are first
    /// polled.
    fn call(self: Arc<Self>, request: Request, deadline: Duration) -> BoxFuture<Response>;
}

/// Where a command of the cluster port goes, and the time that it has there.
pub struct Target {
    /// The slot that a redirection names.
    pub slot: u32,
    /// The shard of that.
    pub shard: ShardId,
    /// Its time.
    pub allowed: StepDeadline,
}

/// The replica of that server, for callers without sessions. It carries their work out, or says
/// where they are to go.
pub trait OwnGroup: Send + Sync {
    /// The id of the replica's group.
    fn group(&self) -> GroupId;

    /// The cluster's number of shards, or 0 if it has never joined.
    fn shards(&self) -> u32;

    /// Whether this member leads.
    fn leads(&self) -> bool;

    /// Whether this member's state serves a shard. It may do so before the configuration of the
    /// engine says that, and until the end of a move.
    fn serves(&self, shard: ShardId) -> Boxed<'_, bool>;

    /// Waits until this member leads and serves the shard, or fails as a write of it would.
    fn until_served(&self, at: Target) -> Boxed<'_, Result<(), Failure>>;

    /// Proposes a step, once.
    fn propose(
        &self,
        home: ShardId,
        step: Arc<Step>,
        time: Duration,
    ) -> Boxed<'_, Result<StepReply, Failure>>;

    /// The answers of this member, whether it leads or not.
    fn answer(&self, questions: Questions, time: Duration) -> Boxed<'_, Response>;

    /// Proposes a write. After a refusal that may pass, it waits and proposes it again.
    fn write(&self, at: Target, ops: Vec<Op>) -> Boxed<'_, Result<Vec<Outcome>, Failure>>;

    /// The answer to a read or a scan. `read_only`: any member may give it, else only the leader.
    fn read(
        &self,
        at: Target,
        request: Request,
        read_only: bool,
    ) -> Boxed<'_, Result<Response, Failure>>;
}

/// An answer of that replica which has no result, and names no other server.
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
