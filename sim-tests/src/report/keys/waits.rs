//! Relates the spans of a run: who waited for whom, and which command a transaction served.

use crate::campaign::span::{Kind, Span};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// From this length on a wait is worth a word, and so is what outlives its coordinator (µs).
pub const LONG: u64 = 200_000;
/// A time is much shorter than another if it is less than this part of it: a tenth.
pub const PART: u64 = 10;
/// What follows a fault site within this time on its machine counts as its effect (µs).
const AT_ONCE: u64 = 5;
/// The text of the place of a flush.
pub const FLUSH: &str = "Flush";

/// The spans of a run up to some moment.
pub struct Activity<'a> {
    /// All of them, in the order of their beginnings.
    pub spans: &'a [Span],
    /// The moment (µs).
    pub now: u64,
    /// The keys that a line names before its others.
    pub first: BTreeSet<String>,
    /// The locks and places on each key that servers have seen.
    keys: BTreeMap<&'a str, Vec<&'a Span>>,
    transactions: BTreeMap<u64, Vec<&'a Span>>,
    coordinators: BTreeMap<u64, Vec<&'a Span>>,
}

/// A lock or another place that was in the way of a place.
pub struct Cause<'a> {
    /// That lock or place.
    pub by: &'a Span,
    /// A key that both have. `None`: it is the place of a flush, which is for a whole shard.
    pub key: Option<&'a str>,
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
        let mut coordinators = BTreeMap::new();
        for span in spans {
            if let Some(owner) = span.owner {
                let own = (span.kind == Kind::Coordinator).then_some(span);
                Vec::extend(coordinators.entry(owner).or_default(), own);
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
            first: BTreeSet::new(),
            keys,
            transactions,
            coordinators,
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
        self.coordinators.get(&owner).into_iter().flatten().copied()
    }

    /// All that a transaction has done, and the faults of that time.
    pub fn history(&self, owner: u64) -> Vec<&'a Span> {
        self.with_faults(self.of(owner).collect())
    }

    /// Adds the faults from the first of these spans to the last, and the fault sites that have
    /// led to them. The outcome of a call already names the site that has hit it.
    pub fn with_faults(&self, mut spans: Vec<&'a Span>) -> Vec<&'a Span> {
        let from = spans.iter().map(|span| span.from_us).min();
        let to = spans.iter().map(|span| span.until(self.now)).max();
        let during = from.unwrap_or(u64::MAX)..=to.unwrap_or(0);
        let calls = spans.iter().filter(|span| span.kind == Kind::Call);
        let begun = BTreeSet::from_iter(calls.map(|span| (&span.machine, span.from_us)));
        let has_led = |site: &Span| {
            let soon = (&site.machine, site.from_us)..=(&site.machine, site.from_us + AT_ONCE);
            !site.text.starts_with("call:") && begun.range(soon).next().is_some()
        };
        let faults = Vec::from_iter(self.spans.iter().filter(|span| match span.kind {
            Kind::Fault => during.contains(&span.from_us),
            kind => kind == Kind::Site && has_led(span),
        }));
        spans.extend(faults);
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

    /// The last call for its keys before a lock or a place began, which has probably taken it.
    pub fn origin(&self, span: &Span) -> Option<&'a Span> {
        let key = span.keys.first()?;
        let mut calls = self.of(span.owner?).filter(|it| it.kind == Kind::Call);
        calls.rfind(|call| call.from_us <= span.from_us && call.keys.contains(key))
    }

    /// Whether somebody has waited in a place, which is not so if it was left behind at once.
    fn is_wait(&self, span: &Span) -> bool {
        let is_used = |ended: u64| ended > span.from_us + LONG;
        span.kind == Kind::Place && self.orphaned_at(span).is_none_or(is_used)
    }

    /// The longest waits among these spans, each followed by the wait of the one that was longest
    /// ahead of it, and so on: at most so many in all. Much shorter waits are left out, and so are
    /// the places that a transaction has in its other groups meanwhile.
    pub fn longest_waits(&self, spans: &[&'a Span], most: usize) -> Vec<&'a Span> {
        let mut places = Vec::from_iter(spans.iter().copied().filter(|it| self.is_wait(it)));
        places.sort_by_key(|span| Reverse(span.length(self.now)));
        let least = places.first().map_or(0, |it| it.length(self.now) / PART);
        let mut all = Vec::<&Span>::new();
        for place in places {
            let mut next = Some(place).filter(|it| it.length(self.now) >= least);
            while let Some(place) = next
                && all.len() < most
                && !all.iter().any(|known| self.is_same_wait(known, place))
            {
                all.push(place);
                let first = self.causes(place).first().map(|cause| cause.by);
                next = first.filter(|by| self.is_wait(by) && by.length(self.now) >= least);
            }
        }
        all
    }

    fn is_same_wait(&self, a: &Span, b: &Span) -> bool {
        let overlaps = a.from_us < b.until(self.now) && b.from_us < a.until(self.now);
        std::ptr::eq(a, b) || a.owner.is_some() && a.owner == b.owner && overlaps
    }

    /// What was in the way of a place, or of those that its transaction had in other groups
    /// meanwhile: others' locks on their keys, the places ahead of them, and flushes. A server's
    /// rules may have let it pass some of those places. What has lasted longest comes first.
    pub fn causes(&self, place: &'a Span) -> Vec<Cause<'a>> {
        let others = place.owner.into_iter().flat_map(|owner| self.of(owner));
        let places = others.filter(|span| span.kind == Kind::Place);
        let is_flush = |span: &&Span| span.kind == Kind::Place && span.text == FLUSH;
        let flushes = Vec::from_iter(self.spans.iter().filter(is_flush));
        let (mut seen, mut causes) = (BTreeSet::new(), Vec::new());
        for own in [place].into_iter().chain(places) {
            let on_keys = own.keys.iter().flat_map(|key| {
                let all = self.keys.get(key.as_str()).into_iter().flatten();
                all.map(|by| (*by, Some(key.as_str())))
            });
            for (by, key) in flushes.iter().map(|by| (*by, None)).chain(on_keys) {
                let all = [by, own, place];
                let from_us = all.iter().fold(0, |at, it| at.max(it.from_us));
                let to_us = all
                    .iter()
                    .fold(self.now, |at, it| at.min(it.until(self.now)));
                let is_ahead = key.is_none() || by.priority < own.priority;
                let is_in_the_way = by.kind == Kind::Lock
                    || own.owner.is_some() && by.machine == own.machine && is_ahead;
                if from_us < to_us
                    && is_in_the_way
                    && (by.owner != own.owner || by.owner.is_none())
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
        causes.sort_by_key(|cause| Reverse(cause.length()));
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
