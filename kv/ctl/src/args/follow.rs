//! The arguments of `follow`.

use super::Json;
use super::inout::{RedisAccess, Url};
use crate::values::parse_time;
use clap::{ArgGroup, Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// `follow`
#[derive(Args, Clone, Debug)]
pub struct Follow {
    /// What to do instead of following.
    #[command(subcommand)]
    pub instead: Option<FollowCommand>,
    /// The Redis.
    #[command(flatten)]
    pub source: Followed,
    /// Directory for what is received and not applied yet; at first that is a whole RDB file
    #[arg(long, default_value = "holdfast-spool", value_name = "DIR")]
    pub spool: PathBuf,
    /// Leave out keys that Holdfast cannot hold, and name them
    #[arg(long)]
    pub skip_bad: bool,
    /// Copy everything again, instead of going on where the last run has stopped
    #[arg(long)]
    pub anew: bool,
    /// The name of PSYNC, if a service has renamed it
    #[arg(long, default_value = "PSYNC", value_name = "NAME")]
    pub psync_command: String,
    /// The format of the progress, a line each second.
    #[command(flatten)]
    pub json: Json,
}

/// The commands under `follow`.
#[derive(Subcommand, Clone, Debug)]
pub enum FollowCommand {
    /// Compare all keys of both sides while they are written; exit with 1 if any differ
    Verify(super::With<Verify>),
    /// Cut over: wait for the last write of the Redis, and stop following
    ///
    /// Needs a clean `follow verify`, and a lag below a second. Afterwards, point the applications
    /// at Holdfast.
    Finish(super::With<Finish>),
    /// Stop following without the Redis; the keys stay as they are, and expire again
    Cancel(super::With<Json>),
}

/// The Redis that is followed.
#[derive(Args, Clone, Debug)]
pub struct Followed {
    /// redis://USER@HOST:PORT, or rediss://… for TLS: a master and its replicas, Sentinels, or
    /// nodes of a cluster. All have the login of the first
    #[arg(required = true, value_name = "URL")]
    pub redis: Vec<Url>,
    /// The login there.
    #[command(flatten)]
    pub access: RedisAccess,
    /// The master that the Sentinels are asked for, if they watch several
    #[arg(long, value_name = "NAME")]
    pub master_name: Option<String>,
    /// File with the password of the Sentinels, if it is not that of the master
    #[arg(long, value_name = "FILE")]
    pub sentinel_password_file: Option<PathBuf>,
    /// A command that the Redis knows by another name, as in its configuration; may be repeated
    #[arg(long, num_args = 2, value_names = ["USUAL", "NAME"])]
    pub rename_command: Vec<String>,
}

/// `follow verify`
#[derive(Args, Clone, Debug)]
pub struct Verify {
    /// The Redis.
    #[command(flatten)]
    pub source: Followed,
    /// Accept that keys which Holdfast cannot hold are missing
    #[arg(long)]
    pub skip_bad: bool,
    /// How long to wait for a copier that does not advance, or for a failover
    #[arg(long, default_value = "60s", value_name = "TIME", value_parser = parse_time)]
    pub wait: Duration,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `follow finish`
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("writers").required(true))]
pub struct Finish {
    /// The Redis.
    #[command(flatten)]
    pub source: Followed,
    /// Make all its servers refuse writes, by min-replicas-to-write; prints how to undo that
    #[arg(long, group = "writers")]
    pub block_writes: bool,
    /// Change nothing there: you have stopped all that writes to it
    #[arg(long, group = "writers")]
    pub writers_stopped: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}
