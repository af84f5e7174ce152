//! Indexes on hashes and JSON. `kv/docs/internals.md` has the rules and their reasons.
//!
//! ```text
//!            Install              Proceed …            Drop            Proceed …
//!   index:  ────────▶ backfill ────────────▶ complete ──────▶ dropped ──────────▶ none
//!
//!                 a write, or a backfill          Update
//!   key:  current ──────────────────────▶ due ────────────▶ current
//! ```
//!
//! Nothing here splits text or parses JSON: builds could disagree, and it would stop the group.

mod chores;
mod counting;
mod reading;
mod scanning;
mod steps;
mod updates;

pub(crate) use reading::State;

use crate::features::by_shard::ByShard;
use crate::features::keys::Rewritten;
use crate::features::shards::Shards;
use crate::formats::index::{self, IndexRows, Phase, Tally};
use crate::formats::keys::{self, COPY_LEN, DUE, INDEXES};
use crate::formats::row::{Row, scan};
use crate::shared::member_shared::MemberShared;
use crate::shared::searches::{Change, Watched};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_search::{Definition, IndexId};
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The indexes of the served shards.
pub(crate) struct Indexes {
    copies: ByShard<ShardIndexes>,
    /// Each with its encoding, and the number of the shards that have it.
    definitions: BTreeMap<IndexId, (Arc<Definition>, Bytes, usize)>,
    /// Number of all due keys.
    due: usize,
    /// The number of the last change that was reported to a search.
    changes: u64,
    shared: Arc<MemberShared>,
}

/// What one shard has.
#[derive(Default)]
struct ShardIndexes {
    generation: u64,
    indexes: BTreeMap<IndexId, Index>,
    /// Their rows are never read as a range, which would walk all that were deleted lately.
    due: BTreeSet<Bytes>,
}

struct Index {
    definition: Arc<Definition>,
    tally: Tally,
}

impl Index {
    fn is_dropped(&self) -> bool {
        matches!(self.tally.phase, Phase::Dropped(_))
    }
}

impl ShardIndexes {
    /// The indexes that are kept up, and cover a key.
    fn covering(&self, key: &[u8]) -> impl DoubleEndedIterator<Item = (IndexId, &Index)> {
        let all = self.indexes.iter().map(|(id, index)| (*id, index));
        all.filter(|(_, index)| !index.is_dropped() && index.definition.covers(key))
    }
}

impl Indexes {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Indexes {
        shared.searches().lose(None);
        shared.searches().set_definitions(Vec::new());
        shared.searches().set_due(0);
        Indexes {
            copies: ByShard::default(),
            definitions: BTreeMap::new(),
            due: 0,
            changes: 0,
            shared,
        }
    }

    /// Forgets all, before they are read anew.
    pub(crate) fn clear(&mut self) {
        *self = Indexes::new(self.shared.clone());
    }

    /// Takes in that a shard may have begun or ceased to be served, or was emptied.
    pub(crate) fn follow_shard(
        &mut self,
        shards: &Shards,
        rows: &Rows,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        let served = shards.get(shard).filter(|here| here.accepts());
        let generation = served.map(|here| here.generation());
        if generation
            == self
                .copies
                .get(&shard)
                .map(|shard_indexes| shard_indexes.generation)
        {
            return Ok(());
        }
        self.shared.searches().lose(None);
        if let Some(old) = self.copies.remove(&shard) {
            self.due -= old.due.len();
            old.indexes.keys().for_each(|id| self.release(*id));
        }
        if let Some(generation) = generation {
            let mut shard_indexes = ShardIndexes {
                generation,
                ..ShardIndexes::default()
            };
            // The conversion of level 1 stages keys where later levels have indexes.
            if !shards.is_at_level_1() && index::has_rows(rows, shard, generation) {
                self.load(rows, shard, &mut shard_indexes)?;
            }
            self.due += shard_indexes.due.len();
            self.copies.insert(shard, shard_indexes);
        }
        self.shared.searches().set_due(self.due);
        Ok(())
    }

    fn load(
        &mut self,
        rows: &Rows,
        shard: ShardId,
        shard_indexes: &mut ShardIndexes,
    ) -> Result<(), StoreError> {
        world::mark!("index: it is read from its rows");
        let start = |kind| keys::numbered(shard, shard_indexes.generation, kind, &[]);
        for pair in scan(rows, &start(INDEXES), &start(DUE))?.chunks(2) {
            let damaged = || rows.damaged("an index: unreadable, or of a newer version");
            let [(_, encoded), (_, tally)] = pair else {
                return Err(damaged());
            };
            let (id, definition) = self.acquire(encoded).ok_or_else(damaged)?;
            let tally = Tally::from_row(tally)?;
            shard_indexes
                .indexes
                .insert(id, Index { definition, tally });
        }
        let marks = scan(rows, &start(DUE), &start(DUE + 1))?;
        let key = |(row, _): &(Bytes, _)| Bytes::copy_from_slice(&row[COPY_LEN + 1..]);
        shard_indexes.due = marks.iter().map(key).collect();
        Ok(())
    }

    /// Counts a further shard for a definition. `None`: it is none.
    fn acquire(&mut self, encoded: &[u8]) -> Option<(IndexId, Arc<Definition>)> {
        let id = Definition::id(encoded);
        if let Entry::Vacant(place) = self.definitions.entry(id) {
            let encoded = Bytes::copy_from_slice(encoded);
            let definition = Definition::from_bytes(&encoded)?.into();
            place.insert((definition, encoded, 0));
            self.publish_definitions();
        }
        let (definition, known, shards) = self.definitions.get_mut(&id)?;
        (*known == encoded).then(|| {
            *shards += 1;
            (id, definition.clone())
        })
    }

    fn release(&mut self, id: IndexId) {
        let shards = &mut self.definitions.get_mut(&id).expect("it was acquired").2;
        *shards -= 1;
        if *shards == 0 {
            self.definitions.remove(&id);
            self.publish_definitions();
        }
    }

    fn publish_definitions(&self) {
        let all = self
            .definitions
            .values()
            .map(|(definition, ..)| definition.clone());
        self.shared.searches().set_definitions(all.collect());
    }

    /// Whether any served shard has one.
    pub(crate) fn exist(&self) -> bool {
        !self.definitions.is_empty()
    }

    fn rows_of(&self, shard: ShardId, id: IndexId) -> IndexRows {
        IndexRows(shard, self.copies[&shard].generation, id)
    }

    /// Marks a key of a served shard.
    fn mark(&mut self, rows: &mut Rows, shard: ShardId, key: Bytes) {
        let shard_indexes = self.copies.get_mut(&shard).expect("it is served");
        let row = index::mark(shard, shard_indexes.generation, &key);
        if shard_indexes.due.insert(key) {
            rows.known(&row, None).set(Bytes::new());
            self.due += 1;
        }
    }

    /// Marks those that an index covers, among the documents that a log entry has changed.
    pub(crate) fn mark_all(&mut self, rows: &mut Rows, all: &mut Vec<Rewritten>) {
        all.retain(|rewritten| {
            let shard_indexes = self.copies.get(&rewritten.shard);
            shard_indexes.is_some_and(|shard_indexes| {
                shard_indexes.covering(&rewritten.key).next().is_some()
            })
        });
        for rewritten in &*all {
            self.mark(rows, rewritten.shard, rewritten.key.clone());
        }
        if !all.is_empty() {
            self.shared.searches().set_due(self.due);
        }
    }

    /// Tells the searches under way what these keys hold now. Keys that have only expired are left
    /// out, because a search knows the deadlines of its matches.
    pub(crate) fn notify_searches(
        &mut self,
        state: State<'_>,
        all: Vec<Rewritten>,
    ) -> Result<(), StoreError> {
        let mut watched = BTreeMap::new();
        for Rewritten { shard, key, .. } in
            all.into_iter().filter(|rewritten| !rewritten.has_expired)
        {
            for (id, _) in self.copies[&shard].covering(&key) {
                let watches = (watched.entry(id))
                    .or_insert_with(|| self.shared.searches().watches(id, Watched::Documents));
                if watches.is_empty() {
                    continue;
                }
                let most = Threshold::WatchedDocument.get();
                let reader = self.reader(state, shard, id).expect("it is kept up");
                let key_state = reader.fetch(&key, None, most)?;
                self.changes += 1;
                let change = Arc::new(Change::new(self.changes, key.clone(), key_state));
                watches.iter().for_each(|watch| watch.push(&change));
            }
        }
        Ok(())
    }
}
