//! Answers requests that read and change the users.

use super::level;
use crate::access::{Guard, audit, password};
use crate::machine::users::{Judged, PATCH_LEVEL, Query};
use crate::machine::{Command, CommandV1, Controller, leases_query};
use ctrler_client::Client;
use ctrler_client::leases::Leases;
use ctrler_client::users::patch::{News, Patch};
use ctrler_client::users::wire::{HOLD, Request, Response};
use ctrler_client::users::{MAX_USERS_BEFORE_PATCHES, Users};
use raft::replica::{ProposeError, Replica};
use std::time::Duration;
use world::clock::timeout;
use world::codec::decode;

/// Time limit of one read. A controller that is cut off must soon let the caller ask another.
const READ: Duration = Duration::from_millis(800);

/// Answers a call of an admin or a server, whom `by` names.
pub(super) async fn answer(
    replica: Replica<Controller>,
    by: String,
    body: &[u8],
    deadline: Duration,
) -> Response {
    let patch = match Request::from_bytes(body) {
        Some(Request::Watch(known)) => {
            return watch(
                replica,
                known.map_or(Query::Table, Query::TableUnless),
                None,
            )
            .await;
        }
        Some(Request::Follow(known)) => return watch(replica, Query::Since(known), None).await,
        Some(Request::FollowWithLeases(known, leases)) => {
            return watch(replica, Query::Since(known), Some(leases)).await;
        }
        Some(Request::Excerpt(names)) => return read(&replica, &Query::Excerpt(names)).await,
        Some(Request::Replace { after, users }) => table(&replica).await.map(|present| Patch {
            after,
            ..Patch::between(&present, &users)
        }),
        Some(Request::Change(patch)) => Ok(patch),
        _ => Err(Response::Invalid(
            "a request that this version does not know".into(),
        )),
    };
    let changed = async { change(&replica, by, patch?, deadline).await };
    changed.await.unwrap_or_else(|refusal| refusal)
}

/// Keeps a controller's own guard up to date. One that was removed or is sick reads nothing itself,
/// and asks the `others`. Returns only if the disk fails, with the reason.
pub(super) async fn follow(guard: Guard, replica: Replica<Controller>, others: Client) -> String {
    let next = move |known: Option<u128>| {
        let answer = watch(
            replica.clone(),
            known.map_or(Query::Table, Query::Since),
            None,
        );
        let (replica, others) = (replica.clone(), others.clone());
        async move {
            match answer.await {
                Response::Users(users) => Ok(Some(News::Table(users))),
                Response::Patch(patch) => Ok(Some(News::Patch(patch))),
                _ if replica.successors().is_some() || replica.health().ailment.is_some() => {
                    others.follow_users(known, 2 * HOLD).await.map_err(drop)
                }
                _ => Err(()),
            }
        }
    };
    guard.follow(next).await
}

/// The answer to a query as soon as it is news, or the setting for leases once it is not `leases`.
async fn watch(replica: Replica<Controller>, query: Query, leases: Option<Leases>) -> Response {
    let changed = async {
        loop {
            let mut answer = read(&replica, &query).await;
            if leases.is_some() && answer != Response::Busy {
                // After a linearizable read, this controller's own state is as new.
                let reply = timeout(READ, replica.inspect(leases_query())).await.ok();
                match reply.and_then(|reply| decode::<Leases>(&reply.ok()?)) {
                    None => answer = Response::Busy,
                    Some(present) if Some(present) != leases => answer = Response::Leases(present),
                    Some(_) => {}
                }
            }
            match answer {
                // Also a change of the leader ends this wait, so a controller notices that it has
                // been cut off.
                Response::Unchanged => replica.changed().await,
                answer => return answer,
            }
        }
    };
    timeout(HOLD, changed).await.unwrap_or(Response::Unchanged)
}

async fn read(replica: &Replica<Controller>, query: &Query) -> Response {
    let reply = replica.read(query.to_bytes(), READ).await.ok();
    let reply = reply.and_then(|reply| Response::from_bytes(&reply));
    reply.unwrap_or(Response::Busy)
}

async fn table(replica: &Replica<Controller>) -> Result<Users, Response> {
    match read(replica, &Query::Table).await {
        Response::Users(users) => Ok(users),
        _ => Err(Response::Busy),
    }
}

async fn change(
    replica: &Replica<Controller>,
    by: String,
    patch: Patch,
    deadline: Duration,
) -> Result<Response, Response> {
    if !replica.is_leader() {
        return Err(Response::NotLeader(level::leader(replica)));
    }
    // What holds for this table still does in `apply`, which takes the patch for no other.
    let judged = replica.read(Query::Judge(patch.clone()).to_bytes(), READ);
    let judged = judged.await.ok().and_then(|reply| decode::<Judged>(&reply));
    let (before, count) = judged.ok_or(Response::Busy)??;
    let hashes = || patch.users().flat_map(|(_, user)| password::all_of(user));
    (hashes().try_for_each(password::check)).map_err(Response::Invalid)?;
    let level = level::served(replica).await.ok_or(Response::Busy)?;
    check_level(level, count).map_err(Response::Invalid)?;

    let mut after = before.clone();
    patch.apply(&mut after);
    let command = if level >= PATCH_LEVEL {
        CommandV1::PatchUsers(patch)
    } else {
        let (after, mut users) = (patch.after, table(replica).await?);
        patch.apply(&mut users);
        CommandV1::Users { after, users }
    };
    let mut entry = audit::Entry::new(by, audit::changes(&before, &after));
    let answer = match replica.propose(Command::encode(command), deadline).await {
        Ok(reply) => Response::from_bytes(&reply).unwrap_or(Response::Unknown),
        Err(ProposeError::NotLeader { .. }) => Response::NotLeader(level::leader(replica)),
        Err(ProposeError::Unknown(_) | ProposeError::Stopped) => Response::Unknown,
        Err(_) => Response::Busy,
    };
    entry.is_done = (answer != Response::Unknown).then_some(answer == Response::Replaced);
    Ok(answer)
}

/// Checks that older builds, which may run at this level, can work with the `count` users that a
/// patch leaves.
fn check_level(level: u32, count: usize) -> Result<(), String> {
    match level < PATCH_LEVEL && count > MAX_USERS_BEFORE_PATCHES {
        true => Err(format!(
            "{count} users need feature level {PATCH_LEVEL}, and the cluster has {level}: upgrade all servers, \
             then run `kvctl upgrade finish`"
        )),
        false => Ok(()),
    }
}
