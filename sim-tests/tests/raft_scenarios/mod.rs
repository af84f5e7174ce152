//! Raft scenarios on one group of real replicas: those of MIT 6.5840, bugs of earlier
//! implementations, and faults of disks and networks.

mod agreement;
mod bootstrap;
mod catch_up;
mod churn;
mod common;
mod compaction;
mod damage;
mod deaf;
mod disks;
mod elections;
mod figure8;
mod known_bugs;
mod leases;
mod persistence;
mod snapshots;
mod stops;
