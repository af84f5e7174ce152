//! Tests of the programs themselves: real processes on this machine's loopback interface.
//! Each begins with [`machine::turn`], or is listed in [`alone`].
#![allow(
    clippy::disallowed_methods,
    reason = "real processes need the real clock, files and threads"
)]

mod blocked_memory;
mod charges;
mod cluster;
mod golden;
mod golden_features;
mod http;
mod large;
mod load;
mod machine;
mod older;
mod program;
mod secured;

mod access;
mod addresses;
mod allocations;
mod alone;
mod archives;
mod autopilot;
mod backups;
mod bad_input;
mod chains;
mod collections;
mod config_file;
mod connections;
mod ctrler_files;
mod damage;
mod departures;
mod doctor;
mod feeds;
mod first_page;
mod groups;
mod import;
mod indexes;
mod keys;
mod kvctl;
mod logs;
mod memory;
mod messages;
mod monitoring;
mod moves;
mod ops;
mod page;
mod pipelines;
mod readiness;
mod recover;
mod redis;
mod redis_commands;
mod redis_instruments;
mod redis_keys;
mod redis_outage;
mod refusals;
mod released_copies;
mod released_data;
mod replaced;
mod scripts;
mod settings;
mod signals;
#[cfg(target_os = "linux")]
mod start;
mod stops;
mod survival;
#[cfg(target_os = "linux")]
mod threads;
mod tls;
mod transactions;
mod transfers;
mod typed;
mod upgrades;
mod usage;
mod users;
