//! Events that members and coordinators [show](world::show) to the simulation. From them it keeps a
//! ledger of transactions, and checks locking and atomicity.
//!
//! Facts are only observed: the protocol never reads them, and production builds emit none.

use super::{Parts, TxnId};
use crate::feed::TransactionId;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use std::time::Duration;

/// A key, and the version at which a transaction has read it. `None` means that the key was absent.
pub type ReadVersion = (Bytes, Option<u64>);

/// An event in the life of a transaction or a key.
#[derive(Clone, Debug)]
pub enum Fact {
    /// A member begins to apply a log entry: its group, and the entry's index. The variants from
    /// here to [`Fact::Compared`] belong to that entry.
    Entry(u64, u64),
    /// A transaction has locked these keys.
    Locked(TxnId, Vec<Bytes>),
    /// A transaction has released these keys, unless the same entry locks them for it again.
    Unlocked(TxnId, Vec<Bytes>),
    /// A large transaction has locked, staged, applied or deleted a [slice](super::slices): as many
    /// of its keys or changes as one log entry takes.
    Staged(TxnId),
    /// A transaction has committed.
    Decided(TxnId),
    /// The following changes belong to this transaction, or with `None` to no transaction.
    Storing(Option<TransactionId>),
    /// The transaction of the last [`Fact::Storing`] has completed a change of this key, or sent a
    /// message or notification about it.
    Stored(Bytes),
    /// A key of a shard has got a new version. The flag is `true` if the key now exists without a
    /// deadline, and `false` if it may be absent.
    Changed(ShardId, Bytes, u64, bool),
    /// A shard has lost all its keys.
    Flushed(ShardId),
    /// Optimistically computed changes are accepted, and this was in their read set.
    Compared(ReadVersion),
    /// A coordinator has computed this write set from this read set, and will send the commit.
    Computed(TxnId, Vec<ReadVersion>, Parts),
    /// A coordinator holds its locks for about this long, until the clocks of its groups have
    /// passed the time that a script has read.
    AwaitsClocks(Duration),
    /// A coordinator reports that an attempt has committed (`true`), or never will (`false`).
    OutcomeReported(TxnId, bool),
    /// The coordinator with this secret is gone, so none of its open attempts has an owner.
    CoordinatorEnded(u64),
    /// The waiter whose places in the lock queues have this [name](crate::lock_queue::Ticket::name)
    /// is gone.
    WaiterEnded(u64),
}
