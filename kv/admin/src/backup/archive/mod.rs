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
//! | [`Index`], `stream` | what a cut says of itself, and its edits |
//! | `pending`, `shard`, `difference` | the edits between two cuts of a cluster |
//! | `archiver`, `chain`, `retention` | the writer, where it goes on, what it removes |
//! | `merge`, `list`, `extract`, `verify` | reading, which needs no cluster |

mod archiver;
mod chain;
mod difference;
mod extract;
mod list;
mod merge;
pub mod moment;
mod objects;
mod pending;
mod retention;
mod seal;
mod shard;
mod store;
mod stream;
mod verify;

pub use crate::backup::index::{Data, Index, Point, Stride};
pub use archiver::{ArchiveOptions, run, stop};
pub use extract::extract;
pub use list::{Listing, list, list_cuts};
pub use objects::Archive;
pub use seal::Key;
pub use store::{MAX_OBJECT, Store};
pub use verify::{Verified, verify};
