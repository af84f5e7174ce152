//! Redis for the store: the protocol, the commands, and what each command does.

pub mod channels;
pub mod commands;
mod dispatch;
pub mod dump;
pub mod glob;
pub mod hyperloglog;
pub mod keyspace;
pub mod lcs;
pub mod level;
mod limits;
pub mod memory;
pub mod number;
mod older;
pub mod parse;
pub mod reply;
pub mod request;
pub mod table;
#[cfg(test)]
mod testing;

pub use commands::base::op;
pub use commands::bits;
pub use dispatch::KeyList;
pub use keyspace::{Deadline, Keyspace, KeyspaceMut, Now, Stat};
pub use op::{Op, Read, Write};
pub use reply::{Protocol, Reply};

/// Longest value of a key, bytes.
pub const MAX_VALUE: usize = 8 << 20;
