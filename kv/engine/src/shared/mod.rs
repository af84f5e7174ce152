//! The requests that all callers of a server share: one entry and one query at a time for each
//! group.

mod entries;
mod queries;

pub(crate) use entries::{Carried, Entries};
pub(crate) use queries::{Queries, request};

use ctrler_client::config::GroupId;
use std::time::Duration;

/// Work with more time than this is a blocking pop, whose element is lost if it gives up.
pub(crate) const PATIENT: Duration = Duration::from_secs(600);

/// Where shared requests go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum To {
    /// To this server's replica, without a session.
    Here,
    /// To the leader of a group.
    Group(GroupId),
}
