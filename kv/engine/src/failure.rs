//! [`Failure`] is the engine's error type. Every route returns it. The engine retries some failures
//! on another route, and the Rust client and the Redis ports turn the rest into their own errors.

use crate::route::RetryReason;
use kv_wire::Outcome;
use kv_wire::execute::{HEAVY, LONG_VALUE, is_heavy};
use kv_wire::step::{Obstacle, SessionKey};
use kv_wire::too_new::{self, TOO_NEW};

/// Why a command or request has no result. Every variant but [`Failure::Unknown`] and
/// [`Failure::InPart`] guarantees that it has had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The request exceeds a limit, or cannot be understood.
    #[error("{0}")]
    Invalid(String),
    /// The feature level of a group is too low for the request.
    #[error("{0}")]
    TooNew(String),
    /// The request is too much work for one log entry or one read.
    #[error("{HEAVY}")]
    TooHeavy,
    /// The value does not fit into one answer.
    #[error("{0}")]
    ValueTooLong(String),
    /// The reply has this many bytes, which exceeds the caller's budget.
    #[error("the reply has {0} bytes, and there is no room for them")]
    ReplyTooLong(u64),
    /// The command's keys are in several hash slots, and must be in one.
    #[error("its keys are in several hash slots")]
    CrossSlot,
    /// A disk is nearly full.
    #[error("{0}")]
    Full(String),
    /// The route has not executed the work, for this reason. It may be retried on another route.
    #[error("its group has not taken it: {0:?}")]
    Retry(RetryReason),
    /// The server has no room for the request at the moment.
    #[error("the server is busy")]
    Busy,
    /// The command's hash slot is being moved to this group.
    #[error("its slot is being moved to this server")]
    Arriving,
    /// Another server has the command's hash slot.
    #[error("slot {slot} is at {address}")]
    Moved {
        /// The hash slot to name in the redirection.
        slot: u32,
        /// The address of the other server's cluster port.
        address: String,
    },
    /// A feed no longer keeps the changes after the reader's position.
    #[error("a group has dropped changes that were not fetched yet")]
    Compacted,
    /// No server that could execute the request was reached in time.
    #[error("not done in time: {0}")]
    Unavailable(String),
    /// An earlier command of the same pipeline has used up the time.
    #[error("a command before this one has run out of time")]
    Overdue,
    /// The write may or may not have taken effect. If a session is named, the write may still take
    /// effect until that session has settled the requests that it has sent.
    #[error("the outcome is unknown: {0}")]
    Unknown(String, Option<SessionKey>),
    /// The command takes several writes, and one of them has failed like this. The others may have
    /// taken effect.
    #[error("some of its keys may have changed: {0}")]
    InPart(Box<Failure>),
}

impl Failure {
    /// Classifies the text with which a server has refused a request as invalid. Other code uses
    /// the variant, and does not parse the text.
    pub fn of_invalid(reason: String) -> Failure {
        match reason {
            _ if reason.starts_with(TOO_NEW) => Failure::TooNew(reason),
            _ if reason.starts_with(LONG_VALUE) => Failure::ValueTooLong(reason),
            _ if reason == HEAVY => Failure::TooHeavy,
            _ => Failure::Invalid(reason),
        }
    }

    /// Makes a [`Failure::TooNew`] whose text explains how to reach the higher level.
    pub fn too_new(reason: &str) -> Failure {
        Failure::TooNew(too_new::refusal(reason))
    }

    /// Passes on the outcomes of a plain write, or fails with [`Failure::TooHeavy`] if they say
    /// that it was too much work.
    pub fn unless_heavy(outcomes: Vec<Outcome>) -> Result<Vec<Outcome>, Failure> {
        match is_heavy(&outcomes) {
            true => Err(Failure::TooHeavy),
            false => Ok(outcomes),
        }
    }

    /// Makes a [`Failure::Unavailable`].
    pub fn unavailable(reason: impl ToString) -> Failure {
        Failure::Unavailable(reason.to_string())
    }

    /// Makes a [`Failure::Unknown`] that no session will resolve.
    pub fn unknown(reason: impl ToString) -> Failure {
        Failure::Unknown(reason.to_string(), None)
    }

    /// The failure of a write whose log entry nobody awaits any more, because the server is
    /// stopping.
    pub(crate) fn server_stops() -> Failure {
        Failure::unknown("the server stops")
    }

    /// Wraps this failure in a [`Failure::InPart`].
    pub fn in_part(self) -> Failure {
        Failure::InPart(self.into())
    }

    /// The reason for a retry on another route, or `None` if no other route can help.
    pub fn retry_reason(&self) -> Option<RetryReason> {
        match self {
            Failure::Invalid(_) | Failure::ValueTooLong(_) => Some(RetryReason::Limit),
            Failure::TooNew(_) => Some(RetryReason::TooNew),
            Failure::TooHeavy => Some(RetryReason::Heavy),
            Failure::Retry(reason) => Some(*reason),
            _ => None,
        }
    }

    /// Whether the failure lies in the request itself, so that the same request would fail again.
    pub fn is_final(&self) -> bool {
        matches!(
            self,
            Failure::Invalid(_) | Failure::TooNew(_) | Failure::TooHeavy | Failure::ValueTooLong(_)
        )
    }

    /// Adapts this failure to work that changes nothing. Such work has no unknown outcome and
    /// stores nothing, so `Unknown` and `Full` become `Unavailable`.
    pub(crate) fn of_a_read(self) -> Failure {
        match self {
            Failure::Unknown(why, _) | Failure::Full(why) => Failure::Unavailable(why),
            other => other,
        }
    }
}

impl From<RetryReason> for Failure {
    fn from(reason: RetryReason) -> Failure {
        Failure::Retry(reason)
    }
}

impl From<Obstacle> for Failure {
    fn from(obstacle: Obstacle) -> Failure {
        Failure::Retry(obstacle.into())
    }
}
