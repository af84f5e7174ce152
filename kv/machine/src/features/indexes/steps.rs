//! Begins indexes, fills them with the keys that were there before, and deletes them.

use super::{Index, Indexes};
use crate::features::keys::listing;
use crate::features::quota::Space;
use crate::features::shards::Shards;
use crate::formats::command::{Ack, refused};
use crate::formats::index::{Phase, Step, Tally};
use crate::formats::keys::{self, COPY_LEN, DATA, ENTRIES, POSTINGS, Place};
use crate::formats::ledger::Ledger;
use crate::formats::row::Row;
use crate::formats::value;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Kind;
use kv_search::{Definition, IndexId};
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};

/// Most shards that one step works on.
const SHARDS: usize = 256;
/// Most bytes of the rows that one step deletes.
const SWEPT_BYTES: usize = 1 << 20;

/// Rows with their keys, and the phase after them. `None`: the index is gone.
type Slice = (Vec<(Bytes, Bytes)>, Option<Phase>);

/// The work after which a [`Step::Proceed`] ends.
fn step_work() -> usize {
    4 * Threshold::ScanKeys.get()
}

/// The work of taking these rows: their number, or their KiB.
fn work_of(found: &[(Bytes, Bytes)]) -> usize {
    let bytes: usize = found.iter().map(|(_, value)| value.len()).sum();
    found.len().max(bytes >> 10)
}

impl Indexes {
    /// Executes a step.
    pub(crate) fn step(
        &mut self,
        shards: &Shards,
        space: &Space,
        rows: &mut Rows,
        step: &Step,
    ) -> Result<Ack, StoreError> {
        let ack = match step {
            Step::Install(encoded) => self.install(shards, rows, encoded)?,
            Step::Proceed => self.proceed(space, rows)?,
            Step::Drop(id) => self.give_up(rows, *id)?,
            Step::Update(all) => self.update_all(shards, rows, all)?,
        };
        self.shared.searches().set_due(self.due);
        self.shared.searches().progressed();
        Ok(ack)
    }

    fn install(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        encoded: &[u8],
    ) -> Result<Ack, StoreError> {
        let id = Definition::id(encoded);
        let lacking = (self.copies.iter())
            .filter(|(_, shard_indexes)| !shard_indexes.indexes.contains_key(&id));
        for shard in Vec::from_iter(lacking.map(|(shard, _)| *shard).take(SHARDS)) {
            let Some((_, definition)) = self.acquire(encoded) else {
                return refused("no definition of this version, or its id is taken");
            };
            let ledger = Ledger(shard, shards[shard].incarnation);
            let may_have_any = match definition.kind {
                Kind::Json => ledger.has_documents(rows)?,
                _ => ledger.is_open(rows)?,
            };
            let mut tally = Tally::default();
            if may_have_any {
                tally.phase = Phase::Backfill(0);
            }
            let index_rows = self.rows_of(shard, id);
            rows.put(&index_rows.definition(), encoded)?;
            rows.put(&index_rows.tally(), &tally.to_row())?;
            let shard_indexes = self.copies.get_mut(&shard).expect("it is served");
            shard_indexes
                .indexes
                .insert(id, Index { definition, tally });
        }
        Ok(Ack::Done)
    }

    fn give_up(&mut self, rows: &mut Rows, id: IndexId) -> Result<Ack, StoreError> {
        world::mark!("index: it is dropped");
        self.shared.searches().lose(Some(id));
        let has_it = |index: Option<&Index>| index.is_some_and(|index| !index.is_dropped());
        let having = (self.copies.iter())
            .filter(|(_, shard_indexes)| has_it(shard_indexes.indexes.get(&id)));
        for shard in Vec::from_iter(having.map(|(shard, _)| *shard).take(SHARDS)) {
            self.set_phase(rows, shard, id, Phase::Dropped(Bytes::new()))?;
        }
        Ok(Ack::Done)
    }

    pub(super) fn index_mut(&mut self, shard: ShardId, id: IndexId) -> &mut Index {
        let shard_indexes = self.copies.get_mut(&shard).expect("it is served");
        shard_indexes
            .indexes
            .get_mut(&id)
            .expect("the shard has it")
    }

    fn set_phase(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        id: IndexId,
        phase: Phase,
    ) -> Result<(), StoreError> {
        let (row, tally) = (
            self.rows_of(shard, id).tally(),
            &mut self.index_mut(shard, id).tally,
        );
        tally.phase = phase;
        rows.put(&row, &tally.to_row())
    }

    /// The indexes that [`Step::Proceed`] works on. A backfill waits for the indexer, and for room.
    pub(super) fn unfinished(
        &self,
        has_space: bool,
    ) -> impl Iterator<Item = (ShardId, IndexId, Phase)> {
        let fills = has_space && self.due <= Threshold::ScanKeys.get();
        self.copies.iter().flat_map(move |(shard, shard_indexes)| {
            let unfinished = shard_indexes.indexes.iter().filter(move |(_, index)| {
                index.is_dropped() || fills && index.tally.phase != Phase::Complete
            });
            unfinished.map(|(id, index)| (*shard, *id, index.tally.phase.clone()))
        })
    }

    fn proceed(&mut self, space: &Space, rows: &mut Rows) -> Result<Ack, StoreError> {
        let unfinished = Vec::from_iter(self.unfinished(space.has_space(rows, 0)).take(SHARDS));
        let (mut left, due) = (step_work(), self.due);
        for (shard, id, phase) in unfinished {
            let mut phase = Some(phase);
            while left > 0 && self.due < due + Threshold::ScanKeys.get() {
                let (count, next) = match phase {
                    Some(Phase::Backfill(cursor)) => self.fill(rows, shard, id, cursor)?,
                    Some(Phase::Dropped(swept)) => self.sweep(rows, shard, id, &swept)?,
                    Some(Phase::Complete) | None => break,
                };
                (left, phase) = (left.saturating_sub(count), next.clone());
                next.map_or(Ok(()), |next| self.set_phase(rows, shard, id, next))?;
            }
        }
        Ok(Ack::Done)
    }

    /// The rows of the keys that a backfill takes next, and the phase after them.
    fn rows_to_fill(&self, rows: &Rows, shard: ShardId, cursor: u64) -> Result<Slice, StoreError> {
        let prefix = keys::numbered(shard, self.copies[&shard].generation, DATA, &[]);
        let (from, count) = (Place::from_cursor(cursor), Threshold::ScanKeys.get());
        let (found, next) =
            listing::step(rows, &prefix, from.unwrap_or_default(), count, usize::MAX)?;
        let next = next.map_or(Phase::Complete, |next| Phase::Backfill(next.cursor()));
        Ok((found, Some(next)))
    }

    /// The rows of a dropped index that are deleted next, and the next phase, if any are left.
    fn rows_to_sweep(
        &self,
        rows: &Rows,
        shard: ShardId,
        id: IndexId,
        swept: &[u8],
    ) -> Result<Slice, StoreError> {
        let index_rows = self.rows_of(shard, id);
        let swept = [&keys::copy(shard, index_rows.1)[..], swept].concat();
        for kind in [ENTRIES, POSTINGS] {
            let (start, end) = (index_rows.row(kind, &[]), index_rows.end(kind));
            let count = Threshold::ScanKeys.get();
            let found = rows.range((&start[..]).max(&swept), &end, count, SWEPT_BYTES)?;
            if let Some((last, _)) = found.last() {
                let next = Phase::Dropped(Bytes::copy_from_slice(&last[COPY_LEN..]));
                return Ok((found, Some(next)));
            }
        }
        Ok((Vec::new(), None))
    }

    /// [Prefetches](Rows::prefetch) the rows that a step will probably need.
    pub(crate) fn prefetch(&self, shards: &Shards, space: &Space, rows: &Rows, step: &Step) {
        match step {
            Step::Update(all) => self.prefetch_updates(shards, rows, all),
            Step::Proceed => self.prefetch_slices(space, rows),
            Step::Install(_) | Step::Drop(_) => {}
        }
    }

    fn prefetch_slices(&self, space: &Space, rows: &Rows) {
        let mut left = step_work();
        for (shard, id, phase) in self.unfinished(space.has_space(rows, 0)).take(SHARDS) {
            let mut phase = Some(phase);
            while left > 0 {
                let slice = match phase {
                    Some(Phase::Backfill(cursor)) => self.rows_to_fill(rows, shard, cursor),
                    Some(Phase::Dropped(swept)) => self.rows_to_sweep(rows, shard, id, &swept),
                    Some(Phase::Complete) | None => break,
                };
                let Some((found, next)) = rows.prefetch(slice) else {
                    left = left.saturating_sub(Threshold::ScanKeys.get());
                    break;
                };
                (left, phase) = (left.saturating_sub(work_of(&found)), next);
            }
        }
    }

    /// Marks the documents among some keys. Returns the number of those keys, and the next phase.
    fn fill(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        id: IndexId,
        cursor: u64,
    ) -> Result<(usize, Option<Phase>), StoreError> {
        let definition = self.index_mut(shard, id).definition.clone();
        let (found, next) = self.rows_to_fill(rows, shard, cursor)?;
        for (row, value) in &found {
            if let Some(key) = keys::key_in(&row[COPY_LEN..]).filter(|key| definition.covers(key))
                && value::head(rows, value)?.value.kind() == definition.kind
            {
                world::mark!("index: a backfill marks a key");
                self.mark(rows, shard, Bytes::copy_from_slice(key));
            }
        }
        Ok((work_of(&found), next))
    }

    /// Deletes some rows. Returns their number, and the next phase unless the index is gone.
    fn sweep(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        id: IndexId,
        swept: &[u8],
    ) -> Result<(usize, Option<Phase>), StoreError> {
        let (found, next) = self.rows_to_sweep(rows, shard, id, swept)?;
        for (row, value) in &found {
            rows.known(row, Some(value.clone())).remove();
        }
        if next.is_some() {
            return Ok((work_of(&found), next));
        }
        let index_rows = self.rows_of(shard, id);
        world::mark!("index: the last rows of a dropped one are deleted");
        rows.delete(&index_rows.definition())?;
        rows.delete(&index_rows.tally())?;
        let shard_indexes = self.copies.get_mut(&shard).expect("it is served");
        shard_indexes.indexes.remove(&id);
        self.release(id);
        Ok((1, None))
    }
}
