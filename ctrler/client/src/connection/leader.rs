//! Sends a call to the controllers until their leader answers it.

use super::users::is_of_older_build;
use super::{ATTEMPT, ControllerConn};
use crate::error::ClientError;
use crate::leader::Reply;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::time::Duration;
use world::clock::now;
use world::codec::decode_versioned;
use world::net::CallError;

impl ControllerConn {
    /// `None`: the controllers are of a release without the channel.
    pub async fn call_leader<T: DeserializeOwned>(
        &self,
        (channel, body): (u8, Bytes),
        changes: bool,
        deadline: Duration,
    ) -> Result<Option<T>, ClientError> {
        let until = now() + deadline;
        let mut reason = "no controllers are given, or no time was left to ask".to_owned();
        let (mut in_doubt, mut failures) = (false, 0);
        while now() < until && !self.servers().is_empty() {
            let (server, mut leader) = (self.next(), None);
            let left = until.saturating_duration_since(now()).min(ATTEMPT);
            reason = match self.link(&server).call(channel, body.clone(), left).await {
                Ok(reply) if is_of_older_build(&reply) => return Ok(None),
                Ok(reply) => match decode_versioned(&reply) {
                    Some(Reply::Done(answer)) => {
                        self.served_by(&server);
                        return Ok(Some(answer));
                    }
                    Some(Reply::Invalid(why)) => return Err(ClientError::Invalid(why)),
                    Some(Reply::NotLeader(named)) => {
                        leader = named;
                        format!("{server} does not lead")
                    }
                    Some(Reply::Busy) => format!("{server} is busy or not ready"),
                    Some(Reply::Unknown) | None => {
                        in_doubt = true;
                        format!("{server} could not say whether it was committed")
                    }
                },
                Err(error) => {
                    in_doubt |= matches!(error, CallError::NoAnswer { .. });
                    error.to_string()
                }
            };
            failures += 1;
            self.not_served_by(&server, leader.filter(|leader| *leader != server));
            self.pause(failures, until).await;
        }
        Err(match in_doubt && changes {
            true => ClientError::Unknown(reason),
            false => ClientError::Unavailable(reason),
        })
    }
}
