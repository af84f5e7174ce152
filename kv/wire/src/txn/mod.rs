//! Transactions over shards of several groups: their messages, and the pure parts of their
//! coordinator. `kv/docs/internals.md` has the protocol. From feature level 3 on.
//!
//! Logs and rows contain these types, so variants are only appended.

mod claimed;
mod decoding;
pub mod effects;
mod fact;
pub(crate) mod shard_read;
pub mod slices;
pub mod workspace;

pub use claimed::ClaimedKeys;
pub(crate) use decoding::few;
pub use fact::{Fact, Reading};
pub use shard_read::{
    ABSENT, Audience, Claim, Claims, KeyState, RemainingTtl, ShardRead, ShardReads,
};

use crate::capacity::Capacity;
pub use crate::capacity::{MAX_KEYS, MAX_SHARDS};
use crate::feed::TransactionId;
use crate::limits::bounded;
use crate::lock_queue::{NumberedQueue, QueueRequest};
use crate::op::{MAX_STRING, MAX_VALUE, Op};
use crate::per_shard::PerShard;
pub use crate::question::Presence;
use crate::question::{Interest, Poll, Questions};
use crate::txn_batch::JobsRequest;
use crate::{limits, slot};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Note;
use kv_redis::collection::{Lifetimes, MAX_PAGE};
use kv_redis::op::{Condition, SetReply};
use kv_redis::{Kind, Patch, Read, Write, level};
use kv_thresholds::Threshold;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::sync::{Arc, LazyLock};

/// What the deletion of a page counts, in bytes: every member reads it.
const DELETED_PAGE: usize = 512;

/// The name of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnId {
    /// The lowest shard with which it began, which has its record.
    pub primary: ShardId,
    /// The version of the entry that began it.
    pub version: u64,
    /// A random number of its coordinator. No other user can end the transaction.
    pub secret: u64,
}

impl From<TxnId> for TransactionId {
    fn from(
        TxnId {
            primary: home,
            version,
            ..
        }: TxnId,
    ) -> TransactionId {
        TransactionId {
            shard: home,
            version,
        }
    }
}

/// What a transaction makes of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// It is deleted.
    Delete,
    /// It gets this value and this deadline.
    Set(Bytes, Option<RemainingTtl>),
    /// Its collection changes, and it gets this deadline.
    Patch(Patch, Option<RemainingTtl>),
    /// Parts of its string change, and it gets this deadline. Level 4, and never in a record.
    Write(Overwrite, Option<RemainingTtl>),
}

/// A change of parts of a string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overwrite {
    /// It replaces whatever the key held.
    pub fresh: bool,
    /// The string grows to this length, with zeros.
    pub len: u64,
    /// Offsets within that, each with the bytes from there on.
    pub runs: Vec<(u64, Bytes)>,
}

impl Change {
    /// When the key expires afterwards.
    pub fn expires(&self) -> Option<RemainingTtl> {
        match self {
            Change::Delete => None,
            Change::Set(_, at) | Change::Patch(_, at) | Change::Write(_, at) => *at,
        }
    }

    /// The same, to be changed.
    pub fn expires_mut(&mut self) -> Option<&mut RemainingTtl> {
        match self {
            Change::Delete => None,
            Change::Set(_, at) | Change::Patch(_, at) | Change::Write(_, at) => at.as_mut(),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Change::Delete => 0,
            Change::Set(value, _) => value.len(),
            Change::Patch(patch, _) => {
                let page = |page: &Option<Bytes>| {
                    page.as_ref().map_or(DELETED_PAGE, |page| 12 + page.len())
                };
                patch.head.len() + patch.pages.values().map(page).sum::<usize>()
            }
            Change::Write(write, _) => write.runs.iter().map(|(_, run)| 12 + run.len()).sum(),
        }
    }

    /// Whether it leaves a hash whose fields have deadlines.
    fn is_timed(&self) -> bool {
        matches!(self, Change::Patch(patch, _) if Lifetimes::of(patch.kind, &patch.head).is_some())
    }

    fn is_partial(&self) -> bool {
        matches!(self, Change::Write(..))
    }

    fn stores(&self) -> bool {
        matches!(
            self,
            Change::Set(..) | Change::Write(..) | Change::Patch(Patch { grows: true, .. }, _)
        )
    }

    fn check(&self) -> Result<(), String> {
        match self {
            Change::Delete => Ok(()),
            Change::Set(value, _) => limits::value_within(value, MAX_VALUE),
            Change::Write(Overwrite { len, runs, .. }, _) => {
                let fits = |(at, run): &(u64, Bytes)| at.saturating_add(run.len() as u64) <= *len;
                (*len <= MAX_STRING as u64 && runs.iter().all(fits))
                    .then_some(())
                    .ok_or_else(|| "not a change of a string".to_owned())
            }
            Change::Patch(
                Patch {
                    kind, head, pages, ..
                },
                _,
            ) => {
                let fits = pages
                    .values()
                    .flatten()
                    .chain([head])
                    .all(|page| (1..=MAX_PAGE).contains(&page.len()));
                (fits && *kind != Kind::String)
                    .then_some(())
                    .ok_or_else(|| "not a change of a collection".to_owned())
            }
        }
    }
}

/// What a transaction does in one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The changes of keys, in their order. A watched key may have several.
    #[serde(deserialize_with = "few")]
    pub changes: SmallVec<(Bytes, Change), 1>,
    /// What subscribers are told, and what matters to the returns of pops.
    pub notes: Vec<Note>,
}

/// A part for each shard that a transaction has locked, also if nothing changes there.
pub type Parts = PerShard<Arc<Part>>;

impl Part {
    /// One without changes, which takes no allocation.
    pub(crate) fn none() -> Arc<Part> {
        static NONE: LazyLock<Arc<Part>> = LazyLock::new(Arc::default);
        NONE.clone()
    }

    fn each(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().map(|(_, change)| change)
    }

    /// The limits of each change.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check(&self) -> Result<(), String> {
        self.each().try_for_each(Change::check)
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.changes.iter().map(|(key, _)| key)
    }

    /// The keys and channels that it writes to.
    pub fn subjects(&self) -> impl Iterator<Item = &Bytes> {
        self.keys().chain(self.notes.iter().map(Note::subject))
    }

    /// Bytes of its keys, values and notes.
    pub fn bytes(&self) -> usize {
        let changes = self
            .changes
            .iter()
            .map(|(key, change)| key.len() + change.bytes());
        changes.chain(self.notes.iter().map(Note::bytes)).sum()
    }

    /// Whether it may make the stored data grow.
    pub fn stores(&self) -> bool {
        self.each().any(Change::stores)
    }

    /// The lowest feature level that has all its changes.
    pub fn level(&self) -> u32 {
        if (self.notes.iter()).any(|note| matches!(note, Note::Returns(..))) {
            return level::POP_RETURNS;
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

    /// Whether a key or a field gets a time of day for its deadline.
    pub fn is_dated(&self) -> bool {
        let mut deadlines = self.each().filter_map(Change::expires);
        deadlines.any(|at| at.unix_ms.is_some()) || self.each().any(Change::is_timed)
    }
}

/// A message about a transaction that may be repeated, and come at any later time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// To the home: the coordinator lives.
    Renew,
    /// To the home: ends it, unless it is committed.
    Abort,
    /// To another shard: it will never commit.
    Release,
    /// To another shard, from the home: it is committed.
    Finish(Arc<Part>),
    /// To the home: all shards have finished it.
    Forget,
    /// To a shard that knows the outcome: applies or deletes a slice, and frees keys. `Done`:
    /// nothing is left. Level 4.
    Proceed,
    /// To the home: it is large, so it may last for ten minutes in all. Level 4.
    Prolong,
}

impl Notice {
    /// The lowest feature level that has it.
    pub fn level(&self) -> u32 {
        match self {
            Notice::Renew | Notice::Abort | Notice::Release | Notice::Forget => level::TRANSACTIONS,
            Notice::Finish(part) => part.level(),
            Notice::Proceed | Notice::Prolong => level::STAGED_WRITES,
        }
    }
}

/// A request about transactions that is no step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Reads keys.
    ReadKeys {
        /// The transaction that has locked them. `None`: waits until they are not locked.
        holder: Option<TxnId>,
        /// The keys.
        claim: Claim,
        /// Most bytes of values in the answer.
        room: u64,
    },
    /// Waits at the leader, for a while, until it is the caller's turn at these keys of one shard.
    /// A caller that will lock them takes its shards in their order.
    Wait {
        /// The keys.
        keys: Vec<Bytes>,
        /// Names the caller's place in the line. For locks it is the transaction's secret.
        ticket: u64,
        /// The caller will lock the keys, and not only write them.
        locks: bool,
    },
    /// Asks the home whether a transaction has a record.
    Ask(TxnId),
    /// Puts a notice into the log.
    Tell(TxnId, Notice),
    /// Reads pages of a collection, locked or not.
    Pages(Fetch),
    /// Reads the presence of a key at once, whatever the caller has last seen. A server sends it to
    /// find the group of a shard.
    Await(Bytes, Presence),
    /// Puts notices for several shards of a group into one log entry. Level 4.
    TellAll(#[serde(deserialize_with = "bounded")] Vec<AddressedNotice>),
    /// Asks the leader questions about any shards of its group.
    Questions(Arc<Questions>),
    /// Tells the leader which keys are awaited. `Over`: it does not have their set.
    Interest(Interest),
    /// Waits at the leader, for a while, until one of them has changed. `Over` likewise.
    Poll(Poll),
    /// Like Pages for a string, in blocks of `width` bytes. Zeros at their ends are left out.
    Blocks(Fetch),
    /// Polls the leader's line, which holds that until it has news.
    Queue(QueueRequest),
    /// Lets the leader carry out jobs. Unlike the others it has a number. Level 5.
    Jobs(Arc<JobsRequest>),
    /// Asks the leader about an index, in all shards of its group. The encoding is the servers'
    /// own. Level 5.
    Search(Bytes),
    /// Polls the leader's line in the place of Queue.
    NumberedQueue(NumberedQueue),
    /// Jobs, with the microseconds since the command of each has begun. They keep that priority.
    /// Last come the milliseconds for which their sender still waits.
    AgedJobs(
        Arc<JobsRequest>,
        #[serde(deserialize_with = "bounded")] Vec<u64>,
        u32,
    ),
    /// Waits at the leader, for a while, until the clocks of a majority are past a time of day in
    /// milliseconds since 1970. `Busy`: they are not yet.
    AwaitTime(u64),
}

/// A notice about a transaction, with the shard that it is for.
pub type AddressedNotice = (ShardId, TxnId, Notice);

/// Most pages that one [`Fetch`] names.
pub const MAX_FETCH: usize = Threshold::FetchPages.usual();

/// Pages that a coordinator lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// The key of their collection.
    pub key: Bytes,
    /// The version that the key must still have.
    pub version: u64,
    /// Their numbers.
    pub numbers: Vec<u64>,
    /// The first page may come with all of its block of this many numbers, a power of two.
    pub width: u64,
}

/// What operations ask of their shards, in a cluster that has `shards`.
pub fn claims<'a>(ops: impl IntoIterator<Item = &'a Op>, shards: u32) -> Claims {
    let mut all = Vec::new();
    for op in ops {
        let (keys, needs_values) = (op.key_list(), needs_values(op));
        let share = op.stores().then(|| match op.adds() {
            true => op.bytes().div_ceil(keys.len().max(1)).max(1) as u64,
            false => 0,
        });
        let dated = matches!(op, Op::Redis(kv_redis::Op::Write(w)) if w.names_time_of_day());
        let each = |key: &'a Bytes| ((slot::shard(key, shards), key, needs_values), share, dated);
        all.extend(keys.into_iter().map(each));
    }
    // Of the same key the last stays, which needs its value if any does.
    all.sort_unstable_by_key(|(key, ..)| *key);
    let each = all.chunk_by(|a, b| a.0.0 == b.0.0).map(|own| {
        let keys = own
            .iter()
            .map(|((_, key, needed), ..)| (Bytes::clone(key), *needed));
        let claim = Claim {
            keys: keys.collect(),
            stores: own.iter().filter_map(|one| one.1).reduce(|a, b| a + b),
            dated: own.iter().any(|one| one.2),
        };
        (own[0].0.0, claim)
    });
    each.collect()
}

/// Whether an operation may read a value, or keep a part of it.
fn needs_values(op: &Op) -> bool {
    match op {
        Op::Put { .. } | Op::Delete { .. } | Op::Expect { .. } => false,
        Op::Append { .. } | Op::CompareAndSet { .. } => true,
        Op::Redis(op) if op.message().is_some() => false,
        Op::Redis(kv_redis::Op::Read(read)) => !matches!(read, Read::Exists(_)),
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

/// The limits of the locks of one log entry.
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
    /// The limits of the keys that a coordinator asks for.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check_claims(self, claims: &Claims) -> Result<(), String> {
        self.check_keys(claims.values().flat_map(|claim| claim.keys.keys()))
    }
}

/// The limits of the keys of one log entry.
///
/// # Errors
/// The reason names the limit.
pub fn check_keys<'a>(keys: impl Iterator<Item = &'a Bytes>) -> Result<(), String> {
    Capacity::ENTRY.check_keys(keys)
}

/// The limits of the changes of one log entry.
///
/// # Errors
/// The reason names the limit.
pub fn check_parts<'a>(parts: impl Iterator<Item = &'a Part> + Clone) -> Result<(), String> {
    check_keys(parts.clone().flat_map(Part::keys))?;
    if parts.clone().map(|part| part.notes.len()).sum::<usize>() > 2 * MAX_KEYS {
        return Err(format!(
            "more than {} notifications in one transaction",
            2 * MAX_KEYS
        ));
    }
    parts.clone().try_for_each(Part::check)?;
    Capacity::ENTRY.check_bytes(parts.map(Part::bytes).sum())
}

/// The same for changes that a record may keep. Any group of level 3 must be able to read them.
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
