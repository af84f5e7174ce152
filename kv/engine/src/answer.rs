//! Classifies the result of one attempt to send a request to a server.
//!
//! The server's [`Response`], or the network's error, becomes an [`Answer`]. The retry loops of
//! reads and of write sessions decide by that whether the request is finished or must be retried. A
//! [`RouteError`] also tells the router what to change before the retry, such as the leader.

use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, NO_GROUP, ShardId};
use kv_wire::api::{Outcome, Response};
use kv_wire::feed::FeedReply;
use kv_wire::step::StepReply;
use raft_api::Refusal;
use world::net::CallError;

/// The result of one attempt to send a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The write was executed, by this attempt or an earlier one. These are its outcomes.
    Written(Vec<Outcome>),
    /// The reply to a step, which this attempt or an earlier one has executed, or to a call about a
    /// transaction.
    StepReply(StepReply),
    /// The replies of shards to a request about their feeds.
    Feed(Vec<(ShardId, FeedReply)>),
    /// The value that was read, or `None` if the key does not exist.
    Value(Option<Bytes>),
    /// The id of the session that was opened.
    Session(u64),
    /// The session was closed.
    Closed,
    /// The replies to Redis commands that change nothing.
    Replies(Vec<kv_redis::Reply>),
    /// The replies to a read have this many bytes, which is above the request's limit.
    Long(u64),
    /// One page of a scan of a shard.
    Keys {
        /// The keys of the page.
        keys: Vec<Bytes>,
        /// The cursor of the next page, or `None` if this was the last.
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

/// Why an attempt has to be retried, with what is known about where the next one should go.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// The group does not serve the shard.
    #[error("the group does not serve the shard (its configuration is {config})")]
    WrongGroup {
        /// The number of the configuration that the group is in.
        config: ConfigNum,
        /// The group that may serve the shard instead, if the server knows of one.
        owner: Option<GroupId>,
    },
    /// The server is not the leader. It gives the leader's node id and address if it knows them.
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
    #[error("{}", no_owner(.shard, .config))]
    NoOwner {
        /// The shard without an owner.
        shard: ShardId,
        /// The number of the configuration in which the shard has no owner.
        config: ConfigNum,
    },
}

/// Words [`RouteError::NoOwner`]. Configuration 0 is the one before the first join.
fn no_owner(shard: &ShardId, config: &ConfigNum) -> String {
    match config {
        0 => NO_GROUP.to_owned(),
        _ => format!("shard {shard} belongs to no group in configuration {config}"),
    }
}

impl RouteError {
    /// Whether the attempt certainly has no effect, now or later.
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

    /// Decodes the server's response from the result of a call, or classifies why there is none.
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
            // The address is left out here, because the caller reports it along with the error.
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
            Response::StepReply(reply) => return Answer::StepReply(reply),
            Response::Feed(replies) => return Answer::Feed(replies),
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
            | Response::RedisPorts { .. }
            | Response::Leader(_)
            | Response::Members(_)
            | Response::Member(_)) => {
                RouteError::Unreadable(format!("an answer to another request: {other:?}"))
            }
        })
    }
}
