//! The messages that a group answers besides those of clients.

pub mod backups;
pub mod moves;
