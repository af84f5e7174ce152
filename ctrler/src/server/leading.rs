//! Answers the calls that only the leader serves: see [`ctrler_client::leader`].

use super::level;
use crate::cancel::{Fates, Request};
use crate::leases;
use crate::machine::{Command, CommandV1, Controller, LEVEL_QUERY, fates_query, leases_query};
use bytes::Bytes;
use ctrler_client::leader::{Refusal, Reply};
use ctrler_client::leases::Leases;
use raft::replica::{ProposeError, Replica};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use world::codec::decode;

/// Time limit of a read or a command. The caller soon asks another controller.
const DEADLINE: Duration = Duration::from_millis(900);

pub(crate) fn reply<T: Serialize>(answer: Result<T, Refusal>) -> Bytes {
    match answer {
        Ok(answer) => Reply::Done(answer).to_bytes(),
        Err(refusal) => refusal.to_bytes(),
    }
}

fn check_leader(replica: &Replica<Controller>) -> Result<(), Refusal> {
    let elsewhere = || Reply::NotLeader(level::leader(replica));
    replica.is_leader().then_some(()).ok_or_else(elsewhere)
}

/// A linearizable read.
pub(crate) async fn read<T: DeserializeOwned>(
    replica: &Replica<Controller>,
    query: Bytes,
) -> Result<T, Refusal> {
    check_leader(replica)?;
    let reply = replica.read(query, DEADLINE).await.ok();
    reply.and_then(|reply| decode(&reply)).ok_or(Reply::Busy)
}

/// Refuses `features`, a plural, unless the cluster has the level that they need.
pub(crate) async fn check_level(
    replica: &Replica<Controller>,
    needed: u32,
    features: &str,
) -> Result<(), Refusal> {
    match read::<Option<u32>>(replica, Bytes::from_static(LEVEL_QUERY)).await? {
        None => Err(Reply::Busy),
        Some(level) if level < needed => Err(Reply::Invalid(format!(
            "the cluster has feature level {level}, and {features} need {needed}: run `kvctl \
             upgrade finish`"
        ))),
        Some(_) => Ok(()),
    }
}

/// Commits a command of a level that the cluster has, whose reply is a `Result<bool, String>`.
pub(crate) async fn commit(
    replica: &Replica<Controller>,
    command: CommandV1,
) -> Result<(), Refusal> {
    check_leader(replica)?;
    level::served(replica).await.ok_or(Reply::Busy)?;
    match replica.propose(Command::encode(command), DEADLINE).await {
        Ok(reply) => match decode::<Result<bool, String>>(&reply) {
            Some(Ok(true)) => Ok(()),
            Some(Err(why)) => Err(Reply::Invalid(why)),
            Some(Ok(false)) | None => Err(Reply::Busy),
        },
        Err(error @ ProposeError::TooLarge { .. }) => Err(Reply::Invalid(error.to_string())),
        Err(ProposeError::Unknown(_) | ProposeError::Stopped) => Err(Reply::Unknown),
        Err(_) => Err(Reply::Busy),
    }
}

/// Answers a call about cancelled moves.
pub(super) async fn cancel(replica: Replica<Controller>, request: Request) -> Bytes {
    match request {
        Request::Fates(num) => reply::<Fates>(read(&replica, fates_query(num)).await),
        Request::Step(step) => reply(commit(&replica, CommandV1::Cancel(step)).await),
    }
}

/// Answers a call about the setting for leases.
pub(super) async fn leases(replica: Replica<Controller>, request: leases::Request) -> Bytes {
    match request {
        leases::Request::Get => reply::<Leases>(read(&replica, leases_query()).await),
        leases::Request::Set(new) => {
            reply(match check_level(&replica, leases::LEVEL, "leases").await {
                Ok(()) => commit(&replica, CommandV1::Leases(new)).await,
                refused => refused,
            })
        }
    }
}
