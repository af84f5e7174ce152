//! Backups and restores, as `kvctl` and the simulation run them. `kv/docs/backup.md` is the manual,
//! and describes the files.
//!
//! ```text
//!   take       Hold, all groups ──▶ Resume, all groups ──▶ Read, any member ──▶ End
//!              writes wait          was each unbroken?     from its kept state   states are freed
//!
//!   restore    verify ──▶ is the cluster empty? ──▶ Prepare each shard ──▶ Load, exactly once
//! ```
//!
//! Between the last Hold and the first Resume no group changes, so the states that their members
//! keep are those of one moment. [`kv_machine::backup`] has the side of the groups.
//!
//! | module | job |
//! |---|---|
//! | [`cut`] | whether holds make a cut, and which copy of each shard it takes; pure |
//! | [`manifest`], [`part`], [`users`] | the files |
//! | [`wire`] | the messages |
//! | `hold`, `copy`, `take` | the two halves of a backup, and its directory |
//! | `kept` | reads from whichever member has the state of a cut |
//! | `restore`, `selection`, `code`, `load` | a restore, its keys, and what it merges by name |
//! | [`archive`] | a cut every few seconds, stored as its difference from the last |

pub mod archive;
mod code;
mod committed;
mod copy;
pub mod cut;
mod error;
mod groups;
mod hold;
mod index;
mod kept;
mod load;
pub mod manifest;
mod overwritten;
pub mod part;
mod progress;
mod restore;
mod selection;
mod settings;
mod take;
mod throttle;
pub mod users;
mod verify;

pub use code::{Code, Fate, Merged};
pub use copy::copy_cut;
pub use error::BackupError;
pub use groups::history;
pub use kv_machine::backup::History;
pub use kv_machine::wire::backups as wire;
pub use progress::{Progress, Report};
pub use restore::{RestoreOptions, Restored, check_target, restore};
pub use selection::Selection;
pub use take::{BackupOptions, Taken, take, take_aside};
pub use verify::verify;
