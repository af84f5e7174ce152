//! What the replies on each channel of a controller mean for the call that awaits them.

use super::{ATTEMPT, Call, ControllerConn, Failure, OTHER_VERSION, Verdict};
use crate::error::ClientError;
use crate::leader::Reply;
use crate::users::wire as users;
use crate::{api, level};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::time::Duration;
use world::Boxed;
use world::codec::{decode, decode_versioned, encode};
use world::net::credentials::DENIED;

fn invalid<T>(why: String) -> Verdict<Result<T, ClientError>> {
    Verdict::Refused(Err(ClientError::Invalid(why.clone())), why)
}

impl ControllerConn {
    /// Sends a request about configurations or members. Most replies remove the doubt about earlier
    /// attempts, because they concern the same number of the same session.
    pub fn send<'a>(
        &'a self,
        request: &'a api::Request,
        deadline: Duration,
    ) -> Boxed<'a, Result<api::Response, Failure>> {
        use api::Response;
        let call = Call {
            channel: api::CHANNEL,
            body: encode(request),
            attempt: ATTEMPT,
            changes: true,
        };
        Box::pin(self.repeat(call, deadline, |reply| {
            let response = decode(reply)?;
            let why = match &response {
                Response::Refused(refusal) => refusal.to_string(),
                Response::Full(why) => why.clone(),
                Response::Invalid(why) if why.starts_with(DENIED) => why.clone(),
                Response::NotLeader(named) => {
                    return Some(Verdict::NotLeader(named.clone().map(|(_, at)| at)));
                }
                Response::Busy => return Some(Verdict::Busy),
                Response::Unknown => return Some(Verdict::Unknown),
                Response::Malformed(_) => return Some(Verdict::OtherVersion),
                _ => return Some(Verdict::Final(response)),
            };
            Some(Verdict::Refused(response, why))
        }))
    }

    /// Reads or raises the level of the cluster.
    pub async fn level(
        &self,
        request: &level::Request,
        deadline: Duration,
    ) -> Result<u32, ClientError> {
        use level::Response;
        let call = Call {
            channel: level::CHANNEL,
            body: request.to_bytes(),
            attempt: ATTEMPT,
            changes: matches!(request, level::Request::Raise(_)),
        };
        let judge = |reply: &[u8]| match Response::from_bytes(reply)? {
            Response::Level(level) => Some(Verdict::Final(Ok(level))),
            Response::Invalid(why) => Some(invalid(why)),
            Response::NotLeader(named) => Some(Verdict::NotLeader(named)),
            Response::Busy => Some(Verdict::Busy),
            Response::Unknown => Some(Verdict::Unknown),
            Response::Build(_) => None,
        };
        self.repeat(call, deadline, judge).await?
    }

    /// Reads or changes the users.
    pub async fn users(
        &self,
        request: &users::Request,
        deadline: Duration,
    ) -> Result<users::Response, ClientError> {
        use users::{Request, Response};
        let (attempt, changes) = match request {
            Request::Watch(Some(_)) | Request::Follow(_) | Request::FollowWithLeases(..) => {
                (users::HOLD + ATTEMPT, false)
            }
            Request::Watch(None) | Request::Excerpt(_) => (ATTEMPT, false),
            Request::Replace { .. } | Request::Change(_) => (ATTEMPT, true),
        };
        let call = Call {
            channel: users::CHANNEL,
            body: request.to_bytes(),
            attempt,
            changes,
        };
        let judge = |reply: &[u8]| {
            Some(match Response::from_bytes(reply)? {
                Response::NotLeader(named) => Verdict::NotLeader(named),
                Response::Busy => Verdict::Busy,
                Response::Unknown => Verdict::Unknown,
                // An earlier attempt may have taken the caller's own right.
                Response::Invalid(why) => invalid(why),
                // An earlier attempt may have made the table that was replaced since.
                outdated @ Response::Outdated => {
                    Verdict::Refused(Ok(outdated), "the users have changed meanwhile".into())
                }
                answer => Verdict::Final(Ok(answer)),
            })
        };
        self.repeat(call, deadline, judge).await?
    }

    /// Sends a call that only the [leader](crate::leader) answers.
    pub async fn call_leader<T: DeserializeOwned>(
        &self,
        channel: u8,
        body: Bytes,
        changes: bool,
        deadline: Duration,
    ) -> Result<T, ClientError> {
        let call = Call {
            channel,
            body,
            attempt: ATTEMPT,
            changes,
        };
        let judge = |reply: &[u8]| {
            Some(match decode_versioned(reply) {
                Some(Reply::Done(answer)) => Verdict::Final(Ok(answer)),
                Some(Reply::Invalid(why)) => invalid(why),
                Some(Reply::NotLeader(named)) => Verdict::NotLeader(named),
                Some(Reply::Busy) => Verdict::Busy,
                Some(Reply::Unknown) => Verdict::Unknown,
                None if changes => return None,
                // A controller of 0.5.0 lacks the channel of the secret, and logs each such call.
                None => invalid(format!("a controller {OTHER_VERSION}")),
            })
        };
        self.repeat(call, deadline, judge).await?
    }
}
