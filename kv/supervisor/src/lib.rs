//! The supervisor of a machine, which `holdfast start` runs. It founds or joins a cluster, and
//! keeps two servers running: a controller and a member, each of which can be a spare.
//!
//! ```text
//!   other supervisors ◀─▶ port ─▶ founding, naming ─▶ MACHINE ─▶ children ─▶ Host
//!                                     (pure)          (synced)       │
//!                                                      setup, upkeep ┴─▶ controllers, groups
//! ```
//!
//! The supervisor syncs each decision before it starts a server for it, or tells another machine.
//! A [`Host`] runs the servers: as processes in `holdfast start`, and as tasks in the simulation.
//! `kv/docs/deploy.md` is the manual, and `kv/docs/founding.md` has the reasons for the rules.

mod address;
mod children;
pub mod founding;
mod host;
mod naming;
mod port;
pub mod record;
mod setup;
mod supervisor;
mod upkeep;

pub use address::{Address, DEFAULT_PORT, Program};
pub use host::{Host, Role, Server, Status};
pub use supervisor::{Options, run};
