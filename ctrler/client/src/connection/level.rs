//! Sends a request about the level of the cluster to the controllers, until one of them answers it.

use super::{ATTEMPT, ControllerConn};
use crate::error::ClientError;
use crate::level::{CHANNEL, Request, Response};
use std::time::Duration;
use world::clock::now;
use world::net::CallError;

impl ControllerConn {
    /// The level that a controller answers. `None` when all were asked, none has answered it, and
    /// one is of a release that does not know the request.
    pub async fn level(
        &self,
        request: &Request,
        deadline: Duration,
    ) -> Result<Option<u32>, ClientError> {
        let until = now() + deadline;
        let mut reason = "no controllers are given, or no time was left to ask".to_owned();
        let (mut in_doubt, mut failures) = (false, 0);
        while now() < until && !self.servers().is_empty() {
            let mut is_older = false;
            let mut round = self.servers();
            let first = self.next();
            round.retain(|server| *server != first);
            round.push(first);
            let mut follows_hint = true;
            while let Some(server) = round.pop() {
                let left = until.saturating_duration_since(now());
                if left.is_zero() {
                    is_older = false;
                    break;
                }
                let link = self.link(&server);
                let answer = link.call(CHANNEL, request.to_bytes(), left.min(ATTEMPT));
                failures += 1;
                match answer.await.map(|reply| Response::from_bytes(&reply)) {
                    Ok(Some(Response::Level(level))) => return Ok(Some(level)),
                    Ok(Some(Response::Invalid(why))) if in_doubt => {
                        let why = format!("{reason} and then refused: {why}");
                        return Err(ClientError::Unknown(why));
                    }
                    Ok(Some(Response::Invalid(why))) => return Err(ClientError::Invalid(why)),
                    Ok(Some(Response::NotLeader(leader))) => {
                        reason = format!("{server} does not lead");
                        // Once in a round, because two servers may name each other.
                        round.extend(leader.filter(|_| std::mem::take(&mut follows_hint)));
                    }
                    Ok(Some(Response::Unknown)) => {
                        in_doubt = true;
                        reason = format!("{server} could not say whether it was committed");
                    }
                    Ok(Some(_)) => reason = format!("{server} is busy or not ready"),
                    Ok(None) => is_older = true,
                    Err(error) => {
                        let was_sent = matches!(error, CallError::NoAnswer { .. });
                        in_doubt |= was_sent && matches!(request, Request::Raise(_));
                        reason = error.to_string();
                    }
                }
            }
            if is_older && !in_doubt {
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
