//! Redis for the store: the protocol, the commands, and what each command does.

pub mod blocking;
pub mod channels;
pub mod collection;
pub mod commands;
pub mod database;
mod dispatch;
pub mod double;
pub mod dump;
pub mod eviction;
pub mod geohash;

pub mod hyperloglog;
pub mod keyspace;
mod kind;
pub mod lcs;
pub mod level;
#[cfg(test)]
mod level_tests;
mod limits;
mod lookup;
pub mod memory;
mod model;
pub mod number;
mod only_strings;
pub mod parse;
pub mod patterns;
pub mod polls;
pub mod popped;
pub mod reply;
pub mod request;
pub mod returns;
pub mod table;
#[cfg(test)]
mod testing;

pub use commands::base::op;
pub use commands::base::words::Words;
pub use commands::bits;
pub use dispatch::KeyList;
pub use keyspace::{Deadline, Keyspace, KeyspaceMut, Now, Patch, Stat};
pub use kind::Kind;
pub use limits::size_seen;
pub use lookup::BorrowedWords;
pub use op::{Op, Read, Write};
pub use reply::{Protocol, Reply};

/// Longest value in one log entry or one answer, and below feature level 4 of a key, bytes.
pub const MAX_VALUE: usize = 8 << 20;
/// Longest string from feature level 4 on, bytes.
pub const MAX_STRING: usize = 128 << 20;

/// The line that `INFO keyspace` has in the place of the databases if a group does not answer.
pub const KEYSPACE_UNAVAILABLE: &str = "keyspace_unavailable:1";
