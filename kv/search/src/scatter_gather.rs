//! A search, as the server of its connection sees it: it asks all groups in *rounds*, until one
//! brings no news.
//!
//! Each group's summary was then true from its former answer to this one. All those times contain
//! the moment at which the last round began.

use crate::document::Row;
use crate::messages::{Command, Counts, Hit, PassResult, ResultVersion, SearchPass, Summary};
use crate::request::{Output, Request};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Rounds with news in which writers go on, and then those in which they wait. So it continues.
const FREE_ROUNDS: u32 = 3;
const HELD_ROUNDS: u32 = 5;
/// Bytes of the keys whose documents one round asks for.
const LOAD_BYTES: usize = 1 << 20;

/// The state of a search between two rounds.
pub struct ScatterGather {
    pub(crate) request: Arc<Request>,
    next: SearchPass,
    summaries: Vec<(ResultVersion, Summary)>,
    /// The matches of all groups, and those on the page in their order.
    pub(crate) total: u64,
    pub(crate) hits: Vec<Hit>,
    /// With the version that each is of.
    pub(crate) loaded: BTreeMap<Bytes, (u64, Row)>,
    /// Rounds in which a write has mattered.
    noisy: u32,
}

impl ScatterGather {
    /// Before the first. `id` is random.
    pub fn new(
        request: Arc<Request>,
        (command, args): (Command, &[Bytes]),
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
                known: Vec::new(),
                ages: true,
                holds: false,
                load: Vec::new(),
            },
            summaries: Vec::new(),
            total: 0,
            hits: Vec::new(),
            loaded: BTreeMap::new(),
            noisy: 0,
        }
    }

    /// What all groups are asked in the next round.
    pub fn look(&self) -> &SearchPass {
        &self.next
    }

    /// Takes in a round. `is_whole`: these answers speak for each shard once. Returns whether the
    /// search is over.
    pub fn take(&mut self, answers: Vec<PassResult>, mut is_whole: bool) -> bool {
        let mut before = std::mem::take(&mut self.summaries);
        let is_known = |seen: &PassResult| before.iter().any(|(own, _)| *own == seen.edition);
        let is_written =
            |seen: &PassResult| before.iter().all(|of| of.0.written != seen.edition.written);
        let (is_quiet, is_written) = (answers.iter().all(is_known), answers.iter().any(is_written));
        // One group needs no second look at a moment that it has had by itself.
        let is_moment = is_quiet || matches!(&answers[..], [only] if only.is_settled);
        for seen in answers {
            let known = before.iter().position(|(own, _)| *own == seen.edition);
            match known.map(|at| before.swap_remove(at).1).or(seen.summary) {
                Some(summary) => self.summaries.push((seen.edition, summary)),
                None => is_whole = false,
            }
            let loaded = seen.loaded.into_iter();
            (self.loaded).extend(loaded.map(|(key, version, row)| (key, (version, row))));
        }
        self.next.known = self.summaries.iter().map(|(edition, _)| *edition).collect();
        // Keys may expire all the time. After a round without writes, one that only confirms it
        // shows that no write came between the moments at which the groups judged deadlines.
        self.next.ages = !is_whole || is_quiet || is_written;
        self.noisy += u32::from(is_whole && is_written);
        self.next.holds = self.noisy % (FREE_ROUNDS + HELD_ROUNDS) >= FREE_ROUNDS;
        if !is_whole {
            return false;
        }
        self.merge();
        let (mut missing, mut bytes) = (Vec::new(), 0);
        let mut loaded = std::mem::take(&mut self.loaded);
        for hit in self.hits.iter().filter(|_| self.request.loads()) {
            match loaded.remove(&hit.key).filter(|own| own.0 == hit.version) {
                Some(own) => _ = self.loaded.insert(hit.key.clone(), own),
                None if bytes < LOAD_BYTES => {
                    bytes += hit.key.len() + 4;
                    missing.push(hit.key.clone());
                }
                None => {}
            }
        }
        self.next.load = missing;
        is_moment && self.next.load.is_empty()
    }

    fn merge(&mut self) {
        let (request, all) = (&self.request, self.summaries.iter().map(|(_, own)| own));
        let mut hits = Vec::from_iter(all.clone().flat_map(|summary| &summary.hits));
        hits.sort_by_cached_key(|hit| (request.rank(hit), &hit.key));
        self.total = all.map(|summary| summary.total).sum();
        if let Some(count) = request.query.nearest {
            hits.truncate(count);
            hits.sort_by_cached_key(|hit| request.rank_on_page(hit));
            self.total = hits.len() as u64;
        }
        let (offset, count) = match &request.output {
            Output::Page(page) => (page.offset, page.count),
            Output::Rows(_) => (0, usize::MAX),
        };
        self.hits = hits.into_iter().skip(offset).take(count).cloned().collect();
    }

    /// Its bytes in memory, about.
    pub fn size(&self) -> usize {
        let told = self.summaries.iter().flat_map(|(_, summary)| &summary.hits);
        let hits: usize = told.chain(&self.hits).map(Hit::size).sum();
        hits + self.loaded.values().map(|own| own.1.size()).sum::<usize>()
    }

    /// The keys on the page of a search that is over, and the number of all matches.
    pub fn keys(self) -> (Vec<Bytes>, u64) {
        (
            self.hits.into_iter().map(|hit| hit.key).collect(),
            self.total,
        )
    }
}
