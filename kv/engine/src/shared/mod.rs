//! The requests that all connections of a server share, so that a command costs only a fraction of
//! a log entry or a quorum round.
//!
//! [`Entries`] batches the writes for each group into one log entry (group commit), and [`Queries`]
//! batches reads and scripts into queries. Bursts, the retry loop and jobs all add to them.

mod entries;
mod forecast;
mod queries;

pub(crate) use entries::{Entries, ShareOutcome};
pub(crate) use queries::{Answers, Queries, request};

use ctrler_client::config::{GroupId, ShardId};
use world::admission::{Class, Work};
use world::clock::{Duration, Instant, now};

/// Work with more time than this is a blocking pop, which must not be given up early: its element
/// would be lost.
pub(crate) const PATIENT: Duration = Duration::from_secs(600);

/// How much time some work has. A shared request has the earliest deadline of the work in it, so
/// only work of one class shares a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimeClass {
    /// At most the timeout of a command.
    Usual,
    /// More than that timeout, as for an `EXEC` whose client gets held-back `QUEUED` replies
    /// meanwhile, and so does not give up.
    Extended,
    /// More than [`PATIENT`].
    Patient,
}

impl TimeClass {
    /// The class of work with this deadline. `timeout` is the timeout of a command.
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
    /// To a group: to its leader, or for reads to its member in this zone.
    Group(GroupId),
}

/// Where one caller's part of a shared request goes.
#[derive(Clone, Copy)]
pub(crate) struct ShardAddress {
    pub(crate) to: Recipient,
    /// One of the shards that the part concerns. The whole request may be addressed to it.
    pub(crate) shard: ShardId,
}

impl Recipient {
    /// The class under which [admission control](crate::overload) counts this kind of work for this
    /// recipient.
    pub(crate) fn class(self, work: Work) -> Class {
        match self {
            Recipient::Here => (work, 0),
            Recipient::Group(group) => (work, group),
        }
    }
}
