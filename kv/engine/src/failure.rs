//! Why work has no result. The errors of the Rust client and of the Redis ports are made of this.

use crate::route::RetryReason;
use kv_wire::Outcome;
use kv_wire::execute::{HEAVY, LONG_VALUE, is_heavy};
use kv_wire::step::{Obstacle, SessionKey};
use kv_wire::too_new::{self, TOO_NEW};

/// Why work has no result. All but `Unknown` and `InPart` say that it has had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// It exceeds a limit, or cannot be understood.
    #[error("{0}")]
    Invalid(String),
    /// The feature level of a group is too low for it.
    #[error("{0}")]
    TooNew(String),
    /// It is too much work for one entry or one read.
    #[error("{HEAVY}")]
    TooHeavy,
    /// The value is longer than one answer.
    #[error("{0}")]
    ValueTooLong(String),
    /// The reply has so many bytes, and its caller has room for fewer.
    #[error("the reply has {0} bytes, and there is no room for them")]
    ReplyTooLong(u64),
    /// Its keys are in several hash slots, and must be in one.
    #[error("its keys are in several hash slots")]
    CrossSlot,
    /// A disk is nearly full.
    #[error("{0}")]
    Full(String),
    /// Its route has not taken it.
    #[error("its group has not taken it: {0:?}")]
    Stopped(RetryReason),
    /// The server has no room for it at the moment.
    #[error("the server is busy")]
    Busy,
    /// Its slot is on the way to this group.
    #[error("its slot is being moved to this server")]
    Arriving,
    /// Another server has its slot.
    #[error("slot {slot} is at {address}")]
    Moved {
        /// The slot.
        slot: u32,
        /// The cluster port of that server.
        address: String,
    },
    /// The changes behind a position of a feed are not kept any more.
    #[error("a group has dropped changes that were not fetched yet")]
    Compacted,
    /// Nobody who can carry it out was reached in time.
    #[error("not done in time: {0}")]
    Unavailable(String),
    /// A command before it has used up the time.
    #[error("a command before this one has run out of time")]
    Overdue,
    /// It may or may not have taken effect, and may yet until this session has used up its numbers.
    #[error("the outcome is unknown: {0}")]
    Unknown(String, Option<SessionKey>),
    /// It takes several writes, and one of them has failed so. Others may have taken effect.
    #[error("some of its keys may have changed: {0}")]
    InPart(Box<Failure>),
}

impl Failure {
    /// What a server's reason for an invalid request means. Nothing else reads those words.
    pub fn of_invalid(reason: String) -> Failure {
        match reason {
            _ if reason.starts_with(TOO_NEW) => Failure::TooNew(reason),
            _ if reason.starts_with(LONG_VALUE) => Failure::ValueTooLong(reason),
            _ if reason == HEAVY => Failure::TooHeavy,
            _ => Failure::Invalid(reason),
        }
    }

    /// A [`Failure::TooNew`] that names the way to the higher level.
    pub fn too_new(reason: &str) -> Failure {
        Failure::TooNew(too_new::refusal(reason))
    }

    /// The outcomes of a write that is no step, unless they say that it was too much work.
    pub fn unless_heavy(outcomes: Vec<Outcome>) -> Result<Vec<Outcome>, Failure> {
        match is_heavy(&outcomes) {
            true => Err(Failure::TooHeavy),
            false => Ok(outcomes),
        }
    }

    /// A [`Failure::Unavailable`].
    pub fn unavailable(reason: impl ToString) -> Failure {
        Failure::Unavailable(reason.to_string())
    }

    /// A [`Failure::Unknown`] that no session will resolve.
    pub fn unknown(reason: impl ToString) -> Failure {
        Failure::Unknown(reason.to_string(), None)
    }

    /// That of a write whose entry nobody awaits any more.
    pub(crate) fn server_stops() -> Failure {
        Failure::unknown("the server stops")
    }

    /// A [`Failure::InPart`].
    pub fn in_part(self) -> Failure {
        Failure::InPart(self.into())
    }

    /// Why its route has not taken the work, if another one may.
    pub fn stop(&self) -> Option<RetryReason> {
        match self {
            Failure::Invalid(_) | Failure::ValueTooLong(_) => Some(RetryReason::Limit),
            Failure::TooNew(_) => Some(RetryReason::TooNew),
            Failure::TooHeavy => Some(RetryReason::Heavy),
            Failure::Stopped(stop) => Some(*stop),
            _ => None,
        }
    }

    /// Whether the same request would fail again, because of what it is.
    pub fn is_final(&self) -> bool {
        matches!(
            self,
            Failure::Invalid(_) | Failure::TooNew(_) | Failure::TooHeavy | Failure::ValueTooLong(_)
        )
    }

    /// The same for work that changes nothing, and so has no unknown outcome.
    pub(crate) fn of_a_read(self) -> Failure {
        match self {
            Failure::Unknown(why, _) | Failure::Full(why) => Failure::Unavailable(why),
            other => other,
        }
    }
}

impl From<RetryReason> for Failure {
    fn from(stop: RetryReason) -> Failure {
        Failure::Stopped(stop)
    }
}

impl From<Obstacle> for Failure {
    fn from(obstacle: Obstacle) -> Failure {
        Failure::Stopped(obstacle.into())
    }
}
