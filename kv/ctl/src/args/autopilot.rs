//! Arguments of `autopilot`, `drain`, `group` and `cancel`.

use super::{Json, Override, Wait, With};
use crate::values::parse_lifetime;
use clap::{Args, Subcommand};
use ctrler_client::config::{GroupId, MAX_GROUPS, SHARDS, ShardId};
use startup::{parse_id, within};
use std::time::Duration;

/// `autopilot`
#[derive(Subcommand, Clone, Debug)]
pub enum AutopilotCommand {
    /// Print its settings, its spares, and what it waits for
    Status(With<Json>),
    /// Let it replace members that are gone, spread leaders and balance shards
    #[command(
        after_help = "Settings that are not named stay as they are.\n\nExamples:\n  \
                            kvctl autopilot on\n  kvctl autopilot on --replace-after 5m --keep-spares 2"
    )]
    On(With<Tune>),
    /// Let it only log what it would do
    Dry(With<Tune>),
    /// Stop it; copies and moves that have begun finish
    Off(With<Json>),
    /// Let it keep the leaders of all groups in one zone, while their members there are healthy
    ///
    /// Clients in that zone then wait for fewer round trips between zones. While the zone is down,
    /// members in other zones lead.
    #[command(
        after_help = "Examples:\n  kvctl autopilot prefer eu-west-1a\n  kvctl autopilot prefer --undo"
    )]
    Prefer(With<Prefer>),
    /// Print its decisions with their reasons, the newest last
    Log(With<Log>),
    /// Say that servers and clients have been given the present addresses of the controllers
    ///
    /// Until then it replaces only a minority of them.
    Confirm(With<Json>),
}

/// `autopilot on`, `autopilot dry`
#[derive(Args, Clone, Debug)]
pub struct Tune {
    /// For how long a member may be gone; at least 10s [at first: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse_absence)]
    pub replace_after: Option<Duration>,
    /// Form a group of spares when 70 % of all quotas are used [at first: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub grow: Option<bool>,
    /// Form groups of the spares beyond this number [at first: all]
    #[arg(long, value_name = "N|all", value_parser = parse_kept)]
    pub keep_spares: Option<Kept>,
    /// Do nothing if the autopilot has ever been set; for scripts that run more than once
    #[arg(long)]
    pub if_unset: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// The value of `--keep-spares`. `None`: all.
#[derive(Clone, Copy, Debug)]
pub struct Kept(pub Option<u32>);

/// Five surveys must have missed a member.
fn parse_absence(text: &str) -> Result<Duration, String> {
    let time = Some(parse_lifetime(text)?).filter(|time| time.as_secs() >= 10);
    time.ok_or_else(|| "expected at least 10s".into())
}

fn parse_kept(text: &str) -> Result<Kept, String> {
    match text {
        "all" => Ok(Kept(None)),
        _ => (text.parse().map(Some).map(Kept)).map_err(|_| "expected a number, or all".into()),
    }
}

/// `autopilot prefer`
#[derive(Args, Clone, Debug)]
pub struct Prefer {
    /// What the servers there have as --zone
    #[arg(required_unless_present = "undo")]
    pub zone: Option<String>,
    /// Prefer no zone, and spread the leaders over all machines
    #[arg(long, conflicts_with = "zone")]
    pub undo: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `autopilot log`
#[derive(Args, Clone, Debug)]
pub struct Log {
    /// Number of entries
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = within(1..=1000u32))]
    pub limit: u32,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `drain`
#[derive(Args, Clone, Debug)]
pub struct Drain {
    /// What its servers have as --machine, or else the host in their addresses
    pub machine: String,
    /// Only move its leaders away, and replace none of its members for this time
    #[arg(long = "for", value_name = "TIME", value_parser = parse_lifetime)]
    pub time: Option<Duration>,
    /// End its drain
    #[arg(long, conflicts_with = "time")]
    pub undo: bool,
    /// How to wait, and the output format.
    #[command(flatten)]
    pub wait: Wait,
}

/// `group`
#[derive(Subcommand, Clone, Debug)]
pub enum GroupCommand {
    /// Let the autopilot form new groups of spares, and wait until they have joined
    Add(With<AddGroups>),
}

/// `group add`
#[derive(Args, Clone, Debug)]
pub struct AddGroups {
    /// Number of groups
    #[arg(default_value_t = 1, value_parser = within(1..=MAX_GROUPS as u32))]
    pub count: u32,
    /// Take back the requests for all groups that are not begun
    #[arg(long, conflicts_with = "count")]
    pub undo: bool,
    /// How to wait, and the output format.
    #[command(flatten)]
    pub wait: Wait,
}

/// `cancel`
#[derive(Args, Clone, Debug)]
pub struct Cancel {
    /// Numbers of the shards
    #[arg(value_name = "SHARD", required_unless_present = "to", value_parser = within(0..=SHARDS.end() - 1))]
    pub shards: Vec<ShardId>,
    /// Cancel all moves to this group
    #[arg(long, value_name = "GID", value_parser = parse_id, conflicts_with = "shards")]
    pub to: Option<GroupId>,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

impl AutopilotCommand {
    pub(super) fn common(&self) -> &Override {
        match self {
            Self::Status(with) | Self::Off(with) | Self::Confirm(with) => &with.common,
            Self::On(with) | Self::Dry(with) => &with.common,
            Self::Prefer(with) => &with.common,
            Self::Log(with) => &with.common,
        }
    }
}
