//! Answers requests about this controller's build and the level of the cluster.

use crate::machine::{Command, CommandV1, Controller, LEVEL_QUERY};
use bytes::Bytes;
use ctrler_client::api;
use ctrler_client::level::{Build, LOWEST_SERVED, Request, Response};
use raft::replica::{ProposeError, Replica};
use std::time::Duration;
use tracing::info;
use world::clock::sleep;
use world::codec::decode;

/// How often a controller below [`LOWEST_SERVED`] looks whether it leads.
const POLL: Duration = Duration::from_millis(50);
/// Time limit for the command that raises it.
const PROPOSE: Duration = Duration::from_secs(2);

/// Raises the cluster to [`LOWEST_SERVED`] while this controller leads, and returns when it is
/// there. It asks nobody: every program that may be a member reads that level, and a member that is
/// gone for good must not keep the cluster from serving.
pub(super) async fn rise_to_lowest_served(replica: &Replica<Controller>) {
    while served(replica).await.is_none() {
        if replica.is_leader() {
            propose(replica, LOWEST_SERVED, PROPOSE).await;
        }
        sleep(POLL).await;
    }
}

/// Answers a call. `reads`: the highest level that this controller reads.
pub(super) async fn answer(
    replica: &Replica<Controller>,
    reads: u32,
    body: &[u8],
    deadline: Duration,
) -> Response {
    match Request::from_bytes(body) {
        Some(Request::Build) => Response::Build(Build::own(reads, applied(replica).await)),
        Some(Request::Level) => {
            let reply = replica.read(Bytes::from_static(LEVEL_QUERY), deadline);
            let level = reply.await.ok().and_then(|reply| level_in(&reply));
            let level = level.filter(|level| *level >= LOWEST_SERVED);
            level.map_or(Response::Busy, Response::Level)
        }
        Some(Request::Raise(to)) => raise(replica, to, deadline).await,
        _ => Response::Invalid("a request that this version does not know".into()),
    }
}

/// The level, as far as this controller has applied the log. `None` before the bootstrap.
pub(super) async fn applied(replica: &Replica<Controller>) -> Option<u32> {
    let reply = replica.inspect(Bytes::from_static(LEVEL_QUERY)).await;
    level_in(&reply.ok()?)
}

/// The applied level, if clients are served at it.
pub(super) async fn served(replica: &Replica<Controller>) -> Option<u32> {
    applied(replica).await.filter(|at| *at >= LOWEST_SERVED)
}

fn level_in(reply: &[u8]) -> Option<u32> {
    decode::<Option<u32>>(reply)?
}

async fn raise(replica: &Replica<Controller>, to: u32, deadline: Duration) -> Response {
    let Some(level) = applied(replica).await else {
        return Response::Busy;
    };
    if level >= to {
        return Response::Level(level);
    }
    if !replica.is_leader() {
        return not_leader(replica);
    }
    match replica.common_level() {
        0 => return Response::Invalid("a controller was not reached: start all of them".into()),
        common if common < to => {
            return Response::Invalid(format!(
                "a controller reads levels up to {common}: expected builds that read level {to}"
            ));
        }
        _ => {}
    }
    propose(replica, to, deadline).await
}

async fn propose(replica: &Replica<Controller>, to: u32, deadline: Duration) -> Response {
    let command = Command::encode(CommandV1::Level(to));
    match replica.propose(command, deadline).await.map(|r| decode(&r)) {
        Ok(Some(api::Response::Done(_))) => {
            info!(to, "the level of the cluster is raised");
            Response::Level(to)
        }
        // Another request has raised it, and the next attempt says how far.
        Ok(_) => Response::Busy,
        Err(ProposeError::NotLeader { .. }) => not_leader(replica),
        Err(ProposeError::Unknown(_) | ProposeError::Stopped) => Response::Unknown,
        Err(_) => Response::Busy,
    }
}

fn not_leader(replica: &Replica<Controller>) -> Response {
    Response::NotLeader(leader(replica))
}

/// The leader's address, unless this controller is the leader.
pub(super) fn leader(replica: &Replica<Controller>) -> Option<String> {
    let own = replica.identity().node;
    let leader = replica.leader().0.filter(|leader| *leader != own);
    replica.referral(leader).map(|(_, address)| address)
}
