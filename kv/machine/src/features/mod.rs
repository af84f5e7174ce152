//! The middle floor. A feature keeps its state in a struct of its own, loaded from its rows. It
//! needs only those that come before it here. Transactions and moves get them in one [`apply`].
//!
//! | feature | state | needs |
//! |---|---|---|
//! | `by_shard` | none: it is the map in which the others keep theirs | |
//! | [`shards`] | level, configuration, wall-clock time, the row of each shard | |
//! | [`outages`] | the offsets of the members' clocks | shards |
//! | [`sessions`] | a table of sessions for each shard | shards |
//! | [`tombstones`] | prefixes whose rows are to be deleted | shards |
//! | [`quota`] | the limit, and what is reserved | shards |
//! | [`feeds`] | subscriptions and their queues | shards, quota |
//! | [`keys`] | the size of each shard, and whether keys may expire | shards, tombstones, feeds |
//! | [`transactions`] | locks and records | shards, quota, feeds, keys |
//! | [`indexes`] | definitions, their sizes, and the due keys | shards, quota, keys, transactions |
//! | [`moves`] | the shards on the move | shards, sessions, tombstones, keys, transactions |
//! | [`backups`] | the last hold and restore | shards, sessions, feeds, keys, transactions |
//! | [`level_1`] | a row with the progress of the conversion | shards, keys |

pub(crate) mod apply;
pub(crate) mod backups;
mod by_shard;
pub(crate) mod feeds;
pub(crate) mod indexes;
pub(crate) mod keys;
pub(crate) mod level_1;
pub(crate) mod moves;
pub(crate) mod outages;
pub(crate) mod quota;
pub(crate) mod sessions;
pub(crate) mod shards;
pub(crate) mod tombstones;
pub(crate) mod transactions;
