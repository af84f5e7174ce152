//! The tests of `world` in the simulation.

mod clock_sim;
mod disk_replay;
mod disk_sim;
mod disk_split;
mod net_budget;
mod net_calls;
mod net_common;
mod net_frames;
mod net_garbage;
mod net_life;
mod net_replies;
mod net_sim;
mod net_slots;
