//! The questions that clients ask a Sentinel.

use super::base::action::{Local, Remote, Sentinel};
use super::base::row::{Command, command};

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("sentinel", -2, "", (0, 0, 0), "slow", "2.8.4", "sentinel", "A container for the questions to a Sentinel")
        .container(SENTINEL),
];

#[rustfmt::skip]
const SENTINEL: &[Command] = &[
    command("sentinel|ckquorum", 3, "noscript loading stale", (0, 0, 0), "slow connection", "2.8.4", "sentinel", "Count the servers that answer")
        .remote(Remote::Sentinel(Sentinel::Quorum)),
    command("sentinel|get-master-addr-by-name", 3, "noscript loading stale", (0, 0, 0), "slow connection", "2.8.4", "sentinel", "Name a proxy port that works")
        .remote(Remote::Sentinel(Sentinel::Address)),
    command("sentinel|get-primary-addr-by-name", 3, "noscript loading stale", (0, 0, 0), "slow connection", "", "sentinel", "Name a proxy port that works")
        .remote(Remote::Sentinel(Sentinel::Address)),
    command("sentinel|help", 2, "noscript loading stale", (0, 0, 0), "slow connection", "6.2.0", "sentinel", "List the subcommands")
        .local(Local::Help),
    command("sentinel|master", 3, "noscript loading stale", (0, 0, 0), "slow connection", "2.8.4", "sentinel", "Describe a proxy port that works")
        .remote(Remote::Sentinel(Sentinel::Master)),
    command("sentinel|masters", 2, "noscript loading stale", (0, 0, 0), "slow connection", "2.8.4", "sentinel", "Describe that port under each name of the cluster")
        .remote(Remote::Sentinel(Sentinel::Masters)),
    command("sentinel|myid", 2, "noscript loading stale", (0, 0, 0), "slow connection", "6.2.0", "sentinel", "Return this server's id")
        .remote(Remote::Sentinel(Sentinel::MyId)),
    command("sentinel|primaries", 2, "noscript loading stale", (0, 0, 0), "slow connection", "", "sentinel", "Describe that port under each name of the cluster")
        .remote(Remote::Sentinel(Sentinel::Masters)),
    command("sentinel|primary", 3, "noscript loading stale", (0, 0, 0), "slow connection", "", "sentinel", "Describe a proxy port that works")
        .remote(Remote::Sentinel(Sentinel::Master)),
    command("sentinel|replicas", 3, "noscript loading stale", (0, 0, 0), "slow connection", "5.0.0", "sentinel", "Always empty: each proxy port is a master")
        .remote(Remote::Sentinel(Sentinel::Replicas)),
    command("sentinel|sentinels", 3, "noscript loading stale", (0, 0, 0), "slow connection", "2.8.4", "sentinel", "List other servers that can be asked")
        .remote(Remote::Sentinel(Sentinel::Sentinels)),
    command("sentinel|slaves", 3, "noscript loading stale", (0, 0, 0), "slow connection", "2.8.0", "sentinel", "Always empty: each proxy port is a master")
        .remote(Remote::Sentinel(Sentinel::Replicas)),
];
