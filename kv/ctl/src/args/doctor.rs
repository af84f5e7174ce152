//! The arguments of `doctor`.

use super::Json;
use crate::values::parse_lifetime;
use clap::Args;
use kv_admin::diagnosis::Check;
use std::time::Duration;

/// `doctor`
#[derive(Args, Clone, Debug)]
pub struct Doctor {
    /// Checks whose findings are accepted: they are not printed, and do not count for the exit code
    #[arg(
        long,
        env = "KV_DOCTOR_IGNORE",
        value_name = "CHECK,…",
        value_delimiter = ','
    )]
    pub(crate) ignore: Vec<Check>,
    /// Report a last backup that is older, such as 12h or 7d [default: 2d; no limit for a cluster
    /// that listens on loopback only]
    #[arg(long, env = "KV_DOCTOR_MAX_BACKUP_AGE", value_name = "TIME", value_parser = parse_lifetime)]
    pub(crate) max_backup_age: Option<Duration>,
    #[command(flatten)]
    pub(crate) json: Json,
}
