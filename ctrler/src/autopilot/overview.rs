//! What people are shown of the autopilot. The order of fields is the wire format.

use super::Settings;
use ctrler_client::config::GroupId;
use ctrler_planner::Server;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The autopilot, by the account of the controllers' leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// What an operator has chosen.
    pub settings: Settings,
    /// The servers that have lately asked for a group.
    pub spares: Vec<Spare>,
    /// The servers that were given to a group and have no vote yet: the group, and the address.
    pub copies: Vec<(GroupId, String)>,
    /// The machines that are drained.
    pub drains: Vec<Draining>,
    /// The new groups that were asked for, and are not begun.
    pub wanted_groups: u32,
    /// The new group that has not joined yet.
    pub forming: Option<GroupId>,
    /// Controllers that were replaced since an operator has confirmed their addresses.
    pub unconfirmed: u32,
    /// What the last survey has found.
    pub outlook: Outlook,
    /// The last entries of its log, the oldest first.
    pub log: Vec<Entry>,
    /// The machines run `holdfast start`. Released builds read no longer overview, so only
    /// [`is_supervised`](super::is_supervised) tells this to other processes.
    #[serde(skip)]
    pub is_supervised: bool,
    /// The zone in which the leaders are kept. Likewise, only
    /// [`overview_with_zone`](super::overview_with_zone) tells it.
    #[serde(skip)]
    pub preferred_zone: Option<String>,
}

/// A server that waits for a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spare {
    /// Which one.
    pub server: Server,
    /// It runs the program of the controllers.
    pub is_controller: bool,
    /// Why it cannot be used now.
    pub obstacle: Option<String>,
}

/// A machine that is drained.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draining {
    /// Its name.
    pub machine: String,
    /// When that ends by itself.
    pub ends_in: Option<Duration>,
    /// The groups that are not done with it. `None`: no survey has looked yet.
    pub groups: Option<Vec<GroupId>>,
}

/// What a survey has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// The members that nobody hears: group, address, and the time that counts so far.
    pub missing: Vec<(GroupId, String, Duration)>,
    /// What should be done, and cannot be.
    pub waits: Vec<Waiting>,
}

/// Why nothing is done for a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// The group; 0 for the controllers.
    pub group: GroupId,
    /// One word for programs.
    pub cause: String,
    /// The same for people.
    pub text: String,
}

/// A decision or an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When it was made, in milliseconds since 1970.
    pub unix_ms: i64,
    /// The group that it concerns.
    pub group: Option<GroupId>,
    /// What is done, as one word for programs.
    pub action: String,
    /// Why, likewise.
    pub reason: String,
    /// Both for people.
    pub text: String,
    /// It was only logged.
    pub is_dry: bool,
}
