//! The members of the group, and this one's place among them.
//!
//! [`roster`] knows who they are and where, [`identity_file`] what this member has recorded
//! durably, and [`standing`] why it may not count. [`handshake`] checks a peer when it connects,
//! [`bootstrap`] forms a new group, and [`change`] adds and removes members. [`first_release`]
//! tells them which release began their log, and [`founder`] stops a group that exists already.

pub(super) mod bootstrap;
pub(super) mod change;
pub(super) mod first_release;
pub(super) mod founder;
mod handle;
pub(super) mod handshake;
pub(super) mod identity_file;
pub(super) mod roster;
pub(super) mod standing;
