//! Asks one member of a group, and reads its answer.

use kv_client::api::{CHANNEL, Request, Response};
use raft_api::phrases::MEMBER_COMMAND;
use raft_api::{Member, MemberKind, ReplicaStatus};
use std::sync::Arc;
use std::time::Duration;
use world::codec::{decode, encode};
use world::net::{Hello, Limits, Link};

/// The first lookup of a member's name may take this many times as long as a request to it.
const LOOKUP_DEADLINES: u32 = 3;

/// Why an answer is not the one that its request asks for.
pub fn unexpected(answer: &Response) -> String {
    match answer {
        Response::Malformed(why) => format!("a server of another version: {why}"),
        Response::Invalid(why) | Response::Full(why) => why.clone(),
        Response::Busy => "the server is busy".to_owned(),
        _ => "an answer to another request".to_owned(),
    }
}

/// Sends one request to a kv server of any group, which need not have joined a cluster.
///
/// With `cluster`, a server of another cluster refuses. A controller, which could not read the
/// request, is recognised by its hello.
pub async fn ask(
    server: &str,
    request: &Request,
    cluster: Option<u128>,
    deadline: Duration,
) -> Result<Response, String> {
    let hello = move || Hello {
        cluster,
        ..Hello::operator()
    };
    let link = Link::new(
        server,
        Limits::default(),
        Arc::new(hello),
        Arc::new(|hello: &Hello| match hello.group {
            Some(0) => Err("a controller, not a member of a replica group".into()),
            _ => Ok(()),
        }),
    );
    link.look_up(deadline * LOOKUP_DEADLINES).await;
    let body = link
        .call(CHANNEL, encode(request), deadline)
        .await
        .map_err(|e| e.to_string())?;
    decode(&body).ok_or_else(|| format!("{server}: unreadable answer"))
}

/// Names the command for a server that was started with `--join` and has lost its directory since.
/// It cannot know itself which member it was: the only one at its address.
pub fn advise(at: &str, page: &mut ReplicaStatus, members: &[Member]) {
    let there = members.iter().filter(|m| m.address.as_deref() == Some(at));
    if let [was] = there.collect::<Vec<_>>()[..]
        && (page.node, was.kind) == (0, MemberKind::Voter)
    {
        let (group, node) = (page.group, was.node);
        page.not_voting = Some(format!(
            "run `{MEMBER_COMMAND} replace {group} {node}`; the directory of node {node} was \
             emptied"
        ));
    }
}
