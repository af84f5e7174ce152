//! The tests of `world` on real tokio.

mod disk_faults;
mod disk_overlay;
mod disk_real;
mod disk_replay;
mod disk_sim;
mod files_real;
mod net_budget;
mod net_calls;
mod net_common;
mod net_frames;
mod net_garbage;
mod net_life;
mod net_replies;
mod net_slots;
mod threads_real;
