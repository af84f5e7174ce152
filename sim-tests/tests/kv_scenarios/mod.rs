//! Scenarios of whole clusters: controllers, groups and clients. Those of one Raft group are in
//! `raft_scenarios`.

mod autopilot;
mod backups;
mod cancels;
mod challenges;
mod controllers;
mod disks;
mod failover;
mod finding;
mod first_release;
mod founder;
mod many_groups;
mod members;
mod moves;
mod one_group;
mod power;
mod quota;
mod removals;
mod rounds;
mod scale;
mod sick;
mod transactions;
mod upgrades;
mod users;
