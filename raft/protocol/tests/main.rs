//! The tests of the consensus core.

mod bootstrap;
mod durability;
mod failover;
mod flow;
mod leases;
mod malformed;
mod membership;
mod paper;
mod purity;
mod reads;
mod snapshots;
mod support;
mod transcripts;
mod transfer;
mod walk;
mod wire;
