//! Finds the candidates of a search, in bounded steps.

use super::Indexes;
use super::reading::{Reader, State};
use crate::features::keys::listing::scan_markers;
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

/// What a range has after the postings that were read.
#[derive(PartialEq)]
pub(super) enum Rest {
    Nothing,
    Unread,
    /// Whatever follows this deleted posting, at which the read has given up.
    After(Bytes),
}

/// What a scan reads.
#[derive(Clone, Copy)]
enum Subject<'a> {
    /// The due keys, and all entries.
    All,
    /// The due keys, and the keys that these postings name.
    Planned(&'a Plan),
    /// All entries as they are stored.
    Stored,
}

/// One step.
struct Scan {
    states: Vec<(Bytes, DocumentState)>,
    keys: Vec<Bytes>,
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

    /// Ends the step, and moves its cursor behind a deletion marker.
    fn end_after(&mut self, marker: &[u8], cursor: &mut Vec<u8>) {
        (self.rows, *cursor) = (0, [marker, &[0]].concat());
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
        at: Cursor,
    ) -> Result<Batch, StoreError> {
        self.scan_step(state, id, plan.map_or(Subject::All, Subject::Planned), at)
    }

    pub(super) fn scan_stored(
        &self,
        state: State<'_>,
        id: IndexId,
        at: Cursor,
    ) -> Result<Batch, StoreError> {
        self.scan_step(state, id, Subject::Stored, at)
    }

    fn scan_step(
        &self,
        state: State<'_>,
        id: IndexId,
        subject: Subject<'_>,
        mut at: Cursor,
    ) -> Result<Batch, StoreError> {
        let mut scan = Scan {
            states: Vec::new(),
            keys: Vec::new(),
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
                reader.advance(subject, &mut at.stage, &mut scan)
            }) {
                Ok(true) => (at.shard, at.stage) = (shard + 1, Stage::default()),
                Ok(false) => {}
                // The next step waits for the disk, and no write does.
                Err(error) if error.is_cold() && scan.states.len() + scan.keys.len() > 0 => break,
                Err(error) => return Err(error),
            }
        }
        Ok(Batch {
            states: scan.states,
            keys: scan.keys,
            next: (!is_over).then_some(at),
            ..Batch::default()
        })
    }

    /// The due keys that an index covers. Writers are slowed down long before they are too many.
    pub(super) fn due_keys(&self, id: IndexId) -> Batch {
        let mut batch = Batch::default();
        match self.definitions.get(&id) {
            Some((definition, ..)) if self.due <= 4 * Threshold::DueKeys.get() => {
                let due = self.copies.iter().flat_map(|(_, of_shard)| &of_shard.due);
                batch.keys = due.filter(|key| definition.covers(key)).cloned().collect();
            }
            _ => batch.next = Some(Cursor::default()),
        }
        batch
    }
}

impl Reader<'_> {
    /// Makes some progress. Returns whether the shard is done. Even after an error, `stage` points
    /// after the keys that were found.
    fn advance(
        &self,
        subject: Subject<'_>,
        stage: &mut Stage,
        scan: &mut Scan,
    ) -> Result<bool, StoreError> {
        match stage {
            Stage::Due(_) if matches!(subject, Subject::Stored) => {
                *stage = Stage::Entries(Vec::new());
                Ok(false)
            }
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
                *stage = match subject {
                    _ if self.index.tally.sums.documents == 0 => return Ok(true),
                    Subject::Planned(plan) => Stage::Postings(self.choose(plan, scan)?),
                    Subject::All | Subject::Stored => Stage::Entries(Vec::new()),
                };
                Ok(false)
            }
            Stage::Entries(from) => {
                let (start, end) = (
                    self.index_rows.row(ENTRIES, from),
                    self.index_rows.end(ENTRIES),
                );
                let rows = self.state.rows;
                let found = rows.stretch(&start, &end, scan.rows, scan.bytes, scan_markers())?;
                scan.spend(RANGE_WORK);
                for (row, value) in &found.rows {
                    let key = row.slice(PREFIX_LEN..);
                    let state = match subject {
                        Subject::Stored => self.stored(&key, value)?,
                        Subject::All | Subject::Planned(_) => self.find(&key, Some(value))?,
                    };
                    from.clear();
                    from.extend(key.iter().chain(&[0]));
                    scan.add(key, state);
                    if scan.bytes == 0 {
                        return Ok(false);
                    }
                }
                if let Some(marker) = &found.given_up_at {
                    scan.end_after(&marker[PREFIX_LEN..], from);
                }
                Ok(found.rows.is_empty() && found.given_up_at.is_none())
            }
            Stage::Postings(ranges) => {
                let Some(range) = ranges.last_mut() else {
                    return Ok(true);
                };
                let (found, rest) = self.postings(range, scan.rows, scan_markers())?;
                scan.spend(RANGE_WORK);
                for posting in &found {
                    scan.keys.push(self.key_of(posting)?);
                    scan.bytes = scan.bytes.saturating_sub(posting.len());
                }
                scan.spend(found.len());
                if let Some(last) = found.last() {
                    range.0 = [last, &[0][..]].concat();
                }
                match rest {
                    Rest::Nothing => drop(ranges.pop()),
                    Rest::After(marker) => scan.end_after(&marker, &mut range.0),
                    Rest::Unread => {}
                }
                Ok(false)
            }
        }
    }

    fn key_of(&self, posting: &Bytes) -> Result<Bytes, StoreError> {
        let damaged = || self.state.rows.damaged("a posting without a key");
        Ok(posting.slice_ref(posting::split(posting).ok_or_else(damaged)?.1))
    }

    /// The first postings of a range, up to a limit from 1 on, and what follows them.
    pub(super) fn postings(
        &self,
        range: &Range,
        limit: usize,
        max_markers: usize,
    ) -> Result<(Vec<Bytes>, Rest), StoreError> {
        let [from, to] = [&range.0, &range.1].map(|end| self.index_rows.row(POSTINGS, end));
        let most = Threshold::SearchBytes.get();
        let max_bytes = most + 2 * kv_wire::api::MAX_KEY;
        let stretch = (self.state.rows).stretch(&from, &to, limit, max_bytes, max_markers)?;
        let found = stretch.rows;
        // A range ends before the row that would exceed its bytes, and no posting is that long.
        let bytes: usize = found.iter().map(|(row, _)| row.len()).sum();
        let rest = match stretch.given_up_at {
            Some(marker) => Rest::After(marker.slice(PREFIX_LEN..)),
            None if found.len() < limit && bytes < most => Rest::Nothing,
            None => Rest::Unread,
        };
        let postings = found.into_iter().map(|(row, _)| row.slice(PREFIX_LEN..));
        Ok((postings.collect(), rest))
    }

    fn choose(&self, plan: &Plan, scan: &mut Scan) -> Result<Vec<Range>, StoreError> {
        let mut count = |range: &Range, limit| {
            let (found, rest) = self.postings(range, limit, scan_markers())?;
            scan.spend(RANGE_WORK + found.len() / 4);
            Ok(if rest == Rest::Nothing {
                found.len()
            } else {
                limit
            })
        };
        plan.choose(self.index.tally.sums.wide > 0, &mut count)
    }
}
