//! Sends a request about users to the controllers, until one of them answers it.

use super::{ATTEMPT, ControllerConn};
use crate::api;
use crate::error::ClientError;
use crate::users::wire::{CHANNEL, HOLD, Request, Response};
use std::time::Duration;
use world::clock::now;
use world::codec::decode;
use world::net::CallError;

impl ControllerConn {
    /// The final answer. `None`: the controllers are of a release without users, so there are none.
    /// One that was left over from an upgrade says so too: a reader asks all the others first.
    pub async fn users(
        &self,
        request: &Request,
        deadline: Duration,
    ) -> Result<Option<Response>, ClientError> {
        let (until, body) = (now() + deadline, request.to_bytes());
        let (attempt, changes) = match request {
            Request::Watch(Some(_)) | Request::Follow(_) => (HOLD + ATTEMPT, false),
            Request::Watch(None) | Request::Excerpt(_) => (ATTEMPT, false),
            Request::Replace { .. } | Request::Change(_) => (ATTEMPT, true),
        };
        let mut reason = "no controllers are given, or no time was left to ask".to_owned();
        let (mut in_doubt, mut failures) = (false, 0);
        let (mut met_older, mut met_newer) = (false, false);
        while now() < until && !self.servers().is_empty() {
            let (server, mut leader) = (self.next(), None);
            let left = until.saturating_duration_since(now());
            let link = self.link(&server);
            let answer = link.call(CHANNEL, body.clone(), left.min(attempt)).await;
            let is_older = answer.as_ref().is_ok_and(|reply| is_of_older_build(reply));
            met_older |= is_older;
            met_newer |= answer.is_ok() && !is_older;
            reason = match answer.map(|reply| Response::from_bytes(&reply)) {
                Ok(Some(Response::NotLeader(named))) => {
                    leader = named;
                    format!("{server} does not lead")
                }
                Ok(Some(Response::Busy)) => format!("{server} is busy or not ready"),
                Ok(Some(Response::Unknown)) => {
                    in_doubt = true;
                    format!("{server} could not say whether it was committed")
                }
                // An earlier attempt may have made the table that was replaced since, or have taken
                // the caller's own right.
                Ok(Some(Response::Outdated | Response::Invalid(_)) | None) if in_doubt => break,
                Ok(Some(Response::Invalid(why))) => return Err(ClientError::Invalid(why)),
                Ok(Some(answer)) => return Ok(Some(answer)),
                Ok(None) if is_older && changes => return Ok(None),
                Ok(None) => {
                    in_doubt |= changes;
                    format!("{server} runs another build, and does not tell the users")
                }
                Err(error) => {
                    in_doubt |= changes && matches!(error, CallError::NoAnswer { .. });
                    error.to_string()
                }
            };
            failures += 1;
            self.not_served_by(&server, leader.filter(|leader| *leader != server));
            let has_asked_all = failures as usize >= self.servers().len() || now() >= until;
            if met_older && !met_newer && has_asked_all {
                return Ok(None);
            }
            self.pause(failures, until).await;
        }
        Err(match in_doubt {
            true => ClientError::Unknown(reason),
            false => ClientError::Unavailable(reason),
        })
    }
}

/// Whether this is how a release answers that does not know the channel.
pub(super) fn is_of_older_build(reply: &[u8]) -> bool {
    matches!(decode(reply), Some(api::Response::Malformed(_)))
}
