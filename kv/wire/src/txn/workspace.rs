//! The workspace: a private copy of a transaction's keys, on which its commands are executed.
//!
//! A coordinator loads the workspace from its shard reads, executes the commands with the same code
//! as the state machine, and takes the write set out with [`Workspace::into_parts`].
//!
//! At first the workspace has only the heads of collections, and a script may use keys that it has
//! not declared. So an execution records the pages and keys that are [missing](MissingData). Its
//! results are then discarded: the caller fetches the missing data into a clean workspace, and
//! executes again. For optimistic execution on a group's leader, the workspace has a [`Source`]
//! instead, from which it loads keys and pages on demand.
//!
//! A command's change of a key stays *pending* in the key's state. At the end, `into_parts` makes
//! one change of the write set from each such key. Where watchers must see each of several writes,
//! [`Workspace::end_write`] does so earlier. A write *fails* if it exceeds a limit, misses a page
//! or a value, or has a comparison that is false. It then changes nothing: a single write is
//! discarded, and one of a transaction batch is rolled back by the undo log. An error reply, such
//! as `WRONGTYPE`, is no failure.
//!
//! A collection's *head* is the value of its key, with the root of its B+ tree, and *pages* are the
//! other nodes. A long string is held in *blocks* of a fixed size. *Work* is a budget for
//! computation, in units of about one copied byte. An execution that exceeds the light budget of
//! some milliseconds is repeated as a *heavy* one, with a budget of seconds.

mod blocks;
mod keyspace;
mod limit_usage;
mod missing_data;
mod script_calls;
mod source;
#[cfg(test)]
mod tests;
mod undo;
mod write_set;

pub use limit_usage::LimitUsage;
pub use missing_data::MissingData;
pub use source::Source;

use super::{ABSENT, Claim, KeyState, Part, Parts, ReadVersion, RemainingTtl, ShardRead};
use crate::capacity::Capacity;
use crate::execute;
use crate::op::{MAX_FOUND_BYTES, Op, Outcome, check_key};
use crate::txn_batch::Receipt;
use blocks::Blocks;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use indexmap::IndexMap;
use kv_redis::channels::Classes;
use kv_redis::level::STAGED_WRITES;
use kv_redis::{Deadline, Kind, Now, Patch, collection, size_seen};
use kv_thresholds::Threshold;
use missing_data::FetchedPages;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use undo::Undo;

/// The error for a command that exceeds the work budget or the memory of a coordinator.
pub const TOO_MUCH: &str = "the command needs more elements at once than the limit of some millions, \
                            or more memory: use smaller ranges, or HSCAN, SSCAN or ZSCAN";

/// Most bytes of pages that one log entry replaces or deletes. Every member reads them, to keep its
/// count of stored bytes.
const MAX_REPLACED: usize = 16 << 20;
/// The extra work budget that a heavy write gets for each of its arguments.
const WORK_PER_ARGUMENT: u64 = 32 << 10;
/// The extra work budget that a heavy write gets for each byte of its arguments.
const WORK_PER_INPUT_BYTE: u64 = 256;
/// The overhead that each key and each element adds to [`Workspace::growth`].
const ELEMENT_BYTES: u64 = 128;

/// One key of a workspace: its current state, what was read of it, and its pending change.
#[derive(Clone, Default)]
struct Key {
    shard: ShardId,
    /// The version that the key gets if it changes. Under locks, the shard has named one for all
    /// its keys. With a [`Source`] it is a placeholder, and the commit assigns the real one.
    next_version: u64,
    /// The current state, including the changes made in the workspace.
    state: KeyState,
    /// The version that the key had when it was read. Its top bit, [`ABSENT`], marks an absent key.
    read_version: u64,
    /// The length that the value had when it was read. It tells which blocks can be fetched, and
    /// what replacing the value costs a member.
    stored_len: u32,
    /// The TTL that the key had when it was read. It becomes `None` when a command sets a new one.
    /// At the commit, only a new TTL gets the age of the lock added.
    kept_ttl: Option<RemainingTtl>,
    /// The key has a pending change.
    changed: bool,
    /// The key was absent when it was read, and no change in the write set creates it yet.
    is_new: bool,
    /// The current write has used the key, so the undo log has its earlier state.
    is_used: bool,
    /// The key may have *pop returns*: elements go back to it if a pop's reply is never sent.
    is_popped: bool,
    /// How many commands such as `SREM` have put a note into the write set, which cancels the
    /// return of the elements that they remove. After 255, further ones add no note, and cancel no
    /// return.
    removals: u8,
    /// The keyspace notifications that are enabled in the key's shard.
    classes: Classes,
    /// The fetched pages of a collection, or the fetched blocks of a long string.
    fetched: Option<Arc<FetchedPages>>,
    /// The pending change of a collection.
    patch: Option<Box<Patch>>,
    /// The blocks of a long string that is not held as one value.
    blocks: Option<Box<Blocks>>,
}

impl Key {
    /// Makes a key from its state as read. If `may_fetch_blocks` is set, a long string whose value
    /// is not in the state will be fetched in blocks.
    fn new(
        shard: ShardId,
        next_version: u64,
        classes: Classes,
        key_state: KeyState,
        may_fetch_blocks: bool,
    ) -> Key {
        let is_string = key_state.kind == Kind::String;
        let blocks = (may_fetch_blocks && is_string && key_state.value.is_none())
            .then(|| Blocks::of_stored(key_state.len as usize))
            .flatten();
        Key {
            fetched: (!is_string || blocks.is_some()).then(|| {
                Arc::new(FetchedPages {
                    version: key_state.version,
                    is_string,
                    ..FetchedPages::default()
                })
            }),
            patch: None,
            blocks,
            stored_len: key_state.len as u32,
            shard,
            next_version,
            read_version: key_state.version,
            kept_ttl: key_state.expires,
            is_new: !key_state.exists(),
            // The *audience* of a key is its watchers, its subscribers and its pop returns.
            is_popped: key_state.audience.has_pops(),
            removals: 0,
            state: key_state,
            changed: false,
            is_used: false,
            classes,
        }
    }

    /// The key's size for [`Workspace::growth`].
    fn size(&self) -> i64 {
        let KeyState {
            kind, len, value, ..
        } = &self.state;
        let head = value.as_ref().filter(|_| *kind != Kind::String);
        let (paged, elements) = head.map_or((0, 0), |head| {
            // The head has the bytes of all pages, and the number of elements.
            (collection::paged(head), collection::len(head))
        });
        (len + paged + ELEMENT_BYTES * (elements + u64::from(self.state.exists()))) as i64
    }

    /// The bytes of the stored pages that `next` changes, and that the pending patch has not
    /// changed already. A *fresh* patch begins a new collection, and so changes no stored page.
    fn replaced_by(&self, next: &Patch) -> usize {
        let is_stored = |number: &&u64| {
            !next.fresh
                && self
                    .patch
                    .as_ref()
                    .is_none_or(|pending| !pending.fresh && !pending.pages.contains_key(number))
        };
        let stored = |number| self.fetched.as_ref()?.pages.get(number)?.as_ref();
        next.pages
            .keys()
            .filter(is_stored)
            .filter_map(stored)
            .map(Bytes::len)
            .sum()
    }
}

/// A private copy of keys from any shards.
///
/// Its log time is 0, because the log times of groups are unrelated: each TTL counts from the
/// moment at which its key was read.
#[derive(Clone, Default)]
pub struct Workspace<'a> {
    /// The remaining [work](kv_redis::Keyspace::spend) budget.
    pub work: u64,
    /// Whether heavy work is allowed. Writes then get extra budget for their arguments.
    pub is_heavy: bool,
    /// Whether the transaction is large. An execution of its jobs then gets a longer time limit.
    pub is_long: bool,
    pub capacity: Capacity,
    /// Whether the changes must suit groups of feature level 3: strings are read and written whole,
    /// not in blocks, and all changes fit into one entry.
    pub is_whole: bool,
    /// The most bytes that a command may [allocate](kv_redis::Keyspace::allocate), or `None` for no
    /// limit.
    pub heap: Option<usize>,
    /// The largest allocation that was refused for exceeding `heap`. Unless this is 0, the
    /// execution must be discarded, and repeated with more memory.
    pub missing_heap: usize,
    /// The first time that a long string is missed whole, the other unfetched strings here count as
    /// missing too, unless they are much longer. This says that it has happened.
    has_read_strings_ahead: bool,
    /// A command has used a key whose popped elements may still be returned. From then on, each
    /// write checks whether it cancels a return.
    has_popped_keys: bool,
    /// The first key that a command has used and the workspace did not have.
    pub first_missing_key: Option<Bytes>,
    missing_keys: BTreeSet<Bytes>,
    /// For each key, the numbers of the pages or blocks that were needed and not fetched.
    missing_pages: BTreeMap<Bytes, BTreeSet<u64>>,
    /// The current command of a script has missed a page.
    has_just_missed_page: bool,
    /// How many commands the current write has called since its first made-up reply, if it has one.
    speculative_calls: Option<u32>,
    /// The first commands of scripts that have missed a page, for [`Workspace::repeat_calls`].
    missed_calls: Vec<kv_redis::Op>,
    /// Some write of this execution has had a made-up reply.
    has_speculated: bool,
    /// The keys were read without locks, so their TTLs count from their groups' last log entries.
    pub is_unlocked: bool,
    /// A command of a script may have depended on those TTLs, or on the time of such an entry.
    has_used_log_time: bool,
    /// The states of the known keys. A missing key is *guessed* to be like the one with the most
    /// similar name, so that a script goes on and reveals further keys in the same execution.
    models: Option<Arc<BTreeMap<Bytes, KeyState>>>,
    keys: IndexMap<Bytes, Key>,
    /// The index in `keys` of the key that was used last. A command uses its key several times in a
    /// row, and this spares it the hashing. It is only a guess, since keys may be removed.
    last_used: usize,
    /// The write set so far, by shard, without the pending changes in `keys`.
    parts: Parts,
    now: Now,
    /// The feature level, which decides how commands behave.
    level: u32,
    /// The bytes (not the work) of values that were read or built, which [`Capacity::read`] limits.
    pub spent: usize,
    /// The bytes of the replies that an execution has made, for the coordinator's memory
    /// accounting.
    pub replies: usize,
    /// See [`Workspace::growth`].
    grown: i64,
    /// An operation that [adds](Op::adds) data was executed, so the disk quota applies in full.
    pub adds: bool,
    /// A script has read the workspace's wall-clock time. No later script may see an earlier one,
    /// so the coordinator commits only when the clocks of its groups are past it.
    pub shows_time: bool,
    /// For a transaction batch: the replies to forwarded requests, which its commit stores.
    pub receipts: Vec<Receipt>,
    /// Bytes of stored pages that were replaced or deleted.
    replaced: usize,
    /// Where keys and pages are loaded from on demand, during optimistic execution at a leader.
    source: Option<&'a dyn Source>,
    /// See [`Workspace::compare_no_versions`].
    any_absence: bool,
    /// The undo log of the current write, between its beginning and its end.
    undo: Option<Undo>,
}

impl Workspace<'_> {
    /// An empty workspace, whose commands behave as at this feature level.
    pub fn new(level: u32) -> Self {
        Workspace {
            work: Threshold::LightWork.get() as u64,
            level,
            is_whole: level < STAGED_WRITES,
            ..Workspace::default()
        }
    }

    /// Makes room for so many further keys.
    pub fn reserve(&mut self, keys: usize) {
        self.keys.reserve(keys);
    }

    /// Adds the keys that a claim names in one shard, with the states that were read for them.
    pub fn add(&mut self, shard: ShardId, claim: &Claim, shard_read: ShardRead) {
        self.now.unix_ms = self.now.unix_ms.max(shard_read.unix_ms);
        let key = |((name, needed), key_state): ((&Bytes, &bool), KeyState)| {
            // `needed` says whether the commands need the key's value.
            let may_fetch_blocks = *needed && !self.is_whole;
            let key = Key::new(
                shard,
                shard_read.version,
                shard_read.classes,
                key_state,
                may_fetch_blocks,
            );
            (name.clone(), key)
        };
        // Even a shard without changes gets a part, since finishing that unlocks it.
        self.parts.insert(shard, Part::none());
        self.keys
            .extend(claim.keys.iter().zip(shard_read.key_states).map(key));
    }

    /// All keys with their current states.
    pub fn key_states(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        self.keys.iter().map(|(name, key)| (name, &key.state))
    }

    /// All keys with the versions at which they were read, for the checkers of the simulation. What
    /// a commit validates comes from [`Workspace::into_effects`].
    pub fn read_versions(&self) -> Vec<ReadVersion> {
        let version = |key: &Key| (key.read_version < ABSENT).then_some(key.read_version);
        Vec::from_iter(
            self.keys
                .iter()
                .map(|(name, key)| (name.clone(), version(key))),
        )
    }

    /// The current state of a key, or `None` if the workspace does not have it. This does not count
    /// as a use of the key.
    pub fn peek(&self, name: &Bytes) -> Option<&KeyState> {
        self.keys.get(name).map(|key| &key.state)
    }

    /// The keys that exist, and have changed since they were read.
    pub fn written(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        let keys = self.keys.iter();
        let changed =
            keys.filter(|(_, key)| key.state.exists() && key.state.version != key.read_version);
        changed.map(|(name, key)| (name, &key.state))
    }

    /// By how many keys the changes make the database with this number grow. It may be negative.
    pub fn added(&self, number: u8) -> i64 {
        let in_database =
            (self.keys.iter()).filter(|(name, _)| kv_redis::database::of(name) == number);
        let added =
            |key: &Key| i64::from(key.state.exists()) - i64::from(key.read_version < ABSENT);
        in_database.map(|(_, key)| added(key)).sum()
    }

    /// Estimates the memory that a script needs for all keys and for what was fetched of them: 512
    /// bytes for each key, eight times the bytes of its pages, and four times those of its blocks.
    pub fn input_bytes(&self) -> usize {
        let fetched = |key: &Key| match key.fetched.as_deref() {
            Some(held) if held.is_string => held.pages.len() * Threshold::StringBlock.get() / 2,
            held => held.map_or(0, |held| held.bytes),
        };
        self.keys.values().map(|key| 512 + 8 * fetched(key)).sum()
    }

    /// Estimates the bytes by which the values have grown, with an overhead for each key and
    /// element. A script gets more time as this grows, so one that only loops gets none.
    pub fn growth(&self) -> usize {
        self.grown.max(0) as usize
    }

    /// Changes the value of a key, and counts its growth.
    fn resizing(&mut self, key: &Bytes, change: impl FnOnce(&mut Key)) -> Result<(), String> {
        let key = self.key(key)?;
        let before = key.size();
        change(key);
        let grown = key.size() - before;
        self.grown = self.grown.saturating_add(grown);
        Ok(())
    }

    /// If heavy work is allowed and `op` is a write, raises the work budget in proportion to its
    /// arguments. A budget of 0 stays, because it shows that the execution ran out of work.
    pub fn allow_for(&mut self, op: &kv_redis::Op) {
        if self.is_heavy && self.work > 0 && matches!(op, kv_redis::Op::Write(_)) {
            let arguments = op.words().map_or(1, kv_redis::Words::arguments) as u64;
            self.work += WORK_PER_ARGUMENT * arguments + WORK_PER_INPUT_BYTE * op.bytes() as u64;
        }
    }

    /// Undoes all changes since the clone `to` was made. The record of missing data and the usage
    /// of the limits stay.
    pub fn roll_back(&mut self, to: Self) {
        (self.keys, self.parts, self.undo) = (to.keys, to.parts, to.undo);
    }

    /// Executes one write. Returns its outcomes and its write set, which has no changes if an
    /// operation has failed.
    pub fn execute(mut self, ops: &[Op]) -> (Vec<Outcome>, Parts) {
        (self.run(ops), self.into_parts())
    }

    /// Executes the only write of this workspace. If an operation fails, all changes are discarded.
    pub fn run(&mut self, ops: &[Op]) -> Vec<Outcome> {
        self.adds |= ops.iter().any(Op::adds);
        // On a workspace, the error type of `execute::all` is `Infallible`.
        let Ok(outcomes) = execute::all(self, ops);
        if outcomes.iter().any(Outcome::fails) {
            self.find_missing_pages(ops);
            self.discard();
        }
        outcomes
    }

    /// Executes one operation of a job, between its scripts or other commands. The caller sets
    /// `adds`, and discards the changes if the operation fails.
    // `run_one` and `run_read` are neither generic nor inlined, so that other crates do not compile
    // all commands again.
    #[inline(never)]
    pub fn run_one(&mut self, op: &Op) -> Outcome {
        let Ok(mut outcomes) = execute::all(self, std::slice::from_ref(op));
        outcomes.remove(0)
    }

    /// Executes a read.
    ///
    /// # Errors
    /// The limit that it exceeds.
    #[inline(never)]
    pub fn run_read(&mut self, read: &kv_redis::Read) -> Result<kv_redis::Reply, String> {
        read.execute(self)
    }

    /// A write stops at its first missing page. So if one was missed, this executes all operations
    /// again, going on after failures, to find the pages that the later ones will miss. One round
    /// trip then fetches them all. The caller discards the changes.
    fn find_missing_pages<'a>(&mut self, ops: impl IntoIterator<Item = &'a Op>) {
        let ops = Vec::from_iter(ops);
        if self.has_missing_pages() && ops.len() > 1 {
            for op in ops {
                let Ok(_) = execute::all(self, std::slice::from_ref(op));
            }
        }
    }

    /// Returns a key for a command to use. Adds it if it is unknown, and saves it in the undo log
    /// if there is one.
    fn key(&mut self, key: &Bytes) -> Result<&mut Key, String> {
        if (self.keys.get_index(self.last_used)).is_none_or(|(name, _)| name != key) {
            self.last_used = match self.keys.get_index_of(key) {
                Some(index) => index,
                None => self.add_unknown(key)?,
            };
        }
        let index = self.last_used;
        self.note_use(index);
        self.has_popped_keys |= self.keys[index].is_popped;
        Ok(&mut self.keys[index])
    }

    /// Loads a key from the source. Without a source, records it as missing and adds a guess.
    /// Returns the key's index.
    fn add_unknown(&mut self, key: &Bytes) -> Result<usize, String> {
        check_key(key)?;
        self.count(key.len())?;
        let (index, most) = (self.keys.len(), self.capacity.keys);
        if index >= most {
            return Err(format!("more than {most} keys in one transaction"));
        }
        if !self.load_key(key)? {
            if !self.is_speculating() {
                self.first_missing_key.get_or_insert_with(|| key.clone());
                self.missing_keys.insert(key.clone());
            }
            let key_state = self.guess(key);
            let guess = Key {
                state: key_state,
                ..Key::default()
            };
            self.keys.insert(key.clone(), guess);
        }
        Ok(index)
    }

    /// The value of a key, which is empty for an absent key. A shard read lacks a value that was
    /// not asked for, or had no room. This then records the key as missing and fails. The error is
    /// discarded with the execution, if the caller can fetch the value.
    fn value(&mut self, key: &Bytes) -> Result<Bytes, String> {
        let key_state = &self.key(key)?.state;
        let value = key_state
            .value
            .clone()
            .or_else(|| (key_state.len == 0).then(Bytes::new));
        value.ok_or_else(|| {
            self.missing_keys.insert(key.clone());
            too_many_values(self.spent, self.level)
        })
    }

    /// Counts bytes of values that were read or built against [`Capacity::read`].
    ///
    /// # Errors
    /// The reason names their limit.
    pub fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.spent += bytes;
        (self.spent <= self.capacity.read)
            .then_some(())
            .ok_or_else(|| values_above(self.capacity.read, self.spent, self.level))
    }

    /// Replaces a key by a string, or deletes it if `value` is `None`.
    fn replace(
        &mut self,
        key: &Bytes,
        value: Option<Bytes>,
        deadline: Option<Deadline>,
    ) -> Result<(), String> {
        let expires = deadline.map(|at| RemainingTtl::of(at, self.now));
        self.resizing(key, |key| {
            (key.changed, key.patch, key.blocks) = (true, None, None);
            key.state = KeyState {
                version: key.next_version | if value.is_some() { 0 } else { ABSENT },
                len: value.as_ref().map_or(0, |value| value.len() as u64),
                expires,
                value,
                audience: key.state.audience,
                kind: Kind::String,
            };
        })
    }
}

/// The error for a command whose values have `bytes` in all, more than [`MAX_FOUND_BYTES`]. It
/// names `bytes` only from feature level 4 on, so that members of two releases reply alike.
pub fn too_many_values(bytes: usize, level: u32) -> String {
    values_above(MAX_FOUND_BYTES, bytes, level)
}

/// Like [`too_many_values`], for any `limit`.
pub fn values_above(limit: usize, bytes: usize, level: u32) -> String {
    let size = size_seen(bytes, level);
    format!("the keys of this command have values of more than {limit} bytes together{size}")
}
