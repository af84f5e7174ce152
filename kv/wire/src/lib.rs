//! The requests that a group takes, the parts of them that its log keeps, and what their operations
//! do to keys. Nothing here does I/O.
//!
//! The state machine and those who send to it share this crate. Programs use `kv-client`.

pub mod activity;
pub mod api;
pub mod capacity;
pub mod execute;
pub mod feed;
pub mod limits;
pub mod lock_queue;
mod obstacle;
mod op;
pub mod per_shard;
pub mod program;
pub mod question;
pub mod read_only;
mod shard_size;
pub mod slot;
pub mod step;
pub mod too_new;
pub mod txn;
pub mod txn_batch;

pub use api::{Op, Outcome};
pub use shard_size::ShardSize;
