//! Classifies the result of one attempt by what it means for the caller.

use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_wire::api::{Outcome, Response};
use kv_wire::feed::FeedReply;
use kv_wire::step::StepReply;
use raft_api::Refusal;
use world::net::CallError;

/// The result of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The write was executed, by this attempt or an earlier one. These are its outcomes.
    Written(Vec<Outcome>),
    /// The same for a step.
    Stepped(StepReply),
    /// What shards say about their feeds.
    Feed(Vec<(ShardId, FeedReply)>),
    /// The value that was read.
    Value(Option<Bytes>),
    /// The id of the session that was opened.
    Session(u64),
    /// The session was closed.
    Closed,
    /// The replies to commands of Redis that change nothing.
    Replies(Vec<kv_redis::Reply>),
    /// The size of these replies in bytes: it is above the limit.
    Long(u64),
    /// Keys of a shard, and where the next step of the scan begins.
    Keys {
        /// The keys.
        keys: Vec<Bytes>,
        /// `None`: these were the last.
        next: Option<u64>,
    },
    /// The session refused the write. Its number was not used.
    Refused(Refusal),
    /// The request itself is invalid, or above the feature level. This attempt had no effect.
    Invalid(Failure),
    /// The server refused the write because a disk is nearly full. Its number was not used.
    Full(String),
    /// The attempt did not reach a server that could execute it, or its answer was lost.
    RouteError(RouteError),
}

/// Why an attempt has to be repeated, and what it says about the next one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// The group does not serve the shard.
    #[error("the group does not serve the shard (its configuration is {config})")]
    WrongGroup {
        /// The group's configuration.
        config: ConfigNum,
        /// The group that may serve it.
        owner: Option<GroupId>,
    },
    /// The server is not the leader. The leader's node id and address, if the server knows them.
    #[error("{}", match .0 { Some((node, at)) => format!("the leader is {node} at {at}"), None => "no leader is known".into() })]
    NotLeader(Option<(u64, String)>),
    /// The server or the session cannot accept more requests at the moment.
    #[error("{0}")]
    Busy(&'static str),
    /// A disk is nearly full.
    #[error("{0}")]
    Full(String),
    /// The server cannot say whether the request was executed.
    #[error("the server could not learn whether the request was carried out")]
    Unknown,
    /// The request was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// The request was sent, and no answer arrived.
    #[error("{0}")]
    Silent(String),
    /// The client does not understand the answer.
    #[error("{0}")]
    Unreadable(String),
    /// The client has no configuration yet, so it does not know where to send the request.
    #[error("no configuration is known yet: no controller has answered")]
    NoConfig,
    /// The shard has no owner.
    #[error("shard {shard} belongs to no group in configuration {config}")]
    NoOwner {
        /// The shard.
        shard: ShardId,
        /// The configuration.
        config: ConfigNum,
    },
}

impl RouteError {
    /// True when the attempt certainly has no effect, now or later.
    pub fn harmless(&self) -> bool {
        match self {
            RouteError::WrongGroup { .. }
            | RouteError::NotLeader(_)
            | RouteError::Busy(_)
            | RouteError::Full(_)
            | RouteError::Unreachable(_)
            | RouteError::NoConfig
            | RouteError::NoOwner { .. } => true,
            RouteError::Unknown | RouteError::Silent(_) | RouteError::Unreadable(_) => false,
        }
    }
}

impl Answer {
    /// Classifies the result of a call.
    pub fn of(result: Result<Bytes, CallError>) -> Answer {
        Answer::response(result).map_or_else(|failed| failed, Answer::from)
    }

    /// The server's response in the result of a call, or why there is none.
    pub(crate) fn response(result: Result<Bytes, CallError>) -> Result<Response, Answer> {
        let error = match result {
            Ok(body) => match world::codec::try_decode(&body) {
                Ok(response) => return Ok(response),
                Err(error) => RouteError::Unreadable(format!("unreadable answer: {error}")),
            },
            Err(CallError::TooLarge { size, limit }) => {
                return Err(Answer::Invalid(Failure::Invalid(format!(
                    "the request has {size} bytes, more than a frame may have ({limit})"
                ))));
            }
            // Errors have no address here: the caller reports it with the error.
            Err(CallError::NoAnswer { reason, .. }) => {
                RouteError::Silent(format!("sent, and no answer: {reason}"))
            }
            Err(CallError::NotSent { reason, .. }) => {
                RouteError::Unreachable(format!("not sent: {reason}"))
            }
            Err(CallError::Refused { reason, .. }) => {
                RouteError::Unreachable(format!("refused: {reason}"))
            }
        };
        Err(Answer::RouteError(error))
    }
}

impl From<Response> for Answer {
    fn from(response: Response) -> Answer {
        Answer::RouteError(match response {
            Response::Written(outcomes) => return Answer::Written(outcomes),
            Response::StepReply(stepped) => return Answer::Stepped(stepped),
            Response::Feed(told) => return Answer::Feed(told),
            Response::Value(value) => return Answer::Value(value),
            Response::Replies(replies) => return Answer::Replies(replies),
            Response::Long(bytes) => return Answer::Long(bytes),
            Response::Keys { keys, next } => return Answer::Keys { keys, next },
            Response::Session(id) => return Answer::Session(id),
            Response::Closed => return Answer::Closed,
            Response::Invalid(reason) => return Answer::Invalid(Failure::of_invalid(reason)),
            Response::Full(reason) => return Answer::Full(reason),
            Response::Refused(Refusal::Busy) => {
                RouteError::Busy("the shard cannot hold another session")
            }
            Response::Refused(Refusal::Window) => RouteError::Busy("the session's window is full"),
            Response::Refused(refusal) => return Answer::Refused(refusal),
            Response::WrongGroup { config, owner } => RouteError::WrongGroup { config, owner },
            Response::NotLeader(hint) => RouteError::NotLeader(hint),
            Response::Busy => RouteError::Busy("the server is busy"),
            Response::Unknown => RouteError::Unknown,
            Response::Malformed(reason) => return Answer::Invalid(Failure::too_new(&reason)),
            other @ (Response::Identity { .. }
            | Response::Status(_)
            | Response::Doors { .. }
            | Response::Leader(_)
            | Response::Members(_)
            | Response::Member(_)) => {
                RouteError::Unreadable(format!("an answer to another request: {other:?}"))
            }
        })
    }
}
