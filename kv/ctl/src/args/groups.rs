//! The arguments of the commands that show and change groups and their shards.

use super::{GroupSpec, Json};
use crate::values::{parse_time, whole_seconds};
use clap::Args;
use clap::builder::FalseyValueParser;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use startup::{parse_id, within};
use std::time::Duration;

/// `join`
#[derive(Args, Clone, Debug)]
pub struct Join {
    /// Number of a group and the addresses of all its members
    #[arg(required = true, value_name = "GID=HOST:PORT,…")]
    pub groups: Vec<GroupSpec>,
    /// Skip groups that have ever joined, also those that have left since; for scripts that run
    /// more than once
    #[arg(long, env = "KV_IF_ABSENT", value_parser = FalseyValueParser::new())]
    pub if_absent: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `leave`
#[derive(Args, Clone, Debug)]
pub struct Leave {
    /// Numbers of the groups
    #[arg(required = true, value_name = "GID", value_parser = parse_id)]
    pub groups: Vec<GroupId>,
    /// Do not wait until the groups have handed over their data
    #[arg(long, env = "KV_NO_WAIT", value_parser = FalseyValueParser::new())]
    pub no_wait: bool,
    /// Stop waiting after this time; the groups still leave. (--timeout limits one request to the
    /// controllers)
    #[arg(long, value_name = "TIME", value_parser = whole_seconds(31_536_000))]
    pub wait: Option<u64>,
    /// Allow the last group to leave; no shard is served until another group joins
    #[arg(long)]
    pub last: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `move`
#[derive(Args, Clone, Debug)]
pub struct Move {
    /// Number of the shard, from 0
    #[arg(value_parser = within(0..=ctrler_client::config::SHARDS.end() - 1))]
    pub shard: ShardId,
    /// Number of the group
    #[arg(value_name = "GID", value_parser = parse_id)]
    pub group: GroupId,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `unpin`
#[derive(Args, Clone, Debug)]
pub struct Unpin {
    /// Number of the shard, from 0
    #[arg(value_parser = within(0..=ctrler_client::config::SHARDS.end() - 1))]
    pub shard: ShardId,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `transfer`
#[derive(Args, Clone, Debug)]
pub struct Transfer {
    /// Number of the group; 0: the controllers
    #[arg(value_parser = within(0..=GroupId::MAX), required_unless_present = "balance")]
    pub group: Option<GroupId>,
    /// Number of the new leader in the group [default: the member that lacks the least]
    #[arg(long, value_name = "NODE", value_parser = within(1..=u64::MAX))]
    pub to: Option<u64>,
    /// Spread the leaders of all groups evenly over the machines, by the host names of the members
    #[arg(long, conflicts_with_all = ["group", "to"])]
    pub balance: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `query`
#[derive(Args, Clone, Debug)]
pub struct Query {
    /// Number of the configuration, from 0 [default: the newest]
    #[arg(value_parser = within(0..=ConfigNum::MAX))]
    pub num: Option<ConfigNum>,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `status`
#[derive(Args, Clone, Debug)]
pub struct Status {
    /// The output format.
    #[command(flatten)]
    pub json: Json,
    /// Repeat until Ctrl-C, every 2 s unless TIME says otherwise
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "2", value_parser = parse_time)]
    pub watch: Option<Duration>,
    /// Print the size and the load of each shard instead, the busiest first
    #[arg(long)]
    pub shards: bool,
    /// Print the hottest and the largest keys instead; that reads the head of every key
    #[arg(long, conflicts_with = "shards")]
    pub keys: bool,
}
