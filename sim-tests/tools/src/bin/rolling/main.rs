//! Upgrades a cluster of real processes under load, and checks the history of its clients.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes need the real clock and threads"
)]

mod cluster;
mod load;
mod old_commands;
mod old_kvctl;
mod upgrade;

use clap::Parser;
use cluster::{Access, Cluster};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;

/// Upgrades a cluster on this machine from one build to another, under load
///
/// Every server goes forward, back and forward again, one at a time. From a release before the
/// previous one there is no way back: all servers are killed, and some again while the new build
/// converts.
#[derive(Parser)]
#[command(name = "rolling")]
struct Arguments {
    /// Directory with kv, ctrler and kvctl of a release
    old: PathBuf,
    /// Directory with those of a later build
    new: PathBuf,
    /// Directory with the programs of 0.4.0, which create the cluster; it then stays at level 4
    /// under OLD
    #[arg(long, value_name = "DIR", conflicts_with = "host")]
    created_by: Option<PathBuf>,
    /// Address on which the servers listen; beyond loopback, use a network namespace
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST)]
    host: Ipv4Addr,
    /// Whom the servers let in
    #[arg(long, value_enum, default_value_t = Access::Local, requires = "host")]
    access: Access,
    /// The servers listen at the 23 ports above this one
    #[arg(long, default_value_t = 11_400, value_parser = clap::value_parser!(u16).range(1024..65_000))]
    port: u16,
    /// Where a directory for the servers' data and logs is made; it stays after a failure
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

/// The error says why the run has failed.
type Result<T = ()> = std::result::Result<T, String>;

fn main() -> ExitCode {
    let args = Arguments::parse();
    let dir = args.data.join(format!("rolling-{}", std::process::id()));
    let outcome = Cluster::new(args, dir.clone()).and_then(|c| {
        upgrade::run(c).map_err(|why| format!("{why}\ndata and logs: {}", dir.display()))
    });
    match outcome {
        Ok(()) => {
            let _ = std::fs::remove_dir_all(dir);
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}
