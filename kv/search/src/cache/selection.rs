//! Selects from the index cache the documents that a search has to judge: those that may be among
//! the best hits, and those about which the cache is in doubt. All other matches are only counted.
//!
//! A *position* is an integer that sorts like a [`Rank`]. Codes give a lower and an upper bound on
//! it. The selection keeps the k least upper bounds. No document whose lower bound comes after all
//! of these can be among the best k.

use super::codes::ProbeCode;
use super::counted::Counted;
use super::evaluation::Evaluation;
use super::{Cache, Part};
use crate::columns::Source;
use crate::definition::Type;
use crate::document::{Rank, Value, ordered, unordered};
use crate::matches::Matches;
use crate::messages::Counts;
use crate::request::{Output, Request};
use crate::score::Scorer;
use bytes::Bytes;
use fixedbitset::FixedBitSet;
use kv_redis::Now;
use kv_thresholds::Threshold;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// One call of [`Selection::advance`] ends after the work of this many postings.
const STEP_WORK: usize = 8 << 20;
/// The position of [`Rank::Last`].
const LAST: u64 = u64::MAX;

/// What hits are ranked by.
#[derive(Clone, Copy)]
enum Measure {
    /// Nothing but their keys.
    Key,
    Score,
    /// The numeric field with this number.
    Field(usize),
    /// The distance from the query's vector with this number.
    Distance(usize),
}

#[derive(Clone, Copy)]
struct Order {
    by: Measure,
    descends: bool,
}

/// The keys that a search has to look up and judge.
pub struct Candidates {
    due: Vec<Bytes>,
    parts: Vec<Part>,
}

/// A selection under way.
pub struct Selection {
    request: Arc<Request>,
    counts: Arc<Counts>,
    probes: Vec<ProbeCode>,
    /// `None`: the cache cannot rank the hits, so all matches are candidates.
    order: Option<Order>,
    /// The number of the best hits that the search keeps.
    capacity: usize,
    /// The search has to know the deadlines that come before this time.
    horizon: Now,
    /// The segments that are still to be evaluated.
    rest: Vec<Part>,
    documents: usize,
    counted: Counted,
    /// One part for each segment that was evaluated.
    candidates: Candidates,
    /// The least upper bounds so far, with their keys.
    best: BinaryHeap<(u64, Vec<u8>)>,
    /// The documents that were not ruled out at once: a lower bound, a part, and a number in it.
    contenders: Vec<(u64, u32, u32)>,
    /// Whether some match is ruled out.
    has_others: bool,
}

impl Order {
    fn of(request: &Request) -> Option<Order> {
        let order = |by, descends| {
            // The other scorers need the positions of words, which the cache lacks.
            let is_known = !matches!(by, Measure::Score)
                || request.scorer == Scorer::Standard
                || request.scored_words().is_empty();
            is_known.then_some(Order { by, descends })
        };
        let sorting = match &request.output {
            _ if request.query.nearest.is_some() => {
                return order(Measure::Distance(request.query.probes.len() - 1), false);
            }
            Output::Page(page) => match &page.order {
                Some((name, descends)) => vec![(name, *descends)],
                None => return order(Measure::Score, true),
            },
            Output::Rows(pipeline) => pipeline.leading_order()?,
        };
        let (name, descends) = match sorting[..] {
            [] => return order(Measure::Key, false),
            [only] => only,
            _ => return None,
        };
        let named = request.columns.iter().filter(|of| of.name == name);
        let is_numeric =
            |field: usize| request.definition.fields[field].field_type == Type::Numeric;
        match Vec::from_iter(named.map(|column| &column.source))[..] {
            [Source::Score] => order(Measure::Score, descends),
            [Source::Distance(probe)] => order(Measure::Distance(*probe), descends),
            [Source::Field(field)] if is_numeric(*field) => order(Measure::Field(*field), descends),
            _ => None,
        }
    }

    /// Converts bounds on a value into bounds on its position.
    fn positions(self, [least, most]: [f64; 2]) -> [u64; 2] {
        match self.descends {
            true => [!ordered(most), !ordered(least)],
            false => [ordered(least), ordered(most)],
        }
    }

    fn rank(self, position: u64) -> Rank {
        let number = unordered(if self.descends { !position } else { position });
        let value = (position != LAST).then_some(Value::Number(number));
        Rank::of(value.as_ref(), self.descends)
    }
}

impl Part {
    /// Some documents of the same segment.
    fn with(&self, documents: FixedBitSet) -> Part {
        Part {
            segment: self.segment.clone(),
            count: documents.count_ones(..),
            live: documents.into(),
        }
    }
}

impl Selection {
    /// Begins a selection for empty `matches`. What the cache has of the `due` keys may be out of
    /// date, so all of these become candidates.
    pub fn new(cache: Cache, due: Vec<Bytes>, matches: &Matches, counts: Arc<Counts>) -> Selection {
        let request = matches.request.clone();
        let probes = request.query.probes.iter().filter_map(|probe| {
            match &request.definition.fields[probe.field].field_type {
                Type::Vector(space) => Some(ProbeCode::new(space, &probe.vector)),
                _ => None,
            }
        });
        let (capacity, parts) = (matches.capacity(), Vec::new());
        Selection {
            probes: probes.collect(),
            order: Order::of(&request),
            capacity,
            horizon: matches.horizon,
            documents: cache.documents(),
            rest: cache.parts,
            counted: Counted::default(),
            candidates: Candidates { due, parts },
            best: BinaryHeap::new(),
            contenders: Vec::new(),
            has_others: false,
            request,
            counts,
        }
    }

    /// Evaluates the query on some segments. Returns whether none is left.
    pub fn advance(&mut self) -> bool {
        let mut work = 0;
        while work < STEP_WORK
            && let Some(mut part) = self.rest.pop()
        {
            for key in &self.candidates.due {
                part.remove(key);
            }
            work += self.evaluate(&part);
        }
        self.rest.is_empty()
    }

    /// Returns the work that it took.
    fn evaluate(&mut self, part: &Part) -> usize {
        let (request, counts) = (self.request.clone(), self.counts.clone());
        let (probes, segment) = (std::mem::take(&mut self.probes), &*part.segment);
        let mut evaluation = Evaluation::new(&request, &counts, &probes, segment);
        let mut matches = evaluation.matching(&request.query.filter, &part.live, true);
        let is_scored = matches!(self.order, Some(order) if matches!(order.by, Measure::Score))
            && !request.scored_words().is_empty()
            && !matches.is_clear();
        let scores = is_scored.then(|| evaluation.scores(&request.query.filter, &matches));
        let mut candidates = &evaluation.doubtful & &matches;
        for (document, expiry) in &segment.expiries {
            // A document that loses a field may begin to match.
            let loses_field = expiry.until.is_some_and(|at| at <= self.horizon.unix_ms);
            let expires = (expiry.deadline).is_some_and(|at| at.remaining(self.horizon) == 0);
            if loses_field && part.live.contains(*document) || expires && matches[*document] {
                candidates.insert(*document);
            }
        }
        matches.difference_with(&candidates);
        match self.order {
            _ if self.capacity == 0 => {}
            None => candidates.union_with(&matches),
            Some(order) => {
                for document in matches.ones() {
                    let bounds = match order.by {
                        Measure::Key => None,
                        Measure::Score => {
                            let score = scores.as_ref().map_or(1.0, |all| all[document]);
                            Some([score * request.definition.score; 2])
                        }
                        Measure::Field(field) => {
                            let number = segment.fields[field].numbers[document];
                            (!number.is_nan()).then_some([number; 2])
                        }
                        Measure::Distance(probe) => evaluation.distance(probe, document),
                    };
                    let positions = match bounds {
                        // A document without a vector is nobody's neighbour.
                        None if request.query.nearest.is_some() => continue,
                        None => [LAST; 2],
                        // Such a value may also be NaN, which has a rank of its own.
                        Some([least, most]) if !(most - least).is_finite() && least != most => {
                            candidates.insert(document);
                            continue;
                        }
                        Some(bounds) => order.positions(bounds),
                    };
                    self.contend(positions, document, || segment.keys.get(document));
                }
            }
        }
        let work = evaluation.work + matches.count_ones(..);
        self.probes = probes;
        if request.query.nearest.is_none() && !matches.is_clear() {
            self.counted.add(part.with(matches));
        }
        self.candidates.parts.push(part.with(candidates));
        work
    }

    /// The greatest of the least upper bounds, once there are enough of them.
    fn threshold(&self) -> Option<&(u64, Vec<u8>)> {
        self.best
            .peek()
            .filter(|_| self.best.len() == self.capacity)
    }

    /// Whether a position and a key come after the threshold.
    fn is_beyond<'a>(&self, position: u64, key: impl FnOnce() -> &'a [u8]) -> bool {
        self.threshold().is_some_and(|(last, last_key)| {
            position > *last || position == *last && key() > &last_key[..]
        })
    }

    /// Takes in the bounds on the position of a match in the segment that is being evaluated.
    fn contend<'a>(&mut self, bounds: [u64; 2], document: usize, key: impl Fn() -> &'a [u8]) {
        if self.is_beyond(bounds[0], &key) {
            self.has_others = true;
            return;
        }
        let part = self.candidates.parts.len();
        (self.contenders).push((bounds[0], part as u32, document as u32));
        if !self.is_beyond(bounds[1], &key) {
            self.best.push((bounds[1], key().to_vec()));
            if self.best.len() > self.capacity {
                self.best.pop();
            }
        }
    }

    /// Ends a selection that has no segment left, and tells `matches` what it has counted. Returns
    /// `None`, and leaves `matches` empty, if the candidates are so many that a scan of all entries
    /// is faster.
    pub fn finish(mut self, matches: &mut Matches) -> Option<Candidates> {
        for (least, part, document) in std::mem::take(&mut self.contenders) {
            let (part, document) = (part as usize, document as usize);
            if self.is_beyond(least, || {
                self.candidates.parts[part].segment.keys.get(document)
            }) {
                self.has_others = true;
            } else {
                let part = &mut self.candidates.parts[part];
                Arc::make_mut(&mut part.live).insert(document);
                part.count += 1;
            }
        }
        let count: usize = self.candidates.parts.iter().map(|part| part.count).sum();
        if count > Threshold::ScanKeys.get().max(self.documents / 3) {
            return None;
        }
        let threshold = self.threshold().filter(|_| self.has_others).zip(self.order);
        // The key with a zero byte added is the first one after it.
        let cutoff = threshold.map(|((position, key), order)| {
            (order.rank(*position), [key, &[0][..]].concat().into())
        });
        matches.begin_with(self.counted, cutoff);
        Some(self.candidates)
    }
}

impl Candidates {
    /// Removes and returns the next keys, at most `most`. There are none only at the end.
    pub fn take(&mut self, most: usize) -> Vec<Bytes> {
        let mut keys = self.due.split_off(self.due.len().saturating_sub(most));
        while keys.len() < most
            && let Some(part) = self.parts.last_mut()
        {
            for document in Vec::from_iter(part.live.ones().take(most - keys.len())) {
                keys.push(Bytes::copy_from_slice(part.segment.keys.get(document)));
                Arc::make_mut(&mut part.live).remove(document);
            }
            self.parts.pop_if(|part| part.live.is_clear());
        }
        keys
    }
}
