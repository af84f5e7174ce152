//! The network between the members of a group: [`peers`] sends, [`serving`] receives, and [`wire`]
//! is the format. [`time_of_day`] keeps what the messages say about the senders' clocks.

mod incoming;
mod pacing;
pub(super) mod peers;
mod serving;
pub(super) mod time_of_day;
pub(super) mod wire;
