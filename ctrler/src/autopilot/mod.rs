//! Repairs, grows and balances the cluster. `kv/docs/autopilot.md` is its manual, and the crate
//! [`ctrler_planner`] makes its decisions.
//!
//! ```text
//!   operators, spares ─▶ desk ─┐                ┌─▶ groups: admit, remove a learner, hand over
//!                              ├─▶ the log ─▶ pilot
//!   servers ─▶ survey ─▶ plan ─┘
//! ```
//!
//! The leader of the controllers runs it. A decision is committed before anybody acts on it, and
//! only behind the state that its author has read.

mod agent;
mod desk;
mod overview;
mod pilot;
pub mod spare;
mod state;
mod survey;
mod words;

pub use agent::{Change, answer_as_member};
pub use ctrler_planner::{Copy, Server};
pub(crate) use desk::Desk;
pub use overview::{Draining, Entry, Outlook, Overview, Spare, Waiting};
pub use state::{Mode, Order, Settings, Tuning};

use ctrler_client::{Client, ClientError};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The channel of a server's port that takes [`Request`]s.
pub const CHANNEL: u8 = 8;

/// The feature level from which [`Order::Supervise`] is taken, and groups grow by it.
pub const SUPERVISION_LEVEL: u32 = 6;
/// The feature level from which [`Order::PreferZone`] is taken.
pub const PREFERENCE_LEVEL: u32 = 6;

/// A call on [`CHANNEL`]. The order of variants and fields is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// To the leader of the controllers: asks for the [`Overview`], with so many entries.
    Overview(u32),
    /// To the same: carries out an order, once for each number.
    Order(u64, Order),
    /// To the same: a spare asks for a group. `true`: it is a controller.
    Offer(Server, bool),
    /// To the leader of the group with this number.
    Change(u64, Change),
    /// To the leader of the controllers: asks for [`Overview::is_supervised`].
    IsSupervised,
    /// To the same: asks for [`Overview::preferred_zone`].
    PreferredZone,
}

impl Request {
    /// The request in words, if it changes the cluster.
    pub fn audited(&self) -> Option<String> {
        match self {
            Request::Overview(_)
            | Request::Offer(..)
            | Request::IsSupervised
            | Request::PreferredZone => None,
            Request::Order(_, order) => Some(format!("autopilot: {}", words::order(order))),
            Request::Change(group, change) => Some(change.audited(*group)),
        }
    }
}

/// Reads the overview with so many of the last entries.
pub async fn overview(
    ctrlers: &Client,
    entries: u32,
    deadline: Duration,
) -> Result<Overview, ClientError> {
    let request = Request::Overview(entries);
    (ctrlers.call_leader(CHANNEL, &request, false, deadline)).await
}

/// Like [`overview`], and with the preferred zone.
pub async fn overview_with_zone(
    ctrlers: &Client,
    entries: u32,
    deadline: Duration,
) -> Result<Overview, ClientError> {
    let zone = ctrlers.call_leader(CHANNEL, &Request::PreferredZone, false, deadline);
    let (rest, zone) = tokio::join!(overview(ctrlers, entries, deadline), zone);
    let preferred_zone = match zone {
        // A controller of 0.5.0 does not know the request.
        Err(ClientError::Invalid(_)) => None,
        zone => zone?,
    };
    Ok(Overview {
        preferred_zone,
        ..rest?
    })
}

/// Whether the machines run `holdfast start`. Without an answer, they do not.
pub async fn is_supervised(ctrlers: &Client, deadline: Duration) -> bool {
    let answer = ctrlers.call_leader(CHANNEL, &Request::IsSupervised, false, deadline);
    answer.await.unwrap_or(false)
}

/// Gives an order. It is carried out at most once.
pub async fn order(ctrlers: &Client, order: Order, deadline: Duration) -> Result<(), ClientError> {
    let request = Request::Order(world::random::random_u64(), order);
    (ctrlers.call_leader(CHANNEL, &request, true, deadline)).await
}
