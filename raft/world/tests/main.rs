//! The tests of `world`.
//! Asynchronous ones run on real tokio, and again in the simulation.

mod disk_replay;
mod disk_sim;
mod net_budget;
mod net_calls;
mod net_common;
mod net_frames;
mod net_garbage;
mod net_life;
mod net_replies;
mod net_slots;

#[cfg(not(madsim))]
mod disk_faults;
#[cfg(not(madsim))]
mod disk_real;
#[cfg(not(madsim))]
mod files_real;

#[cfg(madsim)]
mod clock_sim;
#[cfg(madsim)]
mod net_sim;
