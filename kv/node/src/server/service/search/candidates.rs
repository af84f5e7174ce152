//! Where a scan gets its candidates: from the index cache if the leader has one, and otherwise from
//! the stored postings or entries.

use super::caches::Cached;
use super::{EarlyExit, RequestContext};
use bytes::Bytes;
use kv_machine::index_query::{Cursor, DocumentState, IndexQuery};
use kv_search::cache::{self, Selection};
use kv_search::messages::Counts;
use kv_search::{Matches, Plan};
use kv_thresholds::Threshold;
use std::collections::HashSet;
use std::sync::Arc;
use world::sync::aside;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The first step of a scan is followed by at most this many short ones, which look up its keys.
const SHORT_LOOKUPS: usize = 3;
/// The most keys that are remembered so that further postings do not propose them again.
const MAX_SEEN: usize = 200_000;

enum Source {
    /// The cache has not been looked at yet.
    Cache(Arc<Cached>),
    Selecting(Box<Selection>),
    Selected(cache::Candidates),
    /// The stored index, from this cursor on.
    Rows(Cursor),
    Exhausted,
}

/// The candidates that a scan has not judged yet.
pub(super) struct Candidates {
    source: Source,
    /// The postings to scan. With `None`, all entries are scanned.
    plan: Option<Arc<Plan>>,
    /// Candidates whose states are still to be read.
    keys: Vec<Bytes>,
    /// Hashes of the keys that postings have proposed, with a secret seed.
    seen: HashSet<u128>,
    seed: u64,
    steps: usize,
}

impl Candidates {
    pub(super) fn new(context: &RequestContext<'_>, plan: Option<Plan>) -> Candidates {
        let cached = context.service.searcher.caches.for_search(context.id);
        Candidates {
            source: cached.map_or(Source::Rows(Cursor::default()), Source::Cache),
            plan: plan.map(Arc::new),
            keys: Vec::new(),
            seen: HashSet::new(),
            seed: world::random::random_u64(),
            steps: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && matches!(self.source, Source::Exhausted)
    }

    /// Whether the next step makes the scan a long one.
    pub(super) fn is_long(&self) -> bool {
        self.steps
            > if self.keys.is_empty() {
                0
            } else {
                SHORT_LOOKUPS
            }
    }

    /// Whether a selection from the cache is under way. The matches have to stay empty until it
    /// ends.
    pub(super) fn is_selecting(&self) -> bool {
        matches!(self.source, Source::Selecting(_))
    }

    /// The approximate bytes in memory.
    pub(super) fn size(&self) -> usize {
        self.seen.capacity() * size_of::<u128>()
    }

    /// Executes one step, and returns the candidates whose states it has read.
    pub(super) async fn step(
        &mut self,
        context: &RequestContext<'_>,
        matches: &mut Matches,
        counts: &Arc<Counts>,
    ) -> Result<Vec<(Bytes, DocumentState)>, EarlyExit> {
        let (is_further, mut states) = (self.steps > 0, Vec::new());
        self.steps += 1;
        match std::mem::replace(&mut self.source, Source::Exhausted) {
            source if !self.keys.is_empty() => {
                let find = IndexQuery::Find(context.id, self.keys.clone());
                (states, self.source) = (context.step(find, is_further).await?.states, source);
                self.keys.drain(..states.len());
            }
            Source::Cache(cached) => {
                // A key that is not due now has a current entry, which a later snapshot includes.
                let due = context.step(IndexQuery::Due(context.id), false).await?;
                match cached.update(None).await.filter(|_| due.next.is_none()) {
                    Some(cache) => {
                        let selection = Selection::new(cache, due.keys, matches, counts.clone());
                        self.select(context, selection.into(), matches).await;
                    }
                    None => (self.source, self.steps) = (Source::Rows(Cursor::default()), 0),
                }
            }
            Source::Selecting(selection) => self.select(context, selection, matches).await,
            Source::Rows(cursor) => {
                let scan = IndexQuery::Scan(context.id, self.plan.clone(), cursor);
                let batch = context.step(scan, is_further).await?;
                self.source = batch.next.map_or(Source::Exhausted, Source::Rows);
                (states, self.keys) = (batch.states, batch.keys);
                self.keys
                    .retain(|key| match xxh3_128_with_seed(key, self.seed) {
                        hash if self.seen.len() < MAX_SEEN => self.seen.insert(hash),
                        hash => !self.seen.contains(&hash),
                    });
            }
            Source::Selected(_) | Source::Exhausted => {}
        }
        if let (Source::Selected(selected), true) = (&mut self.source, self.keys.is_empty()) {
            self.keys = selected.take(Threshold::ScanKeys.get());
            if self.keys.is_empty() {
                self.source = Source::Exhausted;
            }
        }
        Ok(states)
    }

    /// Advances a selection, on another thread.
    async fn select(
        &mut self,
        context: &RequestContext<'_>,
        mut selection: Box<Selection>,
        matches: &mut Matches,
    ) {
        let turn = context.service.searcher.selections.clone();
        let turn = turn.acquire_owned().await;
        let (is_over, selection, _turn) =
            aside(move || (selection.advance(), selection, turn)).await;
        self.source = match is_over {
            false => Source::Selecting(selection),
            true if let Some(selected) = selection.finish(matches) => {
                world::mark!("search: the cache of the index selects the candidates");
                Source::Selected(selected)
            }
            true => {
                self.plan = None;
                Source::Rows(Cursor::default())
            }
        };
    }
}
