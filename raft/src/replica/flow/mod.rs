//! Flow control: what keeps a replica's memory bounded when work arrives faster than it is done.
//!
//! [`admission`] limits the commands that wait, and [`reply_budget`] the replies that are not sent.
//! [`backpressure`] slows applying down for the disk, and [`throttle`] slows proposing down for a
//! follower.

pub(super) mod admission;
pub(super) mod backpressure;
pub(super) mod handle;
pub(super) mod reply_budget;
pub(super) mod throttle;
