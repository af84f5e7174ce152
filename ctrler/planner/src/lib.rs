//! Decides how a cluster repairs and balances itself. Pure: no clock, socket or randomness.
//! `ctrler::autopilot` runs it.
//!
//! ```text
//!   Survey ─▶ Watch ─▶ plan ─▶ Decision ─ commit ─▶ Record ─▶ requests ─▶ the groups
//! ```
//!
//! The [`Record`] is replicated, and takes a decision only behind the one that its author has seen.
//! So two leaders cannot give one spare to two groups, and any leader finishes what another has
//! begun. The [`Watch`] is what one leader has seen for itself, and begins empty.
//!
//! A voter is only ever replaced, by a learner that has caught up. So a mistake costs a copy.

mod leadership;
mod plan;
mod record;
mod requests;
mod survey;
mod watch;

pub use plan::{Plan, Settings, Wait, plan};
pub use record::{Action, Copy, Decision, Drain, Growth, Reason, Record, Supervision};
pub use requests::{Request, requests};
pub use survey::{
    CONTROLLERS, Contact, DiskId, Group, GroupId, Member, NodeId, Role, Server, Shard, ShardId,
    Spare, Survey,
};
pub use watch::{INTERVAL, Watch};
