//! The matches of one search in one group, while keys change.

use crate::document::{Rank, Value};
use crate::messages::{Hit, Summary};
use crate::request::{Output, Request};
use bytes::Bytes;
use kv_redis::{Deadline, Now};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// Later deadlines are not kept, milliseconds. No search lasts that long.
const HORIZON_MS: u64 = 300_000;
/// Hits that are kept beyond those that are told, besides a quarter of these.
const SPARE: usize = 16;

impl Request {
    /// That by which the best are chosen.
    pub(crate) fn rank(&self, hit: &Hit) -> Rank {
        match hit.distance {
            Some(distance) => Rank::Up(Value::Number(distance)),
            None => self.rank_on_page(hit),
        }
    }

    /// That by which the chosen ones are sorted.
    pub(crate) fn rank_on_page(&self, hit: &Hit) -> Rank {
        match &self.output {
            _ if self.is_by_score() => Rank::Down(Reverse(Value::Number(hit.score))),
            Output::Page(page) => (page.order.as_ref())
                .map_or(Rank::Last, |(by, down)| Rank::of(hit.row.get(by), *down)),
            Output::Rows(_) => Rank::Last,
        }
    }
}

/// The best matches, and which others there are.
pub struct Matches {
    request: Arc<Request>,
    best: BTreeMap<(Rank, Bytes), Hit>,
    ranks: HashMap<Bytes, Rank>,
    /// All matches before it are among the best, and none from it on.
    floor: Option<(Rank, Bytes)>,
    /// A hash of each match's key. A search for the nearest counts no others than the best.
    all: HashSet<[u32; 3]>,
    seed: u64,
    /// Those that expire before the horizon.
    mortal: BTreeMap<Bytes, Deadline>,
    horizon: Now,
    bytes: usize,
}

impl Matches {
    /// None yet, at a time of the group. Nobody else must know the `seed`.
    pub fn new(request: Arc<Request>, now: Now, seed: u64) -> Matches {
        Matches {
            request,
            best: BTreeMap::new(),
            ranks: HashMap::new(),
            floor: None,
            all: HashSet::new(),
            seed,
            mortal: BTreeMap::new(),
            horizon: Now {
                log_ms: now.log_ms + HORIZON_MS,
                unix_ms: now.unix_ms + HORIZON_MS,
            },
            bytes: 0,
        }
    }

    /// Takes in what a key is now: a hit with its deadline, or none. Returns whether that
    /// *matters*, which it does if it may change the summary.
    pub fn put(&mut self, key: &[u8], hit: Option<(Hit, Option<Deadline>)>) -> bool {
        let (counts, is_hit) = (self.request.query.nearest.is_none(), hit.is_some());
        let is_recounted = counts && (is_hit || !self.all.is_empty()) && {
            let hash = xxh3_128_with_seed(key, self.seed);
            let hash = [0, 32, 64].map(|shift| (hash >> shift) as u32);
            match is_hit {
                true => self.all.insert(hash),
                false => self.all.remove(&hash),
            }
        };
        self.mortal.remove(key);
        let before = self.take(key);
        let Some((hit, deadline)) = hit else {
            return is_recounted || before.is_some();
        };
        let (is_same, key) = (before.as_ref() == Some(&hit), hit.key.clone());
        let is_kept = self.keep(hit);
        if let Some(at) = deadline.filter(|at| at.remaining(self.horizon) == 0)
            && (counts || is_kept)
        {
            self.mortal.insert(key, at);
        }
        is_recounted || !is_same && (is_kept || before.is_some())
    }

    fn take(&mut self, key: &[u8]) -> Option<Hit> {
        let (key, rank) = self.ranks.remove_entry(key)?;
        let hit = self.best.remove(&(rank, key))?;
        self.bytes -= hit.size();
        Some(hit)
    }

    /// Returns whether it is among the best.
    fn keep(&mut self, hit: Hit) -> bool {
        let (told, place) = (
            self.request.told(),
            (self.request.rank(&hit), hit.key.clone()),
        );
        if told == 0 || self.floor.as_ref().is_some_and(|floor| place >= *floor) {
            return false;
        }
        self.bytes += hit.size();
        self.ranks.insert(place.1.clone(), place.0.clone());
        self.best.insert(place, hit);
        if self.best.len() > told.saturating_add(told / 4 + SPARE)
            && let Some(last) = self.best.keys().next_back().cloned()
        {
            self.take(&last.1);
            if self.request.query.nearest.is_some() {
                self.mortal.remove(&last.1);
            }
            self.floor = Some(last);
        }
        true
    }

    /// Drops those that have expired. Returns whether that matters.
    pub fn age(&mut self, now: Now) -> bool {
        let expired = self.mortal.iter().filter(|(_, at)| at.remaining(now) == 0);
        let expired = Vec::from_iter(expired.map(|(key, _)| key.clone()));
        (expired.iter()).fold(false, |matters, key| self.put(key, None) | matters)
    }

    /// The deadlines that may come while the search lasts.
    pub fn deadlines(&self) -> impl Iterator<Item = Deadline> {
        self.mortal.values().copied()
    }

    /// Whether the search has to begin anew: too many of the best are gone, or a clock has leapt.
    pub fn is_spent(&self, now: Now) -> bool {
        self.floor.is_some() && self.best.len() < self.request.told()
            || now.log_ms > self.horizon.log_ms
            || now.unix_ms > self.horizon.unix_ms
    }

    /// The keys of the best, if the first page will show some of their documents.
    pub fn first_page(&self) -> Vec<Bytes> {
        let count = match &self.request.output {
            Output::Page(page) if page.offset == 0 && self.request.loads() => page.count,
            _ => 0,
        };
        let best = self.best.values().take(count.min(self.request.told()));
        best.map(|hit| hit.key.clone()).collect()
    }

    /// What the group tells of them.
    pub fn summary(&self) -> Summary {
        let best = self.best.values().take(self.request.told());
        let hits: Vec<Hit> = match &self.request.output {
            Output::Rows(pipeline) if self.request.query.nearest.is_none() => pipeline.begin(best),
            _ => best.cloned().collect(),
        };
        let total = self.all.len() as u64;
        Summary { total, hits }
    }

    /// Its bytes in memory, about.
    pub fn size(&self) -> usize {
        let places = self.best.len() * 3 * size_of::<(Rank, Bytes)>();
        self.bytes + places + self.all.capacity() * 16 + self.mortal.len() * 128
    }
}
