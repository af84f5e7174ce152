//! What a replica shows to processes outside its group: its status, and the numbers that make a
//! client's writes take effect exactly once. Clients depend on this package instead of on the
//! server.

mod health;
mod members;
pub mod phrases;
mod session;
mod status;

pub use health::{Ailment, Health};
pub use members::{Member, MemberChange, MemberKind, Members};
pub use raft_protocol::Goal;
pub use session::{Refusal, Seq, WINDOW_REPLIES};
pub use status::{ReplicaStatus, Transfer};
