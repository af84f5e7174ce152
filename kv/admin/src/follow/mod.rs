//! Makes the cluster a replica of a running Redis, compares the two, and cuts over.
//!
//! Each master of the source has a *lane*:
//!
//! ```text
//!   master ─PSYNC─▶ receive ─▶ spool ─▶ steps ─▶ apply ─▶ one transaction: keys and position
//! ```
//!
//! The cluster has all that counts, in keys of a hidden database. The spool only saves
//! asking the source again. `kv/docs/internals.md` has the rules and their reasons.

mod apply;
mod batch;
mod compare;
mod ends;
mod finish;
mod lag;
mod lane;
mod left;
mod link;
mod listing;
mod notice;
mod origin;
mod plain;
mod receive;
mod run;
mod source;
mod spool;
mod state;
mod steps;
mod tape;
mod verify;
mod words;

pub use compare::Difference;
pub use finish::{Writers, cancel, finish};
pub use lag::{Phase, Progress};
pub use lane::Options;
pub use link::{Dial, Link, Login, Renamed, Stream};
pub use notice::{Notice, Stop, Tell};
pub use run::follow;
pub use source::{Source, slot_ranges};
pub(crate) use state::is_record;
pub use state::{End, is_paused};
pub use verify::{Verified, verify};
pub use words::{command, elements, text};
