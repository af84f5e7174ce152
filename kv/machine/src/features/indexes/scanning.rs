//! Finds the candidates of a search, in bounded steps.

use super::Indexes;
use super::reading::{Reader, State};
use crate::formats::index::PREFIX_LEN;
use crate::formats::index_query::{Batch, Cursor, DocumentState, Stage};
use crate::formats::keys::{ENTRIES, POSTINGS};
use bytes::Bytes;
use kv_search::posting::{self, Range};
use kv_search::{IndexId, Plan};
use kv_thresholds::Threshold;
use raft::store::StoreError;
use std::ops::Bound::{Excluded, Unbounded};

/// A read of a range counts as so many rows.
const RANGE_WORK: usize = 8;

/// One step.
struct Scan {
    states: Vec<(Bytes, DocumentState)>,
    /// Rows and bytes that it may still read.
    rows: usize,
    bytes: usize,
}

impl Scan {
    fn is_full(&self) -> bool {
        self.rows == 0 || self.bytes == 0
    }

    fn spend(&mut self, rows: usize) {
        self.rows = self.rows.saturating_sub(rows);
    }

    fn add(&mut self, key: Bytes, state: DocumentState) {
        self.spend(1);
        self.bytes = self.bytes.saturating_sub(key.len() + state.size());
        if !matches!(state, DocumentState::Nothing) {
            self.states.push((key, state));
        }
    }
}

impl Indexes {
    pub(super) fn scan(
        &self,
        state: State<'_>,
        id: IndexId,
        plan: Option<&Plan>,
        mut at: Cursor,
    ) -> Result<Batch, StoreError> {
        let mut scan = Scan {
            states: Vec::new(),
            rows: Threshold::ScanKeys.get(),
            bytes: Threshold::SearchBytes.get(),
        };
        let mut is_over = false;
        while !scan.is_full() {
            let Some((&shard, _)) = self.copies.range(at.shard..).next() else {
                is_over = true;
                break;
            };
            if shard != at.shard {
                at.stage = Stage::default();
            }
            at.shard = shard;
            let reader = self.reader(state, shard, id);
            match reader.map_or(Ok(true), |reader| {
                reader.advance(plan, &mut at.stage, &mut scan)
            }) {
                Ok(true) => (at.shard, at.stage) = (shard + 1, Stage::default()),
                Ok(false) => {}
                // The next step waits for the disk, and no write does.
                Err(error) if error.is_cold() && !scan.states.is_empty() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(Batch {
            states: scan.states,
            next: (!is_over).then_some(at),
            ..Batch::default()
        })
    }
}

impl Reader<'_> {
    /// Makes some progress. Returns whether the shard is done. Even after an error, `stage` points
    /// after the keys that were found.
    fn advance(
        &self,
        plan: Option<&Plan>,
        stage: &mut Stage,
        scan: &mut Scan,
    ) -> Result<bool, StoreError> {
        match stage {
            Stage::Due(after) => {
                let rest = (after.clone().map_or(Unbounded, Excluded), Unbounded);
                for key in self.shard_indexes.due.range(rest) {
                    match self.index.definition.covers(key) {
                        true => scan.add(key.clone(), self.find(key, None)?),
                        false => scan.bytes = scan.bytes.saturating_sub(size_of::<Bytes>()),
                    }
                    *after = Some(key.clone());
                    if scan.is_full() {
                        return Ok(false);
                    }
                }
                *stage = match plan {
                    _ if self.index.tally.sums.documents == 0 => return Ok(true),
                    Some(plan) => Stage::Postings(self.choose(plan, scan)?),
                    None => Stage::Entries(Vec::new()),
                };
                Ok(false)
            }
            Stage::Entries(from) => {
                let (start, end) = (
                    self.index_rows.row(ENTRIES, from),
                    self.index_rows.end(ENTRIES),
                );
                let found = self.state.rows.range(&start, &end, scan.rows, scan.bytes)?;
                scan.spend(RANGE_WORK);
                for (row, value) in &found {
                    let key = row.slice(PREFIX_LEN..);
                    let state = self.find(&key, Some(value))?;
                    from.clear();
                    from.extend(key.iter().chain(&[0]));
                    scan.add(key, state);
                    if scan.bytes == 0 {
                        break;
                    }
                }
                Ok(found.is_empty())
            }
            Stage::Postings(ranges) => {
                let Some(range) = ranges.last_mut() else {
                    return Ok(true);
                };
                let (found, is_all) = self.postings(range, scan.rows)?;
                scan.spend(RANGE_WORK);
                for posting in &found {
                    let damaged = || self.state.rows.damaged("a posting without a key");
                    let key = posting.slice_ref(posting::split(posting).ok_or_else(damaged)?.1);
                    let state = self.find(&key, None)?;
                    range.0.clear();
                    range.0.extend(posting.iter().chain(&[0]));
                    scan.add(key, state);
                    if scan.bytes == 0 {
                        return Ok(false);
                    }
                }
                if is_all {
                    ranges.pop();
                }
                Ok(false)
            }
        }
    }

    /// The first postings of a range, up to a limit from 1 on, and whether that is all.
    pub(super) fn postings(
        &self,
        range: &Range,
        limit: usize,
    ) -> Result<(Vec<Bytes>, bool), StoreError> {
        let [from, to] = [&range.0, &range.1].map(|end| self.index_rows.row(POSTINGS, end));
        let most = Threshold::SearchBytes.get();
        let found = self
            .state
            .rows
            .range(&from, &to, limit, most + 2 * kv_wire::api::MAX_KEY)?;
        // A range ends before the row that would exceed its bytes, and no posting is that long.
        let bytes: usize = found.iter().map(|(row, _)| row.len()).sum();
        let is_all = found.len() < limit && bytes < most;
        let postings = found.into_iter().map(|(row, _)| row.slice(PREFIX_LEN..));
        Ok((postings.collect(), is_all))
    }

    fn choose(&self, plan: &Plan, scan: &mut Scan) -> Result<Vec<Range>, StoreError> {
        let mut count = |range: &Range, limit| {
            let (found, is_all) = self.postings(range, limit)?;
            scan.spend(RANGE_WORK + found.len() / 4);
            Ok(if is_all { found.len() } else { limit })
        };
        plan.choose(self.index.tally.sums.wide > 0, &mut count)
    }
}
