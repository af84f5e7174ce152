//! What an operator does to a whole cluster, without a command line: `kvctl`, the status page and
//! the simulation call it.
//!
//! | Module | Job |
//! |---|---|
//! | [`backup`] | backups and restores, and the continuous [`archive`] |
//! | [`follow`] | a replica of a running Redis, and the cut-over |
//! | [`foreign`] | what a Redis writes for its replicas and into its files |
//! | [`upgrade`] | raises the feature level |
//! | [`leases`] | turns leader leases on and off |
//! | [`survey`], [`diagnosis`] | asks all servers how they are, and judges the answers |
//! | [`overview`], [`served`], [`table`] | text for people, and JSON |

pub mod backup;
pub mod diagnosis;
pub mod follow;
pub mod foreign;
pub mod leases;
mod member;
pub mod overview;
pub mod served;
pub mod survey;
pub mod table;
pub mod upgrade;

pub use backup::archive;
pub use member::{advise, ask, unexpected};
