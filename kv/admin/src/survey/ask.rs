//! Asks one server all that a survey needs, over one connection.

use super::Answer;
use bytes::Bytes;
use ctrler::report::{self, Report};
use ctrler_client::api as ctrler_api;
use ctrler_client::config::GroupId;
use ctrler_client::level::{self, Build};
use kv_client::api as kv_api;
use raft_api::Members;
use std::time::Duration;
use world::clock::{now, unix_ms};
use world::codec::{decode, encode};
use world::net::{CallError, HelloSource, Limits, Link};

/// Time limit for one answer of a server.
pub(super) const DEADLINE: Duration = Duration::from_secs(2);
/// The first lookup of its name may take this many times as long.
const LOOKUP_DEADLINES: u32 = 3;

/// What a server is asked.
pub(super) struct Questions {
    /// Time limit for one answer.
    pub(super) deadline: Duration,
    /// Also for its clock and its round trips. Its report then gets twice the time, because it asks
    /// the other members.
    pub(super) measures: bool,
    /// For the samples of this last time.
    pub(super) history: Duration,
}

/// What a server has answered.
pub(super) struct Heard {
    pub(super) answer: Answer,
    /// The members of its group, as it knows them.
    pub(super) members: Option<Members>,
}

/// Asks the member of `group` at `address`. The error does not name the address.
pub(super) async fn ask(
    group: GroupId,
    address: &str,
    hello: HelloSource,
    questions: Questions,
) -> Result<Heard, String> {
    let link = ctrler_client::group::link(address, group, Limits::default(), hello);
    let deadline = questions.deadline;
    link.look_up(deadline * LOOKUP_DEADLINES).await;
    let mut answer = status(&link, group, deadline).await?;
    if questions.measures {
        answer.clock = clock(&link).await;
    }
    let (members, build, report) = tokio::join!(
        members(&link, group, deadline),
        build(&link, deadline),
        report(&link, &questions)
    );
    (answer.build, answer.report) = (build, report);
    Ok(Heard { answer, members })
}

async fn call(link: &Link, channel: u8, body: Bytes, deadline: Duration) -> Result<Bytes, String> {
    let answer = link.call(channel, body, deadline).await;
    answer.map_err(|error| match error {
        CallError::NotSent { reason, .. }
        | CallError::NoAnswer { reason, .. }
        | CallError::Refused { reason, .. } => reason,
        other => other.to_string(),
    })
}

async fn status(link: &Link, group: GroupId, deadline: Duration) -> Result<Answer, String> {
    let unreadable = || "it is busy, or of a build whose answer cannot be read".to_owned();
    let bare = |status| Answer {
        status,
        disk: link.peer().map(|peer| peer.disk),
        shards: Vec::new(),
        config: 0,
        sweeping: 0,
        redis: None,
        redis_proxy: None,
        build: None,
        report: None,
        clock: None,
    };
    if group == 0 {
        let request = encode(&ctrler_api::Request::Status);
        let body = call(link, ctrler_api::CHANNEL, request, deadline).await?;
        return match decode(&body) {
            Some(ctrler_api::Response::Status(status)) => Ok(bare(status)),
            _ => Err(unreadable()),
        };
    }
    let request = encode(&kv_api::Request::Status);
    let body = call(link, kv_api::CHANNEL, request, deadline).await?;
    match decode(&body) {
        Some(kv_api::Response::Status(page)) => Ok(Answer {
            shards: page.shards,
            config: page.config,
            sweeping: page.sweeping,
            redis: page.redis,
            redis_proxy: page.redis_proxy,
            ..bare(page.replica)
        }),
        Some(other) => Err(crate::unexpected(&other)),
        None => Err(unreadable()),
    }
}

async fn members(link: &Link, group: GroupId, deadline: Duration) -> Option<Members> {
    let found = if group == 0 {
        let request = encode(&ctrler_api::Request::Members);
        match decode(
            &call(link, ctrler_api::CHANNEL, request, deadline)
                .await
                .ok()?,
        )? {
            ctrler_api::Response::Members(found) => found,
            _ => return None,
        }
    } else {
        let request = encode(&kv_api::Request::Members);
        match decode(&call(link, kv_api::CHANNEL, request, deadline).await.ok()?)? {
            kv_api::Response::Members(found) => found,
            _ => return None,
        }
    };
    (!found.members.is_empty()).then_some(found)
}

async fn build(link: &Link, deadline: Duration) -> Option<Build> {
    let request = level::Request::Build.to_bytes();
    let body = call(link, level::CHANNEL, request, deadline).await;
    match level::Response::from_bytes(&body.ok()?) {
        Some(level::Response::Build(build)) => Some(build),
        _ => None,
    }
}

/// The server has read its clock at some moment between the call and its answer.
async fn clock(link: &Link) -> Option<(i64, i64)> {
    let (sent_ms, sent) = (unix_ms(), now());
    let request = report::Request::Clock.to_bytes();
    let body = call(link, report::CHANNEL, request, DEADLINE).await;
    let took = now().saturating_duration_since(sent).as_millis() as i64;
    let report::Response::Clock(shown) = report::Response::from_bytes(&body.ok()?)? else {
        return None;
    };
    let most = shown.saturating_sub(sent_ms);
    Some((most.saturating_sub(took), most))
}

async fn report(link: &Link, questions: &Questions) -> Option<Report> {
    let request = report::Request::Report {
        round_trips: questions.measures,
        history_ms: questions.history.as_millis() as u32,
    };
    let deadline = questions.deadline * (1 + u32::from(questions.measures));
    Report::ask(link, &request, deadline).await
}
