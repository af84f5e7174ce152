//! Answers requests that read and replace the users.

use super::level;
use crate::access::{Guard, audit, password};
use crate::machine::{Command, CommandV1, Controller, USERS_LEVEL, users_query};
use ctrler_client::users::Users;
use ctrler_client::users::wire::{HOLD, Request, Response};
use raft::replica::{ProposeError, Replica};
use std::time::Duration;
use world::clock::timeout;

/// Time limit of one read. A controller that is cut off must soon let the caller ask another.
const READ: Duration = Duration::from_millis(800);

/// Answers a call of an admin or a server, whom `by` names.
pub(super) async fn answer(
    replica: Replica<Controller>,
    by: String,
    body: &[u8],
    deadline: Duration,
) -> Response {
    match Request::from_bytes(body) {
        Some(Request::Watch(known)) => watch(replica, known).await,
        Some(Request::Replace { after, users }) => {
            replace(&replica, by, after, users, deadline).await
        }
        _ => Response::Invalid("a request that this version does not know".into()),
    }
}

/// Keeps a controller's own guard up to date. Returns only if the disk fails, with the reason.
pub(super) async fn follow(guard: Guard, replica: Replica<Controller>) -> String {
    let next = move |known| {
        let answer = watch(replica.clone(), known);
        async move {
            match answer.await {
                Response::Users(users) => Ok(Some(users)),
                _ => Err(()),
            }
        }
    };
    guard.follow(next).await
}

/// The users, as soon as they are not those of the change `known`.
async fn watch(replica: Replica<Controller>, known: Option<u128>) -> Response {
    let changed = async {
        loop {
            match read(&replica, known).await {
                // Also a change of the leader ends this wait, so a controller notices that it has
                // been cut off.
                Response::Unchanged => replica.changed().await,
                answer => return answer,
            }
        }
    };
    timeout(HOLD, changed).await.unwrap_or(Response::Unchanged)
}

async fn read(replica: &Replica<Controller>, known: Option<u128>) -> Response {
    let reply = replica.read(users_query(known), READ).await.ok();
    let reply = reply.and_then(|reply| Response::from_bytes(&reply));
    reply.unwrap_or(Response::Busy)
}

async fn replace(
    replica: &Replica<Controller>,
    by: String,
    after: u128,
    users: Users,
    deadline: Duration,
) -> Response {
    let hashes = || users.by_name.values().flat_map(password::all_of);
    if let Err(why) = users.check().and(hashes().try_for_each(password::check)) {
        return Response::Invalid(why);
    }
    if !replica.is_leader() {
        return Response::NotLeader(level::leader(replica));
    }
    let Response::Users(before) = read(replica, None).await else {
        return Response::Busy;
    };
    // An older controller could not read the command, and would stop.
    let has_rules = users.by_name.values().any(|user| user.rules().is_some());
    let needed = USERS_LEVEL + u32::from(has_rules);
    match level::applied(replica).await {
        None => return Response::Busy,
        Some(level) if level < needed => {
            return Response::Invalid(format!(
                "users need feature level {needed}, and the cluster has {level}: upgrade all \
                 servers, then run `kvctl upgrade finish`"
            ));
        }
        Some(_) => {}
    }
    let mut entry = audit::Entry::new(by, audit::changes(&before, &users));
    let command = Command::encode(CommandV1::Users { after, users });
    let answer = match replica.propose(command, deadline).await {
        Ok(reply) => Response::from_bytes(&reply).unwrap_or(Response::Unknown),
        Err(ProposeError::NotLeader { .. }) => Response::NotLeader(level::leader(replica)),
        Err(ProposeError::Unknown(_) | ProposeError::Stopped) => Response::Unknown,
        Err(_) => Response::Busy,
    };
    entry.is_done = (answer != Response::Unknown).then_some(answer == Response::Replaced);
    answer
}
