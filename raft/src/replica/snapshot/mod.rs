//! Snapshot transfers between members: a leader [`send`]s, a follower [`receive`]s.
//!
//! A snapshot is sent in chunks, several at a time ([`window`]), over a connection of its own. Each
//! answer says which chunk the receiver wants next, so an interrupted transfer resumes where it
//! stopped. The sender's disk and the id of the snapshot identify a transfer.
//!
//! [`old_state`] and [`outgrown`] deal with a snapshot for which the receiver has no space.

pub(super) mod handle;
pub(super) mod old_state;
mod outgrown;
pub(super) mod receive;
pub(super) mod send;
mod window;
