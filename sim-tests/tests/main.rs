//! The simulated clusters (`--cfg madsim`), and the checks of the source tree.

#[cfg(not(madsim))]
mod docs;
#[cfg(not(madsim))]
mod marks;
#[cfg(not(madsim))]
mod replay_line;
#[cfg(not(madsim))]
mod tidy;

#[cfg(madsim)]
mod campaign;
#[cfg(madsim)]
mod clocks;
#[cfg(madsim)]
mod invariants;
#[cfg(madsim)]
mod kv_scenarios;
#[cfg(madsim)]
mod raft_scenarios;
#[cfg(madsim)]
mod redis;
#[cfg(madsim)]
mod replay;
#[cfg(madsim)]
mod rows;
