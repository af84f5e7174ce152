//! A running replica: its tasks, its connections to the other members, and the handle for its
//! users.
//!
//! The Raft task (`consensus`) owns the consensus core, the `log_task` the log, and the task in
//! `apply` the state machine with its rows. They send each other the events in `shared`; the
//! front page of this crate draws them.
//!
//! Nothing that blocks runs in the Raft task. A message that promises something about this member's
//! disk leaves only after the log task has reported the write on which it rests.

mod admission;
mod apply;
mod backpressure;
mod bootstrap;
mod consensus;
mod disk_watch;
mod error;
mod handle;
mod handshake;
mod log_task;
mod member_change;
mod members;
mod old_state;
mod options;
mod outgrown;
mod peers;
mod reply_budget;
mod serving;
mod shared;
mod sizes;
mod space;
mod start;
mod status;
#[cfg(test)]
mod test_fixtures;
mod throttle;
mod time_of_day;
mod trace;
mod transfer;
pub mod unsafe_recovery;
mod wire;

pub use error::{ChangeError, Fatal, ProposeError, ReadError, TransferError};
pub use handle::Replica;
pub use options::Options;
pub use raft_api::{MemberChange, Members, ReplicaStatus};
pub use sizes::LEAST_MEMORY;
pub use space::FullDisk;

/// The channel for everything that replicas of one group send each other. Applications that share
/// the port use other channels.
pub const CHANNEL: u8 = 0;
