//! The durable state of a replica: ordered rows, stamped with the index that they cover.
//!
//! ```text
//! CURRENT              which generation is in use, and the index it covered when it became current
//! CONDEMNED            a generation in which damage was found while it was in use
//! state-<n>.redb       generation n: a redb database of rows and their stamp
//! spool-<id>           a snapshot that is being sent
//!
//!   reads   | overlay         changes since the last flush started, in memory |
//!     |     | frozen overlay  changes being flushed, in memory                |
//!     v     | base            the current generation file                     |
//! ```
//!
//! Applied entries change the overlay. A *flush* commits the overlay to the current generation.
//! There is no write-ahead log: after a crash, the Raft log replays what was not flushed. A
//! *rewrite* copies a generation that has grown too large into a new one, and an *install* fills a
//! new one from a leader's snapshot.
//!
//! # Order of writes and syncs
//!
//! - Flush: one redb commit holds the changed rows and the new stamp. An open at any moment sees
//!   rows and stamp of one index.
//! - New generation: commit and sync the file, sync the directory, replace `CURRENT` durably, then
//!   remove the old generation. `CURRENT` always names a complete file, and its index never
//!   decreases, except after a loss.
//! - [`Store::durable`] never exceeds what an open after a power failure finds.
//! - After a failed write or sync the store does nothing more, and its server must stop.
//!
//! # Damage
//!
//! Every 4 KiB block of a generation has a checksum, which each read verifies ([`checksums`]); a
//! background scrub also reads blocks that nobody asks for. Damage found at run time is noted in
//! `CONDEMNED` and stops the server. Contents that make redb fail or panic are damage too. Errors
//! of the operating system, and intact files of an unknown format, stop the server and condemn
//! nothing.
//!
//! A start checks `CURRENT`, its generation's stamp, and `CONDEMNED`. When the state is missing or
//! damaged, [`Store::open`] returns [`Opened::Lost`] with an empty store, which must be filled from
//! the log or by an install. The lost files stay until another generation is current, so that a
//! restart finds the loss again.
//!
//! # Limits
//!
//! The overlays hold at most [`StoreOptions::overlay_limit`] bytes, then appliers wait for the
//! flush. One job at a time changes generations. Copies of the state leave
//! [`StoreOptions::reserve_bytes`] of the disk free for the log.
//!
//! # Source files
//!
//! `engine.rs` is the interface, `due.rs` decides when a flush or a rewrite starts, and `jobs.rs`
//! does them. `rows.rs` reads through all layers. `layer.rs`, `arena.rs` and `hot.rs` hold the
//! changes in memory. `generation.rs` and `current.rs` are the files on disk. `pin.rs` keeps the
//! rows of one moment for a reader.

mod arena;
mod base;
pub mod checksums;
mod chunk;
mod current;
mod direct;
mod due;
mod engine;
mod error;
mod filling;
mod generation;
mod header;
mod hot;
mod install;
mod jobs;
mod layer;
mod open;
mod options;
mod pin;
mod rewrite;
mod rows;
mod running;
mod schema;
mod scrub;
mod snapshot;
mod spool;
mod throttled_file;
mod totals;

pub use direct::Cursor;
pub use due::Pressure;
pub use engine::{Done, Opened, Store};
pub use error::StoreError;
pub use hot::ShortValue;
pub use install::{Install, Installed};
pub use layer::Key;
pub(crate) use open::{leftovers, remove_state};
pub use options::{Shortage, StoreOptions};
pub use pin::Pin;
pub use rows::{Entry, Rows};
pub use schema::Stamp;
pub use snapshot::Snapshot;
pub(crate) use totals::Totals;

#[cfg(test)]
#[path = "format_tests.rs"]
mod tests;
