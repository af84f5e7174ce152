//! Tests of Holdfast as a whole: simulated clusters under faults, and the checks and reports that
//! belong to them. `sim-tests/docs` explains how to use all this; this page is a map.
//!
//! # Two builds
//!
//! The crate is built twice. With `--cfg madsim` it contains the simulated world (`sim`) and the
//! tests that run in it. Without, it contains the runner, which builds these tests and runs
//! them. Modules of plain data and pure functions belong to both builds.
//!
//! # Simulated clusters (`--cfg madsim`)
//!
//! - `sim`: clusters with simulated machines, disks, networks and clients; the invariants, which
//!   judge every event that the servers report; and the execution of campaign plans.
//! - `configs`: checks that each shard configuration is a correct successor of the last one.
//!
//! # Shared by both builds
//!
//! - [`campaign`]: plans of random faults as plain data: the kinds of faults, how a seed draws
//!   them, the record of a run, and the coverage marks that runs must hit.
//! - [`history`] and [`linear`]: the operations of the clients, and the linearizability checker
//!   that judges them. [`digest`] keeps long values out of its states. [`keyspace`] judges all that
//!   a crowd of clients sees.
//! - [`report`]: everything about a failing run: the command that replays it, a minimised plan, the
//!   timeline, and the first difference between two runs.
//!
//! # The runner
//!
//! - [`runner`]: builds the tests of the simulation and runs each in its own process. `cargo test`
//!   (the target `simulation`), the sweep and the kill matrix use it. [`packages`] lists the
//!   packages.
//!
//! Beside this crate are `explore` (exhaustive searches), `tools` (the sweep, the kill matrix and
//! upgrades of real servers) and `trial` (measurements of real servers).
//!
//! # How a failure travels
//!
//! ```text
//! seed -> campaign::draw -> Plan -> sim::campaign -> Record -> report::minimise -> report::failure
//!                                        |                                          (files, command)
//!                             invariants, linear::check
//! ```

pub mod campaign;
#[cfg(madsim)]
pub mod configs;
pub mod digest;
pub mod history;
pub mod keyspace;
pub mod linear;
#[cfg(any(madsim, test))]
#[cfg_attr(not(madsim), allow(dead_code, reason = "its users are simulated"))]
mod log_model;
#[cfg(not(madsim))]
pub mod packages;
pub mod report;
#[cfg(not(madsim))]
pub mod runner;
#[cfg(madsim)]
pub mod sim;

/// The allocator of the servers' own programs. Simulations allocate all the time, and are faster
/// with it, too.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
