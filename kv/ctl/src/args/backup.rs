//! The arguments of `backup` and `restore`.

use super::Json;
use crate::values::parse_time;
use clap::{ArgGroup, Args, Subcommand};
use kv_machine::backup::MAX_HOLD_MS;
use startup::{parse_size, within};
use std::ffi::OsString;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

/// `backup`
#[derive(Args, Clone, Debug)]
pub struct Backup {
    /// What to do instead of taking a backup.
    #[command(subcommand)]
    pub instead: Option<BackupCommand>,
    /// An empty directory, which is created if absent; or that of an unfinished backup
    #[arg(required = true)]
    pub dir: Option<PathBuf>,
    /// Write into a new directory in DIR, named by the time, and then keep only the newest N there
    #[arg(long, value_name = "N", value_parser = within(1..=100_000u32))]
    pub rotate: Option<u32>,
    /// Let writes go on after this time, up to 2s, and try again if not all groups held by then
    #[arg(long, default_value = "200ms", value_name = "TIME", value_parser = parse_hold)]
    pub max_hold: Duration,
    /// The limit of the speed.
    #[command(flatten)]
    pub rate: Rate,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// The commands under `backup`.
#[derive(Subcommand, Clone, Debug)]
pub enum BackupCommand {
    /// Read all of a backup and check it; exit with 1 and name the place if it is damaged
    ///
    /// Needs no cluster.
    Verify(Verify),
}

/// `backup verify`
#[derive(Args, Clone, Debug)]
pub struct Verify {
    /// The directory of the backup
    pub dir: PathBuf,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `restore`
#[derive(Args, Clone, Debug)]
pub struct Restore {
    /// The directory of the backup
    pub dir: PathBuf,
    /// Which keys, and how fast.
    #[command(flatten)]
    pub how: Restoring,
}

/// The flags of a restore.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("selection").multiple(true))]
pub struct Restoring {
    /// Restore only the keys that begin with this, any bytes, into a cluster that may be in use
    #[arg(long, group = "selection")]
    pub prefix: Option<OsString>,
    /// Restore only this key; it may be given several times, and with --prefix
    #[arg(long = "key", value_name = "KEY", group = "selection")]
    pub keys: Vec<OsString>,
    /// Restore only keys of this database [default: all]
    #[arg(long, value_name = "N", group = "selection", value_parser = within(0..=15u8))]
    pub db: Option<u8>,
    /// With --prefix, --key or --db: leave keys that exist as they are
    #[arg(long, requires = "selection")]
    pub keep_existing: bool,
    /// Change nothing, and print what would be created and overwritten
    #[arg(long)]
    pub dry_run: bool,
    /// The limit of the speed.
    #[command(flatten)]
    pub rate: Rate,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// The limit of the speed.
#[derive(Args, Clone, Copy, Debug)]
pub struct Rate {
    /// Most bytes of keys and values per second, as in 512K, 1G; 0 is no limit
    #[arg(long, default_value = "64M", value_name = "SIZE", value_parser = parse_size)]
    rate: u64,
}

impl Rate {
    pub(crate) fn limit(self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.rate)
    }
}

pub(super) fn parse_hold(text: &str) -> Result<Duration, String> {
    let time = parse_time(text).ok();
    time.filter(|time| *time <= Duration::from_millis(MAX_HOLD_MS))
        .ok_or_else(|| format!("expected a time such as 500ms, from 1ms to {MAX_HOLD_MS}ms"))
}
