//! The durable state of a replica: ordered rows, stamped with the index that they cover.
//!
//! ```text
//! CURRENT          the manifest: the stamp, and the runs of each part
//! CONDEMNED        a run in which damage was found while it was in use
//! SCRUB            how far a long pass of the scrub has got
//! state-<id>.run   a run: an immutable file of rows in key order
//!
//!   reads   | overlay         changes since the last flush or pin, in memory  |
//!     |     | frozen overlays earlier ones that are not on disk, in memory    |
//!     |     | cache           the last flushed overlays, for lookups          |
//!     v     | base            parts of the key space, each a stack of runs    |
//! ```
//!
//! Applied entries change the overlay. A *flush* adds a run to each part that it changes. There is
//! no write-ahead log: after a crash, the Raft log replays what was not flushed. A *merge* writes
//! runs of a part anew without their dead rows, and an *install* fills new runs from a leader's
//! snapshot.
//!
//! # Order of writes and syncs
//!
//! - Each of the three syncs its runs, syncs the directory, replaces `CURRENT` durably, and only
//!   then removes the runs that it has replaced. An open at any moment sees rows and stamp of one
//!   index, which never decreases, except after a loss.
//! - A start syncs the directory before it believes `CURRENT`.
//! - [`Store::durable`] never exceeds what an open after a power failure finds.
//! - After a failed write or sync the store does nothing more, and its server must stop.
//!
//! # Damage
//!
//! Every block of a run has a checksum, which each read verifies; a background scrub also reads
//! blocks that nobody asks for. Damage found at run time is noted in `CONDEMNED` and stops the
//! server. If a [`Pin`] finds it, only its reader fails, and the note goes with the run. Errors of
//! the operating system, and intact files of an unknown format, stop the server and condemn
//! nothing.
//!
//! A start checks `CURRENT`, the summary of each run, and `CONDEMNED`. When the state is missing or
//! damaged, [`Store::open`] returns [`Opened::Lost`] with an empty store, which must be filled from
//! the log or by an install. Until then every start finds the loss again.
//!
//! # Limits
//!
//! The overlays hold at most [`StoreOptions::overlay_limit`] bytes, then appliers wait for the
//! flush. One job at a time changes the state on disk, and a job of merges reads half an overlay.
//! Indexes and filters are read in pages, through a cache of [`StoreOptions::index_bytes`].
//!
//! # Source files
//!
//! `engine.rs` is the interface, `due.rs` decides when a flush or a merge starts, `plan.rs` what is
//! merged, and `jobs.rs` and `merge_job.rs` run them. `rows.rs` reads through all layers.
//! `layer.rs`, `slots.rs`, `arena.rs`, `hot.rs`, `frozen.rs` and `cache.rs` hold rows in memory,
//! and `order.rs` sorts them as far as `kinds.rs` says that a range needs it. `base.rs`, `runs/`,
//! `current.rs` and `condemned.rs` are the files on disk. `open.rs` finds them at a start, and
//! `files.rs` removes them. `pin.rs` keeps the rows of one moment for a reader, `difference.rs`
//! compares two, and `pins.rs` takes their space back. `family.rs` drops rows unread, `peek.rs`
//! looks many up together, and `cold.rs` reads without waiting. `former/` converts from and to the
//! state files of earlier releases.

mod arena;
mod base;
mod cache;
pub mod checksums;
mod chunk;
mod cold;
mod condemned;
mod current;
mod difference;
mod due;
mod engine;
mod error;
mod family;
mod files;
mod filling;
mod flush;
mod former;
mod frozen;
#[cfg(fuzzing)]
pub mod fuzzing;
mod hot;
mod install;
mod jobs;
mod key;
mod kinds;
mod layer;
mod merge;
mod merge_job;
mod open;
mod options;
mod order;
mod peek;
mod pin;
mod pins;
mod plan;
mod prefetch;
mod range;
mod rows;
mod running;
mod runs;
mod scrub;
mod slots;
mod snapshot;
mod stamp;
mod sums;
mod totals;

pub use crate::space::policy::Shortage;
pub(crate) use cold::Cold;
pub use current::listed_files;
pub use difference::Difference;
pub use engine::{Done, Opened, Store};
pub use error::StoreError;
pub use family::{FAMILY_LEN, FAMILY_TAG, Family};
pub(crate) use files::{leftovers, remove_state};
pub(crate) use former::former_stamp;
pub use hot::ShortValue;
pub use install::{Install, Installed};
pub use key::Key;
pub use options::StoreOptions;
pub use pin::Pin;
pub use range::Stretch;
pub use rows::{Entry, Rows};
pub use snapshot::{Cursor, Snapshot};
pub use stamp::Stamp;
pub(crate) use totals::Totals;

#[cfg(test)]
#[path = "format_tests.rs"]
mod tests;
