//! The replicated state machine of a group: its shards, their keys and sessions, and their moves.
//!
//! ```text
//!  dispatch  KvMachine: hands commands and queries to the features, and orders their steps
//!  features  shards, outages, sessions, quota, feeds, keys, transactions, indexes, moves, backups
//!  formats   rows and their keys, commands, queries, replies, messages
//! ```
//!
//! A floor knows only those below it. Each feature owns its state, and gets the others that it
//! needs as parameters. Between formats and features stands `shared`: what the machine shares with
//! the tasks of its server, through [`member_shared::MemberShared`]. The floors are private. This
//! page lists their public parts by topic.
//!
//! The machine makes no calls. It lists what is to be done as [`query::PendingWork`]. The leader's
//! mover does it, and proposes the results as commands that name their configuration.

mod dispatch;
mod features;
mod formats;
mod shared;

pub use dispatch::inspect;
pub use dispatch::machine::KvMachine;
pub use features::moves::plan;
pub use formats::{
    absence, archive, backup, chunk, clocks, command, copy_passes, index, index_query, keys, query,
    quota, record, reply, value, wire,
};
pub use shared::{
    awaited, backup_pause, heat, limits, lock_queue, member_shared, move_throttle, pinned_states,
    searches,
};

/// Feeds: what a shard keeps for watchers and subscribers.
pub mod feed {
    pub use crate::features::feeds::report::Report;
    pub use crate::features::feeds::trim::MAX_BYTES;
    pub use crate::formats::feed::Summary;
    pub use crate::shared::topic_notifier;
}

/// The keys of a shard as commands see them.
pub mod keyspace {
    pub use crate::features::keys::budget::{Failure, MAX_KEYS};
    pub use crate::features::keys::changes::Changes;
    pub use crate::features::keys::view::View;
    pub use crate::formats::target::Target;
}

pub use dispatch::upgrade::rise_to_lowest_served;

/// Groups of feature level 1, which the first release began.
pub mod level_1 {
    pub use crate::formats::level_1::LEVEL_1;
}

/// The limit of a restore.
pub mod restore {
    pub use crate::features::backups::restore::MAX_FLOOR;
}

/// The rows of a group and of its shards.
pub mod state {
    pub use crate::formats::lists::Listed;
    pub use crate::formats::row::{Row, number};
    pub use crate::formats::state::*;
}

/// Transactions over several groups.
pub mod txn {
    pub use crate::features::transactions::protocol::{MAX_BYTES, MAX_RECORDS};
    pub use crate::features::transactions::staging::MAX_STAGED_LOCKS;
    pub use crate::formats::txn::{Backlog, Chore, Unfinished, freed_while_applied};
}

/// Executes the operations of a client's write: all of them, or none.
pub mod write {
    pub use crate::features::keys::write::*;
}
