//! A copy of the keys of a transaction, on which its operations are executed.
//!
//! It has the heads of collections, and notes the pages and keys that a run [lacks](MissingData). Such a
//! run counts for nothing: its caller adds what was missing to a clean copy, and runs it again. On
//! a group's leader it has a [`Source`] instead, and takes keys and pages from that as it goes.

mod blocks;
mod keyspace;
mod missing_data;
mod source;
#[cfg(test)]
mod tests;
mod undo;
mod write_set;

pub use missing_data::MissingData;
pub use source::Source;

use super::{ABSENT, Claim, KeyState, Part, Parts, Reading, RemainingTtl, ShardRead};
use crate::capacity::Capacity;
use crate::execute;
use crate::op::{MAX_FOUND_BYTES, Op, Outcome, check_key};
use crate::step::AtomicWrite;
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

/// Why a command is refused that is beyond the work, or the memory, of a coordinator.
pub const TOO_MUCH: &str = "the command needs more elements at once than the limit of some millions, \
                            or more memory: use smaller ranges, or HSCAN, SSCAN or ZSCAN";

/// Most bytes of pages that one log entry replaces or deletes: every member reads them.
const MAX_REPLACED: usize = 16 << 20;
/// The work that a heavy write gets for each of its arguments, and for each of their bytes.
const INPUT_WORK: (u64, u64) = (32 << 10, 256);
/// What a key or an element counts besides its bytes.
const ELEMENT_BYTES: u64 = 128;

#[derive(Clone, Default)]
struct Key {
    shard: ShardId,
    /// The version that a change gives it.
    next_version: u64,
    found: KeyState,
    /// The version that it had at its look.
    seen: u64,
    /// The length of its value then.
    stored: u32,
    /// The deadline that it had at its look, until it gets a new one.
    kept: Option<RemainingTtl>,
    /// It has a change that is not in its part yet.
    changed: bool,
    /// It was absent at its look, and no change in its part creates it.
    is_new: bool,
    /// The write that may be undone has used it.
    is_used: bool,
    /// Elements that were popped from it may still go back.
    is_popped: bool,
    /// The notes about its removed elements. Beyond 255, such elements go back.
    removals: u8,
    classes: Classes,
    /// Of a collection or a long string.
    fetched: Option<Arc<FetchedPages>>,
    patch: Option<Box<Patch>>,
    blocks: Option<Box<Blocks>>,
}

impl Key {
    /// `in_part`: a long string that has not come along is fetched in blocks.
    fn new(
        shard: ShardId,
        next_version: u64,
        classes: Classes,
        found: KeyState,
        in_part: bool,
    ) -> Key {
        let is_string = found.kind == Kind::String;
        let blocks = (in_part && is_string && found.value.is_none())
            .then(|| Blocks::of_stored(found.len as usize))
            .flatten();
        Key {
            fetched: (!is_string || blocks.is_some()).then(|| {
                Arc::new(FetchedPages {
                    version: found.version,
                    is_string,
                    ..FetchedPages::default()
                })
            }),
            patch: None,
            blocks,
            stored: found.len as u32,
            shard,
            next_version,
            seen: found.version,
            kept: found.expires,
            is_new: !found.exists(),
            is_popped: found.audience.has_pops(),
            removals: 0,
            found,
            changed: false,
            is_used: false,
            classes,
        }
    }

    /// What it counts for [`Workspace::growth`].
    fn size(&self) -> i64 {
        let KeyState {
            kind, len, value, ..
        } = &self.found;
        let head = value.as_ref().filter(|_| *kind != Kind::String);
        let (paged, elements) = head.map_or((0, 0), |head| {
            (collection::paged(head), collection::len(head))
        });
        (len + paged + ELEMENT_BYTES * (elements + u64::from(self.found.exists()))) as i64
    }

    /// Bytes of the stored pages that a patch is the first to change.
    fn replaced_by(&self, next: &Patch) -> usize {
        let is_stored = |number: &&u64| {
            !next.fresh
                && self
                    .patch
                    .as_ref()
                    .is_none_or(|own| !own.fresh && !own.pages.contains_key(number))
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

/// Keys of any shards. Its log time is 0: each key counts from the moment of its own look.
#[derive(Clone, Default)]
pub struct Workspace<'a> {
    /// The [work](kv_redis::Keyspace::spend) that it may still do.
    pub work: u64,
    /// It may do heavy work, and its writes get more for their arguments.
    pub is_heavy: bool,
    /// Its transaction is large, so a run may take long.
    pub is_long: bool,
    /// Its limits.
    pub capacity: Capacity,
    /// Its changes are for groups of level 3: each has a whole string, and all fit into one entry.
    pub is_whole: bool,
    /// The most bytes that a command may [allocate](kv_redis::Keyspace::allocate). `None`: any.
    pub heap: Option<usize>,
    /// The most that one has asked for beyond that. Unless it is 0, the run counts for nothing.
    pub lacking_heap: usize,
    lacks_strings: bool,
    /// It has used a key whose popped elements may still go back.
    has_popped_keys: bool,
    /// The first key that it was asked for and did not have.
    pub first_lacking: Option<Bytes>,
    lacking_keys: BTreeSet<Bytes>,
    lacking_pages: BTreeMap<Bytes, BTreeSet<u64>>,
    /// What lacking keys are guessed from.
    models: Option<Arc<BTreeMap<Bytes, KeyState>>>,
    keys: IndexMap<Bytes, Key>,
    parts: Parts,
    now: Now,
    level: u32,
    /// Bytes of values that were read or made.
    pub spent: usize,
    /// Bytes of the replies that a run has made, for the account of its coordinator's memory.
    pub replies: usize,
    /// See [`Workspace::growth`].
    grown: i64,
    /// An operation that [adds](Op::adds) data was executed.
    pub adds: bool,
    /// Its time of day was shown to a script, so no later one may have an earlier time.
    pub shows_time: bool,
    /// They are stored by the entry that commits its changes.
    pub receipts: Vec<Receipt>,
    /// Bytes of stored pages that were replaced or deleted.
    replaced: usize,
    source: Option<&'a dyn Source>,
    /// While a write may be undone.
    undo: Option<Undo>,
}

/// How much of its limits a [`Workspace`] had used at some moment.
#[derive(Clone, Copy)]
pub struct LimitUsage {
    work: u64,
    spent: usize,
    grown: i64,
    replaced: usize,
}

impl Workspace<'_> {
    /// No keys yet. Commands have the behaviour of this feature level.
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

    /// Adds the keys of a shard.
    pub fn add(&mut self, shard: ShardId, claim: &Claim, look: ShardRead) {
        self.now.unix_ms = self.now.unix_ms.max(look.unix_ms);
        let key = |((name, needed), found): ((&Bytes, &bool), KeyState)| {
            let in_part = *needed && !self.is_whole;
            let key = Key::new(shard, look.version, look.classes, found, in_part);
            (name.clone(), key)
        };
        self.parts.insert(shard, Part::none());
        self.keys.extend(claim.keys.iter().zip(look.found).map(key));
    }

    /// Adds the keys of another copy. Neither has changes.
    pub fn extend(&mut self, other: Self) {
        self.now.unix_ms = self.now.unix_ms.max(other.now.unix_ms);
        self.keys.extend(other.keys);
    }

    /// Its keys.
    pub fn found(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        self.keys.iter().map(|(name, key)| (name, &key.found))
    }

    /// Its keys, as their looks have found them.
    pub fn readings(&self) -> Vec<Reading> {
        let seen = |key: &Key| (key.seen < ABSENT).then_some(key.seen);
        Vec::from_iter(
            self.keys
                .iter()
                .map(|(name, key)| (name.clone(), seen(key))),
        )
    }

    /// One of them. That does not count as using it.
    pub fn peek(&self, name: &Bytes) -> Option<&KeyState> {
        self.keys.get(name).map(|key| &key.found)
    }

    /// Those that have changed since their look, and exist.
    pub fn written(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        let keys = self.keys.iter();
        let changed = keys.filter(|(_, key)| key.found.exists() && key.found.version != key.seen);
        changed.map(|(name, key)| (name, &key.found))
    }

    /// By how many keys a database has grown since their looks.
    pub fn added(&self, number: u8) -> i64 {
        let own = (self.keys.iter()).filter(|(name, _)| kv_redis::database::of(name) == number);
        let added = |key: &Key| i64::from(key.found.exists()) - i64::from(key.seen < ABSENT);
        own.map(|(_, key)| added(key)).sum()
    }

    /// About the memory that a script needs for all its keys and for what was fetched of them.
    pub fn input_bytes(&self) -> usize {
        let fetched = |key: &Key| match key.fetched.as_deref() {
            Some(of) if of.is_string => of.pages.len() * Threshold::StringBlock.get() / 2,
            of => of.map_or(0, |of| of.bytes),
        };
        self.keys.values().map(|key| 512 + 8 * fetched(key)).sum()
    }

    /// About the bytes by which its values have grown, with some on top of each key and element. A
    /// script that is endless but builds nothing has none.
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

    /// Lets a heavy write do the work that its arguments ask for.
    pub fn allow_for(&mut self, op: &kv_redis::Op) {
        if self.is_heavy && self.work > 0 && matches!(op, kv_redis::Op::Write(_)) {
            let arguments = op.words().map_or(1, kv_redis::Words::arguments) as u64;
            self.work += INPUT_WORK.0 * arguments + INPUT_WORK.1 * op.bytes() as u64;
        }
    }

    /// Undoes all changes since a clone was made. What was lacked and spent stays.
    pub fn roll_back(&mut self, to: Self) {
        (self.keys, self.parts, self.undo) = (to.keys, to.parts, to.undo);
    }

    /// What it has used so far.
    pub fn spending(&self) -> LimitUsage {
        LimitUsage {
            work: self.work,
            spent: self.spent,
            grown: self.grown,
            replaced: self.replaced,
        }
    }

    /// Gives back what was used since then, for a run that is repeated.
    pub fn refund(&mut self, to: LimitUsage) {
        (self.work, self.spent, self.replaced) = (to.work, to.spent, to.replaced);
        self.grown = to.grown;
    }

    /// Executes operations. Returns their outcomes, and their changes: none if one has failed.
    pub fn execute(mut self, ops: &[Op]) -> (Vec<Outcome>, Parts) {
        (self.run(ops), self.into_parts())
    }

    /// Executes the only write of this copy.
    pub fn run(&mut self, ops: &[Op]) -> Vec<Outcome> {
        self.adds |= ops.iter().any(Op::adds);
        let Ok(outcomes) = execute::all(self, ops);
        if outcomes.iter().any(Outcome::fails) {
            self.scout(ops);
            self.discard();
        }
        outcomes
    }

    /// Executes one operation of a job. If it fails, the caller discards the changes.
    // This and the next are not generic, so that other crates do not compile all commands again.
    #[inline(never)]
    pub fn run_one(&mut self, op: &Op) -> Outcome {
        let Ok(mut one) = execute::all(self, std::slice::from_ref(op));
        one.remove(0)
    }

    /// Executes a read.
    ///
    /// # Errors
    /// The limit that it exceeds.
    #[inline(never)]
    pub fn run_read(&mut self, read: &kv_redis::Read) -> Result<kv_redis::Reply, String> {
        read.execute(self)
    }

    /// After a run has lacked a page, finds those that the other operations will lack.
    fn scout<'a>(&mut self, ops: impl IntoIterator<Item = &'a Op>) {
        let ops = Vec::from_iter(ops);
        if self.lacks_pages() && ops.len() > 1 {
            for op in ops {
                let Ok(_) = execute::all(self, std::slice::from_ref(op));
            }
        }
    }

    /// Executes writes one after the other. `None`: one has failed, and none has an effect.
    pub fn run_each(&mut self, writes: &[AtomicWrite]) -> Option<Vec<Vec<Outcome>>> {
        let run = |AtomicWrite(ops): &AtomicWrite| {
            self.adds |= ops.iter().any(Op::adds);
            let Ok(outcomes) = execute::all(self, ops);
            self.end_write(ops.iter().flat_map(Op::key_list)).ok()?;
            (!outcomes.iter().any(Outcome::fails)).then_some(outcomes)
        };
        let all: Option<_> = writes.iter().map(run).collect();
        if all.is_none() {
            self.scout(writes.iter().flat_map(|write| &write.0));
            self.discard();
        }
        all
    }

    fn key(&mut self, key: &Bytes) -> Result<&mut Key, String> {
        let place = match self.keys.get_index_of(key) {
            Some(place) => place,
            None => self.add_unknown(key)?,
        };
        self.note_use(place);
        self.has_popped_keys |= self.keys[place].is_popped;
        Ok(&mut self.keys[place])
    }

    /// Adds a key from the source, or else a guess. Returns its place.
    fn add_unknown(&mut self, key: &Bytes) -> Result<usize, String> {
        check_key(key)?;
        self.count(key.len())?;
        let (place, most) = (self.keys.len(), self.capacity.keys);
        if place >= most {
            return Err(format!("more than {most} keys in one transaction"));
        }
        if !self.take_key(key)? {
            self.first_lacking.get_or_insert_with(|| key.clone());
            self.lacking_keys.insert(key.clone());
            let found = self.guess(key);
            let guess = Key {
                found,
                ..Key::default()
            };
            self.keys.insert(key.clone(), guess);
        }
        Ok(place)
    }

    /// The value of a key. That of an absent one is empty.
    fn value(&mut self, key: &Bytes) -> Result<Bytes, String> {
        let found = &self.key(key)?.found;
        let value = found
            .value
            .clone()
            .or_else(|| (found.len == 0).then(Bytes::new));
        value.ok_or_else(|| {
            self.lacking_keys.insert(key.clone());
            too_many_values(self.spent, self.level)
        })
    }

    /// Counts bytes of values that were read or made.
    ///
    /// # Errors
    /// The reason names their limit.
    pub fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.spent += bytes;
        (self.spent <= self.capacity.read)
            .then_some(())
            .ok_or_else(|| values_above(self.capacity.read, self.spent, self.level))
    }

    fn replace(
        &mut self,
        key: &Bytes,
        value: Option<Bytes>,
        deadline: Option<Deadline>,
    ) -> Result<(), String> {
        let expires = deadline.map(|at| RemainingTtl::of(at, self.now));
        self.resizing(key, |key| {
            (key.changed, key.patch, key.blocks) = (true, None, None);
            key.found = KeyState {
                version: key.next_version | if value.is_some() { 0 } else { ABSENT },
                len: value.as_ref().map_or(0, |value| value.len() as u64),
                expires,
                value,
                audience: key.found.audience,
                kind: Kind::String,
            };
        })
    }
}

/// The reason for which a command is refused that has come to `bytes`, above [`MAX_FOUND_BYTES`],
/// in the words of a feature level.
pub fn too_many_values(bytes: usize, level: u32) -> String {
    values_above(MAX_FOUND_BYTES, bytes, level)
}

/// The same for any limit.
pub fn values_above(limit: usize, bytes: usize, level: u32) -> String {
    let size = size_seen(bytes, level);
    format!("the keys of this command have values of more than {limit} bytes together{size}")
}
