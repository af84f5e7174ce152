//! The network between the members of a group: [`peers`] sends, [`serving`] receives, and [`wire`]
//! is the format. [`clocks`] keeps what the messages say about the senders' clocks.

mod backlog;
pub(super) mod clocks;
mod incoming;
mod pacing;
pub(super) mod peers;
mod serving;
pub(super) mod wire;
