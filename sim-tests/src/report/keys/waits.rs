//! Relates the spans of a run: who waited for whom, and which command a transaction served.

use crate::campaign::span::{Kind, Span};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// From this length on a wait is worth a word, and so is what outlives its coordinator (µs).
pub const LONG: u64 = 200_000;

/// The spans of a run up to some moment.
pub struct Activity<'a> {
    /// All of them, in the order of their beginnings.
    pub spans: &'a [Span],
    /// The moment (µs).
    pub now: u64,
    /// The locks and places on each key that servers have seen.
    keys: BTreeMap<&'a str, Vec<&'a Span>>,
    transactions: BTreeMap<u64, Vec<&'a Span>>,
}

/// A lock or another place that was in the way of a place.
pub struct Cause<'a> {
    /// That lock or place.
    pub by: &'a Span,
    /// A key that both have.
    pub key: &'a str,
    /// From when it was in the way (µs).
    pub from_us: u64,
    /// Until when.
    pub to_us: u64,
}

impl Cause<'_> {
    /// For how long it was in the way (µs).
    pub fn length(&self) -> u64 {
        self.to_us - self.from_us
    }
}

impl<'a> Activity<'a> {
    /// Indexes the spans.
    pub fn new(spans: &'a [Span], now: u64) -> Activity<'a> {
        let (mut keys, mut transactions) = (BTreeMap::new(), BTreeMap::new());
        for span in spans {
            if let Some(owner) = span.owner {
                Vec::push(transactions.entry(owner).or_default(), span);
            }
            // The arguments of a Redis command need not be keys.
            if span.kind != Kind::Command || span.server.is_empty() {
                let blocks = matches!(span.kind, Kind::Lock | Kind::Place).then_some(span);
                for key in &span.keys {
                    Vec::extend(keys.entry(key.as_str()).or_default(), blocks);
                }
            } else if let Some(first) = span.keys.first() {
                keys.entry(first.as_str()).or_default();
            }
        }
        Activity {
            spans,
            now,
            keys,
            transactions,
        }
    }

    /// Whether a text is known as a key.
    pub fn is_key(&self, text: &str) -> bool {
        self.keys.contains_key(text)
    }

    /// The keys that begin with a text.
    pub fn keys_from(&self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let keys = self.keys.range(prefix..).map(|(key, _)| *key);
        keys.take_while(move |key| key.starts_with(prefix))
    }

    /// Whether a number is the secret of a transaction.
    pub fn is_transaction(&self, secret: u64) -> bool {
        self.transactions.contains_key(&secret)
    }

    fn of(&self, owner: u64) -> impl DoubleEndedIterator<Item = &'a Span> {
        self.transactions.get(&owner).into_iter().flatten().copied()
    }

    /// The coordinators that a transaction has had. Those of a batch share one secret.
    pub fn coordinators(&self, owner: u64) -> impl DoubleEndedIterator<Item = &'a Span> {
        self.of(owner).filter(|span| span.kind == Kind::Coordinator)
    }

    /// All that a transaction has done, and the faults of that time.
    pub fn history(&self, owner: u64) -> Vec<&'a Span> {
        self.with_faults(self.of(owner).collect())
    }

    /// Adds the faults from the first of these spans to the last.
    pub fn with_faults(&self, mut spans: Vec<&'a Span>) -> Vec<&'a Span> {
        let from = spans.iter().map(|span| span.from_us).min();
        let to = spans.iter().map(|span| span.until(self.now)).max();
        let during = from.unwrap_or(u64::MAX)..=to.unwrap_or(0);
        let faults = self.spans.iter().filter(|span| span.kind == Kind::Fault);
        spans.extend(faults.filter(|span| during.contains(&span.from_us)));
        // They are all in one slice, whose order is that of their beginnings.
        spans.sort_by_key(|span| std::ptr::from_ref(*span));
        spans
    }

    /// When the coordinator of a lock or a place ended, if that lasted for long without it.
    pub fn orphaned_at(&self, span: &Span) -> Option<u64> {
        let until = span.until(self.now);
        let mut earlier = self
            .coordinators(span.owner?)
            .filter(|it| it.from_us <= until);
        let ended = earlier.next_back()?.to_us?;
        (ended.max(span.from_us) + LONG <= until).then_some(ended)
    }

    /// The locks and places among these spans that outlived their coordinators, the longest first.
    pub fn orphans(&self, spans: &[&'a Span]) -> Vec<&'a Span> {
        let mut all = Vec::from_iter(spans.iter().copied().filter(|span| {
            matches!(span.kind, Kind::Lock | Kind::Place) && self.orphaned_at(span).is_some()
        }));
        all.sort_by_key(|span| Reverse(span.length(self.now)));
        all
    }

    /// The places among these spans in which somebody has really waited, the longest first.
    pub fn longest_waits(&self, spans: &[&'a Span]) -> Vec<&'a Span> {
        let has_owner = |span: &Span| {
            self.orphaned_at(span)
                .is_none_or(|at| at > span.from_us + LONG)
        };
        let places = spans.iter().copied().filter(|it| it.kind == Kind::Place);
        let mut all = Vec::from_iter(places.filter(|place| has_owner(place)));
        all.sort_by_key(|span| Reverse(span.length(self.now)));
        all
    }

    /// What was in the way of a place: others' locks on its keys, and the places ahead of it in
    /// the same server. The server's rules may have let it pass some of those places.
    pub fn causes(&self, place: &'a Span) -> Vec<Cause<'a>> {
        let (mut seen, mut causes) = (BTreeSet::new(), Vec::new());
        for key in &place.keys {
            for by in self.keys.get(key.as_str()).into_iter().flatten().copied() {
                let from_us = by.from_us.max(place.from_us);
                let to_us = by.until(self.now).min(place.until(self.now));
                let is_ahead = || by.machine == place.machine && by.priority < place.priority;
                if from_us < to_us
                    && (by.owner != place.owner || by.owner.is_none())
                    && (by.kind == Kind::Lock || place.owner.is_some() && is_ahead())
                    && seen.insert(std::ptr::from_ref(by))
                {
                    causes.push(Cause {
                        by,
                        key,
                        from_us,
                        to_us,
                    });
                }
            }
        }
        causes.sort_by_key(|cause| cause.from_us);
        causes
    }

    /// The commands that a coordinator may have served. No request names its command, so these
    /// are the ones that were under way when it began and whose keys it has: at its own machine if
    /// there are any, and else at any, since servers hand work to each other.
    pub fn commands(&self, coordinator: &Span) -> Vec<&'a Span> {
        let own = BTreeSet::from_iter(coordinator.keys.iter().map(String::as_str));
        let begun = self
            .spans
            .partition_point(|it| it.from_us <= coordinator.from_us);
        let mut all = Vec::new();
        for span in &self.spans[..begun] {
            if span.kind == Kind::Command && span.until(self.now) >= coordinator.from_us {
                let keys = span.keys.iter().filter(|key| self.is_key(key));
                let keys = BTreeSet::from_iter(keys.map(String::as_str));
                let is_here = [&span.machine, &span.server].contains(&&coordinator.machine);
                let shared = keys.intersection(&own).count();
                let is_closure = is_here && span.server.is_empty() && keys.is_empty();
                if shared > 0 || is_closure {
                    all.push(((is_here, keys == own, shared == keys.len()), span));
                }
            }
        }
        let best = all.iter().map(|(fit, _)| *fit).max();
        all.retain(|(fit, _)| Some(*fit) == best);
        all.into_iter().map(|(_, span)| span).collect()
    }
}
