//! A running replica: its tasks, its connections to the other members, and the handle for its
//! users.
//!
//! | module | what it owns | how the others reach it |
//! |---|---|---|
//! | `consensus` | the Raft task, with the consensus core | `RaftHandle` |
//! | `log_task` | the log on disk | `LogHandle` |
//! | `apply` | the state machine with its rows | `ApplyHandle` |
//! | `members` | the members, and this one's identity | `Roster`, `IdentityFile`, `Standing` |
//! | `snapshot` | transfers of the state | `Transfers` |
//! | `flow` | the limits for commands, messages and replies | `Flow` |
//! | `net` | the connections to the other members | `Peers`, `Clocks` |
//! | `space` | what is known of free disk space | `Space` |
//! | `health` | which disks of the group are full, hang or are slow | `Vitals` |
//!
//! `shared` bundles the handles, and `start` spawns the tasks. The front page of this crate draws
//! what they send each other.
//!
//! Nothing that blocks runs in the Raft task. A message that promises something about this member's
//! disk leaves only after the log task has reported the write on which it rests.

mod apply;
mod consensus;
mod error;
mod flow;
mod handle;
mod health;
mod leases;
mod lifecycle;
mod log_task;
mod measured;
mod members;
mod net;
mod options;
mod proposal;
mod rehearsal;
mod shared;
mod sizes;
mod snapshot;
mod space;
mod start;
mod status;
#[cfg(test)]
mod test_fixtures;
mod trace;
pub mod unsafe_recovery;
mod version;

pub use apply::events::Confirmation;
pub use error::{ChangeError, Fatal, ProposeError, ReadError, TransferError};
pub use flow::reply_budget::Charge;
pub use handle::{Class, Replica};
pub use measured::{Follower, Held};
pub use net::clocks::ClockOffset;
pub use options::{LEASE, LEASE_GRANT, MAX_CLOCK_DRIFT_PPM, Options};
pub use proposal::Proposal;
pub use raft_api::{Ailment, Health, MemberChange, Members, ReplicaStatus};
#[doc(hidden)]
pub use rehearsal::rehearse;
pub use sizes::{INDEX_DIVISOR, LEAST_MEMORY};
pub use space::FullDisk;

/// The channel for everything that replicas of one group send each other. Applications that share
/// the port use other channels.
pub const CHANNEL: u8 = 0;

/// Whether a body on [`CHANNEL`] is mail, a call or an answer. For `sim-tests/fuzz`.
#[cfg(fuzzing)]
pub fn decodes(body: &[u8]) -> bool {
    use net::wire::{Answer, Call, decode, decode_messages};
    decode_messages(body).is_ok() | decode::<Call>(body).is_ok() | decode::<Answer>(body).is_ok()
}
