//! Migrations of shards between groups: named schedules, and a random walk.
//!
//! The state machines and the decisions of the mover (`kv_machine::plan`) are real. The network,
//! the controllers and the consensus within a group are models (`world`, `group`).

mod ages;
mod catch_up;
mod chunks;
mod client;
mod cluster;
mod collections;
mod copy_passes;
mod cuts;
mod feeds;
mod group;
mod known_bugs;
mod late;
mod levels;
mod lists;
mod locks;
mod plain;
mod questions;
mod quota;
mod rules;
mod shares;
mod staging;
mod step_writes;
mod steps;
mod tasks;
mod walk;
mod world;
