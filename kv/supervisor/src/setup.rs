//! The requests by which a machine completes its cluster, and tells it a new address. Each may be
//! repeated, and sent by several machines at once.

use crate::children::FIRST_GROUP;
use bytes::Bytes;
use ctrler::access::password::{hash, verify};
use ctrler_client::config::{Group, GroupId};
use ctrler_client::group::{Call, Declined, GroupClient, Lane};
use ctrler_client::users::{Grant, Right, User, Users};
use ctrler_client::{Client, ClientError};
use kv_wire::api::{CHANNEL, Request, Response};
use raft::identity::Identity;
use raft_api::{Member, MemberChange, MemberKind, Members};
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;
use world::codec::{decode, encode};
use world::net::{Hello, Limits};

/// Time limit of one request.
pub(crate) const ASK: Duration = Duration::from_secs(2);
/// The group of the controllers.
const CONTROLLERS: GroupId = 0;
/// The user as whom Redis clients log in when they give only a password.
const DEFAULT_USER: &str = "default";

pub(crate) fn text(error: ClientError) -> String {
    format!("the controllers must answer: {error}")
}

/// Adds the user `default`, if the cluster has never had users.
pub(crate) async fn add_first_user(ctrlers: &Client, password: &Bytes) -> Result<(), String> {
    let mut is_added = false;
    let add = |users: &mut Users| {
        is_added = users.change == 0 && users.by_name.is_empty();
        if is_added {
            let admin = User::new(Some(hash(password)?), [Grant::new(Right::Admin, "")]);
            users.by_name.insert(DEFAULT_USER.to_owned(), admin);
        }
        Ok(())
    };
    let users = ctrlers.change_users(add, ASK).await.map_err(text)?;
    let stored = (users.by_name.get(DEFAULT_USER)).and_then(|user| user.hash.as_ref());
    if !is_added && !stored.is_some_and(|stored| verify(stored, password)) {
        warn!(
            "the given password is not that of the user `{DEFAULT_USER}`, and has no effect: it \
             counts only in a cluster that has never had users. `holdfast user --help` says how \
             to change a password"
        );
    }
    Ok(())
}

/// Lets group 1 join. `member` is the address of one of its members.
pub(crate) async fn join_first_group(ctrlers: &Client, member: String) -> Result<(), String> {
    let read = |response| match response {
        Response::Identity {
            uid: Some(uid),
            servers,
            ..
        } => Ok(Group { servers, uid }),
        _ => Err("waits for the first leader of its group".to_owned()),
    };
    let group = ask_group(ctrlers, FIRST_GROUP, vec![member], &Request::Identify, read).await?;
    let joined = ctrlers.join([(FIRST_GROUP, group)].into(), ASK).await;
    joined.map(drop).map_err(text)
}

/// Tells the group of the server with this identity that the server is now reached at `own`. The
/// group recognizes a voter by its disk. A learner is removed instead, and begins anew as a spare:
/// the request for a new address would replace its goal.
pub(crate) async fn move_member(
    ctrlers: &Client,
    identity: &Identity,
    own: String,
) -> Result<(), String> {
    let change = |members: Members| {
        let is_learner = |it: &Member| matches!(it.kind, MemberKind::Learner(_));
        let mut learners = members.members.into_iter().filter(is_learner);
        match learners.any(|learner| learner.node == identity.node) {
            true => MemberChange::RemoveLearner(identity.node),
            false => MemberChange::Add {
                address: Some(own.clone()),
                goal: None,
            },
        }
    };
    let group = identity.group;
    if group == CONTROLLERS {
        let members = ctrlers.members(ASK).await.map_err(text)?;
        let moved = ctrlers.change_members(change(members), ASK).await;
        return moved.map(drop).map_err(text);
    }
    let record = ctrlers.record(group, ASK).await.map_err(text)?;
    let recorded = record.into_iter().flat_map(|record| record.group.servers);
    let servers = Vec::from_iter([own.clone()].into_iter().chain(recorded));
    let read = |response| match response {
        Response::Members(members) if members.leader == Some(members.node) => Ok(members),
        _ => Err("does not lead".to_owned()),
    };
    let members = ask_group(ctrlers, group, servers.clone(), &Request::Members, read).await?;
    let read = |response| match response {
        Response::Member(_) => Ok(()),
        other => Err(format!("does not take the new address: {other:?}")),
    };
    let request = Request::ChangeMembers(change(members));
    ask_group(ctrlers, group, servers, &request, read).await
}

/// Asks the members of a group in turn, until `read` accepts a response.
async fn ask_group<T>(
    ctrlers: &Client,
    group: GroupId,
    members: Vec<String>,
    request: &Request,
    read: impl Fn(Response) -> Result<T, String>,
) -> Result<T, String> {
    let hello = Arc::new(Hello::server);
    let client = GroupClient::of_server(ctrlers.finder(), Limits::default(), hello);
    let call = Call {
        channel: CHANNEL,
        body: encode(request),
        lane: Lane::Talk,
        limit: ASK,
    };
    let read = |body: &[u8]| {
        let response = decode(body).ok_or_else(|| "is of another release".to_owned());
        let leader = None;
        (response.and_then(&read)).map_err(|reason| Declined { reason, leader })
    };
    client.ask_leader(group, members, &call, read).await
}
