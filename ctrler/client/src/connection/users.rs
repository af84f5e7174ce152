//! Sends a request about users to the controllers, until one of them answers it.

use super::{ATTEMPT, ControllerConn};
use crate::error::ClientError;
use crate::users::wire::{CHANNEL, HOLD, Request, Response};
use std::time::Duration;
use world::clock::now;
use world::net::CallError;

impl ControllerConn {
    /// The final answer. `None`: a controller is of a release without users, so there are none.
    pub async fn users(
        &self,
        request: &Request,
        deadline: Duration,
    ) -> Result<Option<Response>, ClientError> {
        let (until, body) = (now() + deadline, request.to_bytes());
        let (attempt, changes) = match request {
            Request::Watch(Some(_)) => (HOLD + ATTEMPT, false),
            Request::Watch(None) => (ATTEMPT, false),
            Request::Replace { .. } => (ATTEMPT, true),
        };
        let mut reason = "no controllers are given, or no time was left to ask".to_owned();
        let (mut in_doubt, mut failures) = (false, 0);
        while now() < until && !self.given.is_empty() {
            let (server, mut leader) = (self.next(), None);
            let left = until.saturating_duration_since(now());
            let link = self.link(&server);
            let answer = link.call(CHANNEL, body.clone(), left.min(attempt)).await;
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
                Ok(answer) => return Ok(answer),
                Err(error) => {
                    in_doubt |= changes && matches!(error, CallError::NoAnswer { .. });
                    error.to_string()
                }
            };
            failures += 1;
            self.not_served_by(&server, leader.filter(|leader| *leader != server));
            self.pause(failures, until).await;
        }
        Err(match in_doubt {
            true => ClientError::Unknown(reason),
            false => ClientError::Unavailable(reason),
        })
    }
}
