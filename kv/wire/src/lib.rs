//! The protocol of a Holdfast group: the requests that its servers take, the parts of them that its
//! Raft log stores, and what their operations do to keys. Nothing here does I/O.
//!
//! Both ends share this crate: `kv-engine`, which routes commands and coordinates transactions, and
//! `kv-machine`, the replicated state machine. Applications use `kv-client`.
//!
//! # From a command to the log
//!
//! A command becomes an [`Op`], and [`slot`] maps its keys to shards. The operation is sent in a
//! [`Request`](api::Request) to the group that serves them. A write is numbered in a session, which
//! makes retries idempotent. Each member applies the committed entry with [`execute`], and the
//! caller gets an [`Outcome`] for each operation.
//!
//! - [`step`]: numbered requests for several shards of a group. They carry the writes of many
//!   connections in one entry (group commit), and the phases of transactions.
//! - [`question`]: batched reads and script executions, which a leader answers without an entry.
//! - [`near`]: reads at the member in the sender's zone, which need not lead.
//! - [`txn`]: transactions across groups, by two-phase locking with one commit record in a primary
//!   shard. Their commands execute on a [`Workspace`](txn::workspace::Workspace).
//! - [`txn::effects`]: the read set and the write set of scripts that were executed optimistically.
//! - [`lock_queue`]: how transactions wait for locks, in the order of their tickets.
//! - [`txn_batch`]: conflicting transactions, which go to one leader and commit as a batch.
//! - [`feed`]: change streams and pub/sub messages.
//! - [`limits`] and [`capacity`]: how large a write or a transaction may be.
//!
//! # Terms
//!
//! - A *member* is a server of a group, and a *row* is a key and value in its store.
//! - A key's *version* rises with each change. It is the index of the log entry that changed or
//!   locked the key, plus an offset of the shard.
//! - A *deadline* is the time at which a key or a hash field expires, not the timeout of a request.
//! - *Log time* is the clock that a group's leader stamps into its entries. TTLs count by it.
//! - The *quota* is the most data that a group accepts.
//! - *Work* is a budget for computation, in units of about one copied byte. *Light* work takes some
//!   milliseconds, and a member does it. *Heavy* work is left to a transaction's coordinator.
//!
//! # Compatibility
//!
//! Messages and log entries are encoded with postcard, which identifies fields and variants by
//! their position. So never reorder them, and add variants only at the end. "Level 4" on an item
//! means that a group takes it from that [feature level](kv_redis::level) on.

#![allow(
    missing_docs,
    reason = "comments that only repeat a name are left out; what kv-client re-exports has docs"
)]

pub mod activity;
pub mod api;
pub mod capacity;
pub mod execute;
pub mod feed;
pub mod limits;
pub mod lock_queue;
pub mod near;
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
