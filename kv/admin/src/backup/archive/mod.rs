//! Continuous backup: a cut every few seconds, stored as its difference from the last.
//! `kv/docs/archive.md` is the manual, and describes the objects.
//!
//! ```text
//!   cuts    1 ──── 2 ──── 3 ──── 4 ──── 5 ──── 6 ──── 7      each: its edits, then its index
//!   bases   1                    4                           a full read, beside further cuts
//!
//!   extract 6 = merge(base 4, cut 5, cut 6)
//!   verify      merge(base 1, cuts 2 to 4) = base 4
//! ```
//!
//! Members keep the state of the last stored cut, so any of them can compare it with the next. The
//! archiver keeps nothing that it cannot read from the store again. No object is ever replaced, so
//! two archivers cannot fork a chain.
//!
//! | module | job |
//! |---|---|
//! | `store`, `seal`, `objects` | the four operations, encryption, and the names of objects |
//! | `label`, `lengths` | whose archive it is, and which edits a list of the store shows whole |
//! | [`Index`], `stream` | what a cut says of itself, and its edits |
//! | `pending`, `shard`, `difference` | the edits between two cuts of a cluster |
//! | `archiver`, `cuts`, `chain` | the writer, its loop of cuts, and where it goes on |
//! | `stamps`, `origin`, `takeover` | which archiver writes, and whose cuts it may follow |
//! | `retention`, `leases` | what is removed, and how readers keep it from that |
//! | `timeline`, `merge`, `room`, `list`, `extract`, `verify` | reading, which needs no cluster |

mod archiver;
mod chain;
mod complete;
mod cuts;
mod difference;
mod extract;
mod label;
mod leases;
mod lengths;
mod list;
mod merge;
pub mod moment;
mod objects;
mod origin;
mod pending;
mod retention;
mod room;
mod seal;
mod shard;
mod stamps;
mod store;
mod stream;
mod takeover;
#[cfg(test)]
mod tests;
mod timeline;
mod verify;

pub use crate::backup::index::{Data, Index, Point, SavedStamp, Stride};
pub use archiver::{ArchiveOptions, run, stop};
pub use extract::{discard_unfinished, extract};
pub use list::{Listing, list, list_cuts};
pub use objects::Archive;
pub use retention::{Pruned, prune};
pub use seal::Key;
pub use stamps::retention_fails;
pub use store::{Entry, MAX_OBJECT, Store};
pub use timeline::find;
pub use verify::{Verified, verify};
