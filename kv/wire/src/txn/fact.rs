//! What members and coordinators [show](world::show) to the simulation's ledger of transactions.

use super::{Parts, TxnId};
use crate::feed::TransactionId;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use std::time::Duration;

/// A key, and the version that somebody has found of it. `None`: it was absent.
pub type Reading = (Bytes, Option<u64>);

/// Something that has happened to keys.
#[derive(Clone, Debug)]
pub enum Fact {
    /// A member of a group begins to apply the entry at an index. The facts down to
    /// [`Fact::Compared`] are of that entry.
    Entry(u64, u64),
    /// A transaction holds these keys.
    Locked(TxnId, Vec<Bytes>),
    /// It holds them no more, unless the same entry locks them for it again.
    Unlocked(TxnId, Vec<Bytes>),
    /// It is large, and has locked, kept, applied or deleted a slice.
    Staged(TxnId),
    /// It has committed.
    Decided(TxnId),
    /// The changes from here on are those of this transaction, or of none.
    Storing(Option<TransactionId>),
    /// That transaction has made a whole change of a key, or sent a note about it.
    Stored(Bytes),
    /// A key of a shard has got a version, with which it is there for good, or else may be absent.
    Changed(ShardId, Bytes, u64, bool),
    /// A shard has lost all its keys.
    Flushed(ShardId),
    /// Changes that were computed from this, without locks, are taken.
    Compared(Reading),
    /// A coordinator has computed these parts from these keys, and will send the commit.
    Computed(TxnId, Vec<Reading>, Parts),
    /// It holds its locks for this long, until the clocks of its groups are past a time.
    AwaitsClocks(Duration),
    /// It tells its caller that an attempt has committed, or that it never will.
    Told(TxnId, bool),
    /// The coordinator with this secret is gone, so none of its open attempts has an owner.
    CoordinatorEnded(u64),
    /// The owner of the places with this name in the lock queues is gone.
    WaiterEnded(u64),
}
