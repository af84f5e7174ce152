//! The requests that all callers of a server share: one entry and one query at a time for each
//! group.

mod entries;
mod queries;

pub(crate) use entries::{Entries, ShareOutcome};
pub(crate) use queries::{Answers, Queries, request};

use ctrler_client::config::GroupId;
use world::admission::{Class, Work};
use world::clock::{Duration, Instant, now};

/// Work with more time than this is a blocking pop, whose element is lost if it gives up.
pub(crate) const PATIENT: Duration = Duration::from_secs(600);

/// How much time some work has. A shared request has the time of its most hurried owner, so only
/// work of one class shares a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimeClass {
    /// The timeout of a command.
    Usual,
    /// More, as for a transaction whose client is kept waiting.
    Extended,
    /// More than [`PATIENT`].
    Patient,
}

impl TimeClass {
    /// The class of work with a deadline. `timeout` is that of a command.
    pub(crate) fn of(deadline: Instant, timeout: Duration) -> TimeClass {
        match deadline.saturating_duration_since(now()) {
            left if left > PATIENT => TimeClass::Patient,
            left if left > timeout => TimeClass::Extended,
            _ => TimeClass::Usual,
        }
    }
}

/// Where shared requests go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipient {
    /// To this server's replica, without a session.
    Here,
    /// To the leader of a group.
    Group(GroupId),
}

impl Recipient {
    /// The class of [admission control](crate::overload) that the requests of a kind have there.
    pub(crate) fn class(self, work: Work) -> Class {
        match self {
            Recipient::Here => (work, 0),
            Recipient::Group(group) => (work, group),
        }
    }
}
