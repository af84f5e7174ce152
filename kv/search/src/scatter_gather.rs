//! The coordinator's side of a search: scatter-gather, repeated until the result is stable.
//!
//! In each *search pass*, the server of the client's connection sends [`ScatterGather::next_pass`]
//! to all groups, and gives their results to [`ScatterGather::add_pass`]. The search ends with a
//! pass in which every group reports the same [`ResultVersion`] as in the pass before.
//!
//! Each group's summary (the number of its matches, and the best of them) was then true from its
//! previous answer until this one. All those intervals contain the moment at which the last pass
//! began, so the merged result is a snapshot of that moment, although the search has taken no
//! locks.

use crate::cursor::CursorOptions;
use crate::document::Row;
use crate::messages::{Command, Counts, Hit, PassResult, ResultVersion, Rows, SearchPass, Summary};
use crate::request::{Output, Request};
use bytes::Bytes;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// After this many passes that writes have disturbed, the leaders begin to delay new writers.
const FREE_PASSES: u32 = 3;
/// Writers are delayed for this many disturbed passes. Then the cycle begins again.
pub const HELD_PASSES: u32 = 5;
/// The approximate limit on the bytes of the keys whose documents one pass asks for.
const LOAD_BYTES: usize = 1 << 20;

/// The coordinator's state of a search between two passes.
pub struct ScatterGather {
    pub(crate) request: Arc<Request>,
    next: SearchPass,
    /// The summary of each group from the last pass.
    summaries: Vec<(ResultVersion, Summary)>,
    /// The number of matches in all groups.
    pub(crate) total: u64,
    /// The hits on the *page*, the results that `LIMIT` selects, in their order. For
    /// `FT.AGGREGATE`, all input rows of its pipeline.
    pub(crate) hits: Vec<Hit>,
    /// The documents that have arrived, by key: the key's version, and the values to show.
    pub(crate) loaded: BTreeMap<Bytes, (u64, Row)>,
    /// The number of passes in which a write may have changed some group's result. The first pass
    /// counts too, because all its versions are new.
    disturbed_passes: u32,
}

impl ScatterGather {
    /// Creates the state before the first pass. `request` was parsed from `command` and `args`, and
    /// `id` has to be random.
    pub fn new(
        request: Arc<Request>,
        command: Command,
        args: &[Bytes],
        counts: Counts,
        id: u64,
    ) -> ScatterGather {
        ScatterGather {
            request,
            next: SearchPass {
                id,
                command,
                args: args.to_vec(),
                counts,
                known_versions: Vec::new(),
                applies_expiry: true,
                holds_writers: false,
                keys_to_load: Vec::new(),
            },
            summaries: Vec::new(),
            total: 0,
            hits: Vec::new(),
            loaded: BTreeMap::new(),
            disturbed_passes: 0,
        }
    }

    /// See [`Request::cursor`].
    pub fn cursor(&self) -> Option<CursorOptions> {
        self.request.cursor()
    }

    /// The request that all groups get in the next pass.
    pub fn next_pass(&self) -> &SearchPass {
        &self.next
    }

    /// Merges the results of a pass, and prepares the next one. `is_whole` says whether the results
    /// cover each shard exactly once. Returns whether the search is over.
    pub fn add_pass(&mut self, results: Vec<PassResult>, mut is_whole: bool) -> bool {
        let mut before = std::mem::take(&mut self.summaries);
        let is_known =
            |result: &PassResult| before.iter().any(|(version, _)| *version == result.version);
        let is_written = |result: &PassResult| {
            before
                .iter()
                .all(|(version, _)| version.written != result.version.written)
        };
        let (is_quiet, is_written) = (results.iter().all(is_known), results.iter().any(is_written));
        // The results are a snapshot if no version has changed. A single group needs no second pass
        // if its result is settled: it reflects one state, without locks on keys of the index.
        let is_snapshot = is_quiet || matches!(&results[..], [only] if only.is_settled);
        for result in results {
            let known = before
                .iter()
                .position(|(version, _)| *version == result.version);
            match known.map(|at| before.swap_remove(at).1).or(result.summary) {
                Some(summary) => self.summaries.push((result.version, summary)),
                None => is_whole = false,
            }
            let loaded = result.loaded.into_iter();
            (self.loaded).extend(loaded.map(|(key, version, row)| (key, (version, row))));
        }
        self.next.known_versions = self.summaries.iter().map(|(version, _)| *version).collect();
        // Keys may expire all the time, so a search that waited for a pass without expiry might
        // never end. If only expiry has changed the results, the next pass does not apply it. That
        // pass only confirms that no write came between the moments at which the groups checked
        // deadlines.
        self.next.applies_expiry = !is_whole || is_quiet || is_written;
        self.disturbed_passes += u32::from(is_whole && is_written);
        self.next.holds_writers =
            self.disturbed_passes % (FREE_PASSES + HELD_PASSES) >= FREE_PASSES;
        if !is_whole {
            return false;
        } else if let Output::Rows(_) = self.request.output {
            // A pipeline has all its values already. Those of a cursor are fetched next.
            if is_snapshot && self.cursor().is_none() {
                self.merge_last();
            }
            return is_snapshot;
        }
        let reported = self.summaries.iter().flat_map(|(_, summary)| &summary.hits);
        let (total, page) = self.merged(reported.collect());
        (self.total, self.hits) = (total, page.into_iter().cloned().collect());
        // Keep only the documents that are on the page and have the version of their hit. The next
        // pass asks for the rest of the page.
        let (mut missing, mut bytes) = (Vec::new(), 0);
        let mut loaded = std::mem::take(&mut self.loaded);
        for hit in self.hits.iter().filter(|_| self.request.loads_documents()) {
            match loaded
                .remove(&hit.key)
                .filter(|(version, _)| *version == hit.version)
            {
                Some(document) => _ = self.loaded.insert(hit.key.clone(), document),
                None if bytes < LOAD_BYTES => {
                    bytes += hit.key.len() + 4;
                    missing.push(hit.key.clone());
                }
                None => {}
            }
        }
        self.next.keys_to_load = missing;
        is_snapshot && self.next.keys_to_load.is_empty()
    }

    /// The versions of the groups' results, each with the number of its rows that have arrived. A
    /// search with a cursor fetches its rows after its last pass.
    pub fn fetched_rows(&self) -> Vec<(ResultVersion, usize)> {
        let each = self.summaries.iter();
        each.map(|(version, of)| (*version, of.hits.len()))
            .collect()
    }

    /// Adds the next rows of each group. Returns whether the search is over, or `None` if a group
    /// has lost its result, so that the search has to begin anew.
    pub fn add_rows(&mut self, mut parts: Vec<Rows>) -> Option<bool> {
        let is_over = parts.iter().all(|part| part.is_last);
        for (version, summary) in &mut self.summaries {
            let part = parts.iter_mut().find(|part| part.version == *version)?;
            summary.hits.append(&mut part.hits);
        }
        if is_over {
            self.merge_last();
        }
        Some(is_over)
    }

    /// Merges the summaries of a search that needs them no more, without copying their hits.
    fn merge_last(&mut self) {
        let each = self.summaries.iter_mut();
        let reported = Vec::from_iter(each.flat_map(|(_, of)| std::mem::take(&mut of.hits)));
        (self.total, self.hits) = self.merged(reported);
    }

    /// Returns the total of all summaries, and the requested page of the hits that they had.
    fn merged<H: Borrow<Hit>>(&self, mut hits: Vec<H>) -> (u64, Vec<H>) {
        let request = &self.request;
        hits.sort_by_cached_key(|hit| (request.rank(hit.borrow()), hit.borrow().key.clone()));
        let mut total = self.summaries.iter().map(|(_, of)| of.total).sum();
        if let Some(count) = request.query.nearest {
            hits.truncate(count);
            hits.sort_by_cached_key(|hit| request.rank_on_page(hit.borrow()));
            total = hits.len() as u64;
        }
        // A pipeline gets all rows, and applies its own `LIMIT` later.
        if let Output::Page(page) = &request.output {
            hits.truncate(page.offset + page.count);
            hits.drain(..page.offset.min(hits.len()));
        }
        (total, hits)
    }

    /// The approximate bytes of the hits and documents in memory.
    pub fn size(&self) -> usize {
        let reported = self.summaries.iter().flat_map(|(_, summary)| &summary.hits);
        let hits: usize = reported.chain(&self.hits).map(Hit::size).sum();
        hits + self
            .loaded
            .values()
            .map(|(_, row)| row.size())
            .sum::<usize>()
    }

    /// Returns the keys on the page of a finished search, and the number of all matches.
    pub fn keys(self) -> (Vec<Bytes>, u64) {
        (
            self.hits.into_iter().map(|hit| hit.key).collect(),
            self.total,
        )
    }
}
