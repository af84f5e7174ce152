//! Asks one server all that a survey needs, over one connection.

use super::Answer;
use bytes::Bytes;
use ctrler::report::{self, Report};
use ctrler_client::config::GroupId;
use ctrler_client::level::{self, Build};
use ctrler_client::{api as ctrler_api, status_wire as ctrler_wire};
use kv_client::{api as kv_api, status_wire as kv_wire};
use raft_api::Members;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, unix_ms};
use world::codec::{decode, encode};
use world::net::{CallError, Hello, HelloSource, Limits, Link};

/// Time limit for one answer of a server.
pub(super) const DEADLINE: Duration = Duration::from_secs(2);
/// The same for its report, for which it asks the other members.
const REPORT_DEADLINE: Duration = Duration::from_secs(4);
/// The same for the first lookup of its name.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(6);

/// What a server has answered.
pub(super) struct Heard {
    pub(super) answer: Answer,
    /// The members of its group, as it knows them.
    pub(super) members: Option<Members>,
}

/// Asks the member of `group` at `address`, also for the samples of the last `history`. The error
/// does not name the address.
pub(super) async fn ask(
    group: GroupId,
    address: &str,
    hello: HelloSource,
    history: Duration,
) -> Result<Heard, String> {
    let check = move |peer: &Hello| match peer.group {
        Some(found) if found == group => Ok(()),
        Some(0) => Err("a controller answers there".to_owned()),
        Some(found) => Err(format!("a member of group {found} answers there")),
        None => Err("what answers there is no server".to_owned()),
    };
    let link = Link::new(address, Limits::default(), hello, Arc::new(check));
    link.look_up(LOOKUP_DEADLINE).await;
    let mut answer = status(&link, group).await?;
    answer.clock = clock(&link).await;
    let (members, build, report) =
        tokio::join!(members(&link, group), build(&link), report(&link, history));
    (answer.build, answer.report) = (build, report);
    Ok(Heard { answer, members })
}

async fn call(link: &Link, channel: u8, body: Bytes) -> Result<Bytes, String> {
    let answer = link.call(channel, body, DEADLINE).await;
    answer.map_err(|error| match error {
        CallError::NotSent { reason, .. }
        | CallError::NoAnswer { reason, .. }
        | CallError::Refused { reason, .. } => reason,
        other => other.to_string(),
    })
}

async fn status(link: &Link, group: GroupId) -> Result<Answer, String> {
    let unreadable = || "it is busy, or of a build whose answer cannot be read".to_owned();
    let (status, shards) = if group == 0 {
        let request = encode(&ctrler_api::Request::Status);
        let body = call(link, ctrler_api::CHANNEL, request).await?;
        match ctrler_wire::from_bytes(&body, link.peer_protocol()) {
            Some(ctrler_api::Response::Status(status)) => (status, Vec::new()),
            _ => return Err(unreadable()),
        }
    } else {
        let body = call(link, kv_api::CHANNEL, encode(&kv_api::Request::Status)).await?;
        match kv_wire::from_bytes(&body, link.peer_protocol()) {
            Some(kv_api::Response::Status(page)) => (page.replica, page.shards),
            Some(other) => return Err(crate::unexpected(&other)),
            None => return Err(unreadable()),
        }
    };
    Ok(Answer {
        status,
        shards,
        build: None,
        report: None,
        clock: None,
    })
}

async fn members(link: &Link, group: GroupId) -> Option<Members> {
    let found = if group == 0 {
        let request = encode(&ctrler_api::Request::Members);
        match decode(&call(link, ctrler_api::CHANNEL, request).await.ok()?)? {
            ctrler_api::Response::Members(found) => found,
            _ => return None,
        }
    } else {
        let request = encode(&kv_api::Request::Members);
        match decode(&call(link, kv_api::CHANNEL, request).await.ok()?)? {
            kv_api::Response::Members(found) => found,
            _ => return None,
        }
    };
    (!found.members.is_empty()).then_some(found)
}

async fn build(link: &Link) -> Option<Build> {
    let body = call(link, level::CHANNEL, level::Request::Build.to_bytes()).await;
    match level::Response::from_bytes(&body.ok()?) {
        Some(level::Response::Build(build)) => Some(build),
        Some(_) => None,
        None => Some(Build::older(link.peer()?.level)),
    }
}

/// The server has read its clock at some moment between the call and its answer.
async fn clock(link: &Link) -> Option<(i64, i64)> {
    let (sent_ms, sent) = (unix_ms(), now());
    let body = call(link, report::CHANNEL, report::Request::Clock.to_bytes()).await;
    let took = now().saturating_duration_since(sent).as_millis() as i64;
    let report::Response::Clock(shown) = report::Response::from_bytes(&body.ok()?)? else {
        return None;
    };
    let most = shown.saturating_sub(sent_ms);
    Some((most.saturating_sub(took), most))
}

async fn report(link: &Link, history: Duration) -> Option<Report> {
    let request = report::Request::Report {
        round_trips: true,
        history_ms: history.as_millis() as u32,
    };
    Report::ask(link, &request, REPORT_DEADLINE).await
}
