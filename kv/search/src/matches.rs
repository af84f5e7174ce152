//! The result of one search in one group, which is maintained incrementally while keys change.
//!
//! The leader [puts](Matches::put) each candidate of its scan in, and then each key that is
//! written. In every search pass it takes a [`Summary`] for the coordinator. Only the best hits are
//! kept in full (top-k), with some spares to replace those that stop matching. The other matches
//! are only counted.
//!
//! The *page* is the part of the sorted results that `LIMIT` selects. A *deadline* is the time at
//! which a key expires.

use crate::cache::counted::Counted;
use crate::document::{Rank, Value};
use crate::messages::{Hit, Summary};
use crate::request::{Output, Request};
use crate::{CommandResult, check_size};
use bytes::Bytes;
use kv_redis::{Deadline, Now};
use kv_thresholds::Threshold;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// Deadlines that are further away than this are not tracked, because no search lasts that long.
const HORIZON_MS: u64 = 300_000;

impl Request {
    /// The rank by which the best hits are chosen: the distance in a search for the nearest
    /// neighbours, and otherwise the order of the page.
    pub(crate) fn rank(&self, hit: &Hit) -> Rank {
        match hit.distance {
            Some(distance) => Rank::Up(Value::Number(distance)),
            None => self.rank_on_page(hit),
        }
    }

    /// Like [`Request::rank`] for a hit that has not entered the pipeline yet.
    fn rank_in_group(&self, hit: &Hit) -> Rank {
        match &self.output {
            Output::Rows(pipeline) if hit.distance.is_none() => pipeline.rank(&hit.row),
            _ => self.rank(hit),
        }
    }

    /// The rank by which the chosen hits are sorted in the reply.
    pub(crate) fn rank_on_page(&self, hit: &Hit) -> Rank {
        match &self.output {
            _ if self.is_by_score() => Rank::Down(Reverse(Value::Number(hit.score))),
            Output::Page(page) => (page.order.as_ref())
                .map_or(Rank::Last, |(by, down)| Rank::of(hit.row.get(by), *down)),
            Output::Rows(_) => Rank::Last,
        }
    }
}

/// The matches of a search in one group: the best in full, and the others as hashes of their keys.
pub struct Matches {
    pub(crate) request: Arc<Request>,
    /// The best hits, sorted by rank and key.
    best: BTreeMap<(Rank, Bytes), Hit>,
    /// The rank of each key in `best`, by which its hit is found there.
    ranks: HashMap<Bytes, Rank>,
    /// All matches before this position are in `best`, and none from it on. It is usually that of
    /// the hit that was last evicted. `None` means that `best` has all matches.
    cutoff: Option<(Rank, Bytes)>,
    /// The matches that were counted from the index cache, and have not been put in since.
    counted: Counted,
    /// A 96-bit hash of each other match's key. It stays empty in a search for the nearest
    /// neighbours, which counts only the best.
    key_hashes: HashSet<[u32; 3]>,
    seed: u64,
    /// The matches that expire before `horizon`, with their deadlines.
    expiring: BTreeMap<Bytes, Deadline>,
    pub(crate) horizon: Now,
    /// The bytes of the hits in `best`.
    bytes: usize,
}

impl Matches {
    /// Creates an empty set of matches at the group's time `now`. The `seed` has to be secret, so
    /// that nobody can choose keys whose hashes collide.
    pub fn new(request: Arc<Request>, now: Now, seed: u64) -> Matches {
        Matches {
            request,
            best: BTreeMap::new(),
            ranks: HashMap::new(),
            cutoff: None,
            counted: Counted::default(),
            key_hashes: HashSet::new(),
            seed,
            expiring: BTreeMap::new(),
            horizon: Now {
                log_ms: now.log_ms + HORIZON_MS,
                unix_ms: now.unix_ms + HORIZON_MS,
            },
            bytes: 0,
        }
    }

    /// How many of the best hits are kept: those that the group reports, and some spares.
    pub(crate) fn capacity(&self) -> usize {
        match self.request.hits_per_group() {
            0 => 0,
            reported => reported.saturating_add(reported / 4 + Threshold::SpareHits.get()),
        }
    }

    /// Takes in matches that will not be put in. None of them comes before `cutoff`.
    pub(crate) fn begin_with(&mut self, counted: Counted, cutoff: Option<(Rank, Bytes)>) {
        (self.counted, self.cutoff) = (counted, cutoff);
    }

    /// Records the current state of a key: its hit and its deadline, or `None` if it does not
    /// match. Returns whether the summary may have changed.
    pub fn put(&mut self, key: &[u8], hit: Option<(Hit, Option<Deadline>)>) -> bool {
        let (counts_all, is_hit) = (self.request.query.nearest.is_none(), hit.is_some());
        let was_counted = self.counted.remove(key);
        let is_rehashed = counts_all && (is_hit || !self.key_hashes.is_empty()) && {
            let hash = xxh3_128_with_seed(key, self.seed);
            let hash = [0, 32, 64].map(|shift| (hash >> shift) as u32);
            match is_hit {
                true => self.key_hashes.insert(hash),
                false => self.key_hashes.remove(&hash),
            }
        };
        let is_recounted = is_rehashed != was_counted;
        self.expiring.remove(key);
        let before = self.remove_from_best(key);
        let Some((hit, deadline)) = hit else {
            return is_recounted || before.is_some();
        };
        let (is_same, key) = (before.as_ref() == Some(&hit), hit.key.clone());
        let is_kept = self.add_to_best(hit);
        if let Some(at) = deadline.filter(|at| at.remaining(self.horizon) == 0)
            && (counts_all || is_kept)
        {
            self.expiring.insert(key, at);
        }
        // A change to a match outside the best hits shows only if it changes the total.
        is_recounted || !is_same && (is_kept || before.is_some())
    }

    /// Removes a key from the best hits, and returns its hit if it was among them.
    fn remove_from_best(&mut self, key: &[u8]) -> Option<Hit> {
        let (key, rank) = self.ranks.remove_entry(key)?;
        let hit = self.best.remove(&(rank, key))?;
        self.bytes -= hit.size();
        Some(hit)
    }

    /// Adds a hit to the best ones, and evicts the worst if they are too many. Returns `false` if
    /// the hit ranks too low to be added.
    fn add_to_best(&mut self, hit: Hit) -> bool {
        let (capacity, rank) = (self.capacity(), self.request.rank_in_group(&hit));
        let place = (rank, hit.key.clone());
        if capacity == 0 || self.cutoff.as_ref().is_some_and(|floor| place >= *floor) {
            return false;
        }
        self.bytes += hit.size();
        self.ranks.insert(place.1.clone(), place.0.clone());
        self.best.insert(place, hit);
        if self.best.len() > capacity
            && let Some(last) = self.best.keys().next_back().cloned()
        {
            self.remove_from_best(&last.1);
            if self.request.query.nearest.is_some() {
                self.expiring.remove(&last.1);
            }
            self.cutoff = Some(last);
        }
        true
    }

    /// Removes the matches that have expired. Returns whether the summary may have changed.
    pub fn remove_expired(&mut self, now: Now) -> bool {
        let expired = self
            .expiring
            .iter()
            .filter(|(_, at)| at.remaining(now) == 0);
        let expired = Vec::from_iter(expired.map(|(key, _)| key.clone()));
        // `|` does not short-circuit, so every expired key is removed.
        (expired.iter()).fold(false, |matters, key| self.put(key, None) | matters)
    }

    /// The deadlines of the matches that may expire while the search lasts.
    pub fn deadlines(&self) -> impl Iterator<Item = Deadline> {
        self.expiring.values().copied()
    }

    /// Whether the group has to scan again. That is so if evicted hits are needed because too many
    /// of the best are gone, or if a clock has jumped past the deadlines that are tracked.
    pub fn needs_rescan(&self, now: Now) -> bool {
        self.cutoff.is_some() && self.best.len() < self.request.hits_per_group()
            || now.log_ms > self.horizon.log_ms
            || now.unix_ms > self.horizon.unix_ms
    }

    /// The keys and versions of the best hits that are *partial*: they lack the values that a
    /// pipeline loads. Those have to be judged again, with their documents.
    pub fn partial(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        let best = self
            .best
            .values()
            .take_while(|_| self.request.defers_loading);
        best.filter_map(|hit| Some((&hit.key, hit.partial?)))
    }

    /// The keys of the best hits, if the search asks for the first page and shows their documents.
    /// The leader sends these documents unasked, which can save a search pass.
    pub fn first_page(&self) -> Vec<Bytes> {
        let count = match &self.request.output {
            Output::Page(page) if page.offset == 0 && self.request.loads_documents() => page.count,
            _ => 0,
        };
        let best = self
            .best
            .values()
            .take(count.min(self.request.hits_per_group()));
        best.map(|hit| hit.key.clone()).collect()
    }

    /// Returns what the group reports to the coordinator.
    ///
    /// # Errors
    /// Fails if an expression of the pipeline does, on some match, or if the summary and the
    /// matches together have more than `limit` bytes.
    pub fn summary(&self, limit: usize) -> CommandResult<Summary> {
        let hits = match self.request.cursor() {
            Some(_) => Vec::new(),
            None => self.hits(limit)?,
        };
        let total = (self.counted.len() + self.key_hashes.len()) as u64;
        Ok(Summary { total, hits })
    }

    /// The best hits, or what the start of a pipeline makes of them.
    ///
    /// # Errors
    /// Like [`Matches::summary`].
    pub fn hits(&self, limit: usize) -> CommandResult<Vec<Hit>> {
        let best = self.best.values().take(self.request.hits_per_group());
        let check = |bytes| check_size(self.size() + bytes, limit);
        match &self.request.output {
            Output::Rows(pipeline) if self.request.query.nearest.is_none() => {
                pipeline.begin(best, check)
            }
            _ => check(self.bytes).map(|()| best.cloned().collect()),
        }
    }

    /// The approximate bytes of the matches in memory.
    pub fn size(&self) -> usize {
        let places = self.best.len() * 3 * size_of::<(Rank, Bytes)>();
        self.bytes + places + self.key_hashes.capacity() * 16 + self.expiring.len() * 128
    }
}
