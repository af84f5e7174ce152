//! Transactions over shards of several groups: their messages, and the parts of their coordinator
//! that need no I/O. From feature level 3 on. "Level 4" on an item means that a group takes it from
//! that [feature level](kv_redis::level) on.
//!
//! The protocol is two-phase locking with one commit record. The coordinator in `kv-engine` turns
//! operations into [`Claims`], which list the keys in each shard, and locks those with
//! [steps](crate::step). It loads the resulting [`ShardReads`] into a [`workspace`], and executes
//! the commands there. That yields the write set, a [`Part`] for each shard. One log entry in the
//! *primary shard* commits it, and that shard's leader then sends the other shards their parts in a
//! [`Notice`]. So the coordinator may die at any time after the commit. `kv/docs/internals.md` has
//! the rules.
//!
//! Changes that do not suit the commit's entry are *staged*: earlier entries store them in their
//! shards, as [`slices`] that no reader sees. The record alone still decides the outcome.
//!
//! A collection is a B+ tree. Its *head* is the value of its key and holds the root, and the other
//! nodes are numbered *pages*. A long string is fetched in *blocks* of a fixed size.
//!
//! Logs and rows contain these types, so variants are only appended.

mod change;
mod claimed;
mod decoding;
pub mod delta;
mod edits;
pub mod effects;
mod fact;
pub(crate) mod shard_read;
pub mod slices;
pub mod workspace;

pub use change::{Change, Delta, Overwrite};
pub use claimed::ClaimedKeys;
pub(crate) use decoding::few;
pub use fact::{Fact, ReadVersion};
pub use shard_read::{
    ABSENT, Audience, Claim, Claims, KeyState, RemainingTtl, ShardRead, ShardReads,
};

use crate::capacity::Capacity;
pub use crate::capacity::{MAX_KEYS, MAX_SHARDS};
use crate::feed::TransactionId;
use crate::limits::bounded;
use crate::lock_queue::{NumberedQueueRequest, QueueRequest};
use crate::op::Op;
use crate::per_shard::PerShard;
pub use crate::question::Presence;
use crate::question::{Interest, Poll, Questions};
use crate::slot;
use crate::txn_batch::JobsRequest;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Note;
use kv_redis::op::{Condition, SetReply};
use kv_redis::{Kind, Read, Write, level};
use kv_thresholds::Threshold;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::sync::{Arc, LazyLock};

/// The size that a deleted page counts as. It takes little room in the log entry, but every member
/// has to read the page to delete it.
const DELETED_PAGE: usize = 512;

/// Identifies a transaction. Watchers get only its [`TransactionId`], which lacks the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnId {
    /// The primary shard, which has the commit record. It is the lowest shard with which the
    /// transaction began. A script may find keys in lower shards later.
    pub primary: ShardId,
    /// The primary shard's version at the entry that began the transaction: that entry's log index,
    /// plus an offset of the shard.
    pub version: u64,
    /// A random number that the coordinator has chosen, so that no other user can end the
    /// transaction.
    pub secret: u64,
}

impl From<TxnId> for TransactionId {
    fn from(id: TxnId) -> TransactionId {
        TransactionId {
            shard: id.primary,
            version: id.version,
        }
    }
}

/// A transaction's write set in one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The changes of keys, in the order in which they are applied. A key whose changes are
    /// streamed to watchers (a [feed](crate::feed), not `WATCH`) may have one for each write.
    #[serde(deserialize_with = "few")]
    pub changes: SmallVec<(Bytes, Change), 1>,
    /// Messages and keyspace notifications for subscribers, and events that affect *pop returns*,
    /// which put back the elements of a pop whose reply was never sent. A `DEL` cancels those.
    pub notes: Vec<Note>,
}

/// A transaction's write set: a part for each shard that it has locked, even if nothing changes
/// there.
pub type Parts = PerShard<Arc<Part>>;

impl Part {
    /// An empty part. All callers share it, so it takes no allocation.
    pub(crate) fn none() -> Arc<Part> {
        static NONE: LazyLock<Arc<Part>> = LazyLock::new(Arc::default);
        NONE.clone()
    }

    fn each(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().map(|(_, change)| change)
    }

    /// Checks the limits of each change.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check(&self) -> Result<(), String> {
        self.each().try_for_each(Change::check)
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.changes.iter().map(|(key, _)| key)
    }

    /// The keys and channels that the part writes to.
    pub fn subjects(&self) -> impl Iterator<Item = &Bytes> {
        self.keys().chain(self.notes.iter().map(Note::subject))
    }

    /// The bytes of the part's keys, values and notes.
    pub fn bytes(&self) -> usize {
        let changes = self
            .changes
            .iter()
            .map(|(key, change)| key.len() + change.bytes());
        changes.chain(self.notes.iter().map(Note::bytes)).sum()
    }

    /// Whether the part may make the stored data grow.
    pub fn stores(&self) -> bool {
        self.each().any(Change::stores)
    }

    /// The lowest feature level that can apply all of the part.
    pub fn level(&self) -> u32 {
        // The cases go from the highest level to the lowest: 6, 5, 4 and 3.
        if (self.notes.iter()).any(|note| matches!(note, Note::Returns(..))) {
            return level::POP_RETURNS;
        } else if self.each().any(Change::is_delta) {
            return level::DELTAS;
        }
        let is_json =
            |change: &Change| matches!(change, Change::Patch(patch, _) if patch.kind == Kind::Json);
        if self.each().any(is_json) {
            return level::JSON;
        }
        let is_extended = |change: &Change| change.is_partial() || change.is_timed();
        match self.each().any(is_extended) {
            true => level::EXTENDED_VALUES,
            false => level::TRANSACTIONS,
        }
    }

    /// Whether a key or a hash field gets a Unix time as its deadline. A leader proposes such a
    /// part only if it knows the wall-clock time of a majority, which it stamps into the entry.
    pub fn is_dated(&self) -> bool {
        let mut deadlines = self.each().filter_map(Change::expires);
        deadlines.any(|at| at.unix_ms.is_some()) || self.each().any(Change::is_timed)
    }
}

/// A message about a transaction that needs no session: it is idempotent, and may arrive at any
/// later time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// To the primary shard: the coordinator is alive, so the record must not time out.
    Renew,
    /// To the primary shard: aborts the transaction, unless it has committed.
    Abort,
    /// To a shard with locks: the transaction will never commit, so they are released. Its
    /// coordinator sends this, or the shard's own leader once it has found that there is no record.
    Release,
    /// From the primary shard to another one: the transaction has committed, with these changes.
    Finish(Arc<Part>),
    /// To the primary shard: all shards have finished the transaction, so its record is deleted.
    Forget,
    /// To a shard that has learnt the outcome, from the commit or another notice: applies or
    /// deletes one staged slice, and unlocks its keys. The answer is `Done` when no slice is left.
    /// Level 4.
    Proceed,
    /// To the primary shard: the transaction is large, so it may last for ten minutes in all,
    /// instead of 30 s. Level 4.
    Prolong,
}

impl Notice {
    /// The lowest feature level that has this notice.
    pub fn level(&self) -> u32 {
        match self {
            Notice::Renew | Notice::Abort | Notice::Release | Notice::Forget => level::TRANSACTIONS,
            Notice::Finish(part) => part.level(),
            Notice::Proceed | Notice::Prolong => level::STAGED_WRITES,
        }
    }
}

/// A request to a group that is not a [step](crate::step::Step), such as a read, a long poll or a
/// notice. The answer is a [`StepReply`](crate::step::StepReply) all the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Reads the states of keys in one shard.
    ReadKeys {
        /// The transaction that has locked the keys. With `None`, the read waits until they are not
        /// locked.
        holder: Option<TxnId>,
        claim: Claim,
        /// The reply budget: most bytes of values in the answer.
        room: u64,
    },
    /// Waits at the leader, for a limited time, until it is the caller's *turn* at these keys of
    /// one shard: they are not locked, and no waiter goes first. A caller that will lock them takes
    /// its shards in ascending order.
    Wait {
        keys: Vec<Bytes>,
        /// A random name for the caller's place in the lock queue, and not a priority. If the
        /// caller will lock, this is the transaction's secret.
        ticket: u64,
        /// Whether the caller will lock the keys. If not, it only waits until they are free.
        locks: bool,
    },
    /// Asks the primary shard whether a transaction has a record, with a linearizable read.
    Ask(TxnId),
    /// Puts a notice into the log.
    Tell(TxnId, Notice),
    /// Reads pages of a collection, whether or not its key is locked.
    Pages(Fetch),
    /// Reads a key's [`Presence`]. Despite its name it does not wait, and the given presence is
    /// ignored. A server sends it only to find out which group serves a shard.
    Await(Bytes, Presence),
    /// Puts notices for several shards of a group into one log entry. Level 4.
    TellAll(#[serde(deserialize_with = "bounded")] Vec<AddressedNotice>),
    /// Has the leader execute a batch of reads and optimistic scripts, in any shards of its group.
    Questions(Arc<Questions>),
    /// Updates the set of keys that the sender's blocked commands, such as `BLPOP`, wait for. The
    /// answer is `Over` if the leader does not have the set, and the sender then makes a new one.
    Interest(Interest),
    /// Waits at the leader, for a limited time, until a key of such a set has changed. The answer
    /// is `Over` if the leader does not have the set.
    Poll(Poll),
    /// Like `Pages`, but reads a string in blocks of `width` bytes. Zeros at the end of a block are
    /// left out.
    Blocks(Fetch),
    /// Long-polls the leader's lock queue. The leader answers early if it is the caller's turn, or
    /// if the caller has to change how it waits.
    Queue(QueueRequest),
    /// Forwards jobs to a batch leader. Unlike other calls, this one is numbered in a session. It
    /// is no step, since it has no entry of its own: the batch's commit stores its reply. Level 5.
    Jobs(Arc<JobsRequest>),
    /// Asks the leader about an index, in all shards of its group. Only servers know the
    /// encoding. Level 5.
    Search(Bytes),
    /// Like `Queue`, with a sequence number by which the leader ignores late copies. A leader of
    /// release 0.5.0 cannot decode it, and is sent `Queue` instead.
    NumberedQueue(NumberedQueueRequest),
    /// Like `Jobs`, with the age of each job's command in microseconds, so that it keeps its
    /// priority. The last field is for how many more milliseconds the sender waits.
    AgedJobs(
        Arc<JobsRequest>,
        #[serde(deserialize_with = "bounded")] Vec<u64>,
        u32,
    ),
    /// Waits at the leader, for a limited time, until the clocks of a majority have passed this
    /// Unix time in milliseconds. The answer is `Busy` if they have not yet. A coordinator sends it
    /// before it commits a script that has read `TIME`, so that no later script sees an earlier
    /// time.
    AwaitTime(u64),
}

/// A notice about a transaction, with the shard that it is for.
pub type AddressedNotice = (ShardId, TxnId, Notice);

/// Most pages that one [`Fetch`] names. `usual` is a threshold's value outside of tests.
pub const MAX_FETCH: usize = Threshold::FetchPages.usual();

/// A coordinator's request for pages of a collection, or blocks of a string, that its workspace is
/// missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    pub key: Bytes,
    /// The version that the key must still have, so that all pages are of one state.
    pub version: u64,
    /// The numbers of the pages or blocks.
    pub numbers: Vec<u64>,
    /// This has two meanings. For a string, it is the bytes of a block. For pages, it is the
    /// read-ahead, a power of two: with 8, a first page number 21 may bring the pages 16 to 23.
    pub width: u64,
}

/// One operation's use of one key, from which [`claims`] builds a [`Claim`].
struct KeyUse<'a> {
    shard: ShardId,
    key: &'a Bytes,
    needs_value: bool,
    /// The bytes that the operation adds at this key, for the quota. `None` means that nothing
    /// grows, and 0 that it only moves data, as `RENAME` does.
    stores: Option<u64>,
    /// The operation needs the wall-clock time, as `EXPIREAT` and `XADD` do.
    dated: bool,
}

/// The claim of `ops` on each of their shards, in a cluster of `shards` shards.
pub fn claims<'a>(ops: impl IntoIterator<Item = &'a Op>, shards: u32) -> Claims {
    let mut uses: Vec<KeyUse<'a>> = Vec::new();
    for op in ops {
        let (keys, needs_value) = (op.key_list(), needs_values(op));
        // An operation's bytes are spread evenly over its keys.
        let stores = op.stores().then(|| match op.adds() {
            true => op.bytes().div_ceil(keys.len().max(1)).max(1) as u64,
            false => 0,
        });
        let dated = matches!(op, Op::Redis(kv_redis::Op::Write(w)) if w.names_time_of_day());
        uses.extend(keys.into_iter().map(|key: &'a Bytes| KeyUse {
            shard: slot::shard(key, shards),
            key,
            needs_value,
            stores,
            dated,
        }));
    }
    // `ClaimedKeys` keeps the last flag of a key. `true` sorts last, so a value is needed if any
    // operation needs it.
    uses.sort_unstable_by_key(|used| (used.shard, used.key, used.needs_value));
    let claims = uses.chunk_by(|a, b| a.shard == b.shard).map(|in_shard| {
        let keys = in_shard
            .iter()
            .map(|used| (Bytes::clone(used.key), used.needs_value));
        let stores = in_shard.iter().filter_map(|used| used.stores);
        let claim = Claim {
            keys: keys.collect(),
            stores: stores.reduce(|a, b| a + b),
            dated: in_shard.iter().any(|used| used.dated),
        };
        (in_shard[0].shard, claim)
    });
    claims.collect()
}

/// Whether an operation may read a value, or keep a part of it.
fn needs_values(op: &Op) -> bool {
    match op {
        // `Expect`, the check of a `WATCH`, compares only the key's version.
        Op::Put { .. } | Op::Delete { .. } | Op::Expect { .. } => false,
        Op::Append { .. } | Op::CompareAndSet { .. } => true,
        // A `PUBLISH` claims its channel like a key, but reads no value.
        Op::Redis(op) if op.message().is_some() => false,
        Op::Redis(kv_redis::Op::Read(read)) => !matches!(read, Read::Exists(_) | Read::Touch(_)),
        Op::Redis(kv_redis::Op::Write(write)) => !matches!(
            write,
            Write::SetAll(_)
                | Write::SetAllAbsent(_)
                | Write::Delete(_)
                | Write::Set {
                    condition: Condition::Always | Condition::Absent | Condition::Present,
                    reply: SetReply::Done | SetReply::Number,
                    ..
                }
        ),
    }
}

/// Checks that one log entry can take these locks.
///
/// # Errors
/// The reason names the limit.
pub fn check_claims(claims: &Claims) -> Result<(), String> {
    if claims.len() > MAX_SHARDS {
        let shards = claims.len();
        return Err(format!(
            "keys of {shards} shards in one transaction: the limit is {MAX_SHARDS}"
        ));
    }
    Capacity::ENTRY.check_claims(claims)
}

impl Capacity {
    /// Checks the keys that a coordinator asks for against this capacity.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check_claims(self, claims: &Claims) -> Result<(), String> {
        self.check_keys(claims.values().flat_map(|claim| claim.keys.keys()))
    }
}

/// Checks that one log entry can take these keys.
///
/// # Errors
/// The reason names the limit.
pub fn check_keys<'a>(keys: impl Iterator<Item = &'a Bytes>) -> Result<(), String> {
    Capacity::ENTRY.check_keys(keys)
}

/// Checks that one log entry can take these changes.
///
/// # Errors
/// The reason names the limit.
pub fn check_parts<'a>(parts: impl Iterator<Item = &'a Part> + Clone) -> Result<(), String> {
    check_parts_by(parts, Part::check)
}

/// Like [`check_parts`], for the changes of [effects](effects::Effects). A delta is checked once it
/// is expanded.
pub(crate) fn check_effect_parts<'a>(
    parts: impl Iterator<Item = &'a Part> + Clone,
) -> Result<(), String> {
    check_parts_by(parts, |part| {
        (part.each().filter(|change| !change.is_delta())).try_for_each(Change::check)
    })
}

fn check_parts_by<'a>(
    parts: impl Iterator<Item = &'a Part> + Clone,
    check_part: fn(&Part) -> Result<(), String>,
) -> Result<(), String> {
    check_keys(parts.clone().flat_map(Part::keys))?;
    if parts.clone().map(|part| part.notes.len()).sum::<usize>() > 2 * MAX_KEYS {
        return Err(format!(
            "more than {} notifications in one transaction",
            2 * MAX_KEYS
        ));
    }
    parts.clone().try_for_each(check_part)?;
    Capacity::ENTRY.check_bytes(parts.map(Part::bytes).sum())
}

/// Like [`check_parts`], for changes that a commit record may store. Any group of level 3 must be
/// able to read those, so they may not change parts of a string.
///
/// # Errors
/// The reason names the limit.
pub fn check_recorded<'a>(
    parts: impl Iterator<Item = &'a Arc<Part>> + Clone,
) -> Result<(), String> {
    match parts
        .clone()
        .all(|part| !part.each().any(Change::is_partial))
    {
        true => check_parts(parts.map(|part| &**part)),
        false => Err("a change of parts of a string must be staged".to_owned()),
    }
}
