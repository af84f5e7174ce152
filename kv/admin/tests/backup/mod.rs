//! The parts of a backup that need no cluster.

mod cut;
mod files;
mod users;
