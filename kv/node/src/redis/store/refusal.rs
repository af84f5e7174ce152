//! Why a command has no result, and how each reason is put to a Redis client.
//!
//! Clients act on the first word of an error: after `MOVED`, `TRYAGAIN` and `CLUSTERDOWN` they send
//! the command again. Only a command that had no effect may get one of these.

use super::kind::Kind;
use crate::redis::routing::NOT_COMMITTED;
use bytes::Bytes;
use kv_client::WriteError;
use kv_client::api::Response;
use kv_client::execute::HEAVY;
use kv_client::route::Stop;
use kv_redis::Reply;

/// Why a command has no result. All but [`Refusal::Unknown`] say that it had no effect.
#[derive(Clone)]
pub(super) enum Refusal {
    /// It exceeds a limit, or cannot be understood.
    Invalid(String),
    /// The feature level of a group is too low for it.
    TooNew(String),
    /// It is too much work for a group's own turn.
    Heavy,
    /// Its keys are in several slots.
    CrossSlot,
    /// A disk is nearly full.
    Full(String),
    /// The server has no room for it at the moment.
    Busy,
    /// Its slot is on the way to this group.
    Arriving,
    /// The cluster port at this address serves its slot.
    Moved { slot: u32, address: String },
    /// Nobody who can carry it out was reached in time.
    Unavailable(String),
    /// A command before it has used up the time.
    Overdue,
    /// It may or may not have taken effect.
    Unknown(String),
}

const UNAVAILABLE: &str = "UNAVAILABLE the command was not carried out: ";

/// Whether a reply of the proxy port is that to [`Refusal::Unavailable`].
pub(in crate::redis) fn is_unavailable(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(UNAVAILABLE))
}

impl Refusal {
    /// The error that a client of a port gets.
    pub(super) fn reply(self, kind: Kind) -> Reply {
        Reply::Error(match self {
            Refusal::Invalid(reason) | Refusal::TooNew(reason) => return Reply::error(reason),
            Refusal::Heavy => return Reply::error(HEAVY),
            Refusal::CrossSlot => "CROSSSLOT Keys in request don't hash to the same slot".into(),
            Refusal::Full(reason) => format!("MISCONF {reason}"),
            Refusal::Busy => "TRYAGAIN The server is busy".into(),
            Refusal::Arriving => "TRYAGAIN The slot is being moved to this server".into(),
            // Clients split the address at its last colon, and take brackets for a part of the
            // host's name.
            Refusal::Moved { slot, address } => {
                format!("MOVED {slot} {}", address.replace(['[', ']'], ""))
            }
            Refusal::Unavailable(reason) => match kind {
                Kind::Cluster => format!("CLUSTERDOWN {reason}"),
                // After a word of Redis Cluster, clients send a whole pipeline again, with the
                // commands that were carried out.
                Kind::Proxy => format!("{UNAVAILABLE}{reason}"),
            },
            Refusal::Overdue => {
                let reason = "a command before this one has run out of time";
                return Refusal::unavailable(reason).reply(kind);
            }
            Refusal::Unknown(reason) => {
                format!("UNKNOWN the command may or may not have taken effect: {reason}")
            }
        })
    }

    /// Why its route has not taken the command, if another one may.
    pub(super) fn stop(&self) -> Option<Stop> {
        match self {
            Refusal::Invalid(_) => Some(Stop::Limit),
            Refusal::TooNew(_) => Some(Stop::TooNew),
            Refusal::Heavy => Some(Stop::Heavy),
            _ => None,
        }
    }

    /// The same for a command with these keys. Below level 3 they must be in one slot.
    pub(super) fn of<'a>(self, keys: impl IntoIterator<Item = &'a Bytes>) -> Refusal {
        match self {
            Refusal::TooNew(_) if keys.into_iter().nth(1).is_some() => Refusal::CrossSlot,
            other => other,
        }
    }

    pub(super) fn unavailable(reason: impl ToString) -> Refusal {
        Refusal::Unavailable(reason.to_string())
    }
}

/// An answer of this server that has no result, and names no other server.
impl From<Response> for Refusal {
    fn from(response: Response) -> Refusal {
        match response {
            Response::Busy => Refusal::Busy,
            Response::Full(reason) => Refusal::Full(reason),
            Response::Invalid(reason) => WriteError::Invalid(reason).into(),
            Response::Malformed(reason) => Refusal::TooNew(kv_client::older::refusal(&reason)),
            Response::Unknown => Refusal::Unknown(NOT_COMMITTED.into()),
            other => Refusal::Invalid(format!("unexpected answer {other:?}")),
        }
    }
}

impl From<WriteError> for Refusal {
    fn from(error: WriteError) -> Refusal {
        let stop = error.stop();
        match error {
            WriteError::Invalid(reason) => match stop {
                Some(Stop::TooNew) => Refusal::TooNew(reason),
                Some(Stop::Heavy) => Refusal::Heavy,
                _ => Refusal::Invalid(reason),
            },
            WriteError::Full(reason) => Refusal::Full(reason),
            WriteError::Unavailable(reason) => Refusal::Unavailable(reason),
            WriteError::Unknown(reason) => Refusal::Unknown(reason),
        }
    }
}

/// The reply to a command of several writes, one of which has failed with this error.
pub(in crate::redis) fn in_part(error: &Reply) -> Reply {
    let Reply::Error(reason) = error else {
        return error.clone();
    };
    let reason = reason.strip_prefix("UNKNOWN ").unwrap_or(reason);
    Reply::Error(format!(
        "UNKNOWN the command may have changed some of its keys: {reason}"
    ))
}

/// The reply of the cluster port to keys of several slots.
pub(in crate::redis) fn cross_slot() -> Reply {
    Refusal::CrossSlot.reply(Kind::Cluster)
}
