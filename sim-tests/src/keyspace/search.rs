//! The search for an order: that of Wing and Gong, with Lowe's memory of failed states.
//!
//! Four things keep it short. What changes nothing is placed as soon as it fits. Writes are tried
//! in the order of their replies. No order goes on that destroys a token which somebody has yet to
//! see, or that puts a token behind another one than it was seen behind.
//!
//! A key may vanish by its deadline or by a write. The wrong choice shows only much later, so a
//! search that runs out of states is repeated with the other preference.

use super::model::{self, Keys};
use super::{Event, History, Kind, Op, Seen, Step, Token, Violation};
use crate::history::End;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Most states of one search.
const STATES: usize = 1_000_000;

/// Judges a history.
pub fn check(history: &History) -> Result<(), Violation> {
    let Err(wrong) = search(history, Violation::Events) else {
        return Ok(());
    };
    let replies = History {
        feeds: Vec::new(),
        ..history.clone()
    };
    match (search(&replies, Violation::Replies), wrong) {
        (Err(replies @ Violation::Replies(_)), _) => Err(replies),
        (_, wrong) => Err(wrong),
    }
}

fn search(history: &History, wrong: fn(String) -> Violation) -> Result<(), Violation> {
    match Search::new(history, false).run(wrong) {
        Err(Violation::Undecided(_)) => Search::new(history, true).run(wrong),
        decided => decided,
    }
}

/// For each token that was seen behind another one, that other one. Only in keys whose tokens keep
/// the order of their writes: a move or a return gives the token of a list new neighbours.
fn predecessors(history: &History) -> BTreeMap<Token, Token> {
    let steps = || history.ops.iter().flat_map(|op| &op.steps);
    let has_moves = steps().any(|(step, _)| matches!(step, Step::Move(..) | Step::Return(..)));
    let keeps_order = |kind: Kind| !(kind.is_sorted() || kind == Kind::List && has_moves);
    let mut all = BTreeMap::new();
    for (step, seen) in steps() {
        if let Seen::Tokens(tokens) = seen
            && keeps_order(history.kinds[step.keys()[0]])
        {
            all.extend(tokens.windows(2).map(|pair| (pair[1], pair[0])));
        }
    }
    all
}

/// The beginning of an order.
#[derive(Clone, Default, Hash)]
struct State {
    keys: Keys,
    /// For each operation, whether it is in the order, or never will be.
    is_placed: Vec<bool>,
}

struct Search<'a> {
    history: &'a History,
    /// Keys that are due expire before any write is tried.
    prefers_expiry: bool,
    /// The operations that were answered, in the order of their replies, and then those in doubt.
    ranked: Vec<usize>,
    /// For each operation, whether it may have changed anything.
    changes: Vec<bool>,
    /// The operations that have seen each token.
    witnesses: BTreeMap<Token, Vec<usize>>,
    /// See [`predecessors`].
    predecessors: BTreeMap<Token, Token>,
    failed: BTreeSet<u64>,
    /// The state with the most operations that were answered, and their number.
    furthest: (usize, State),
}

impl<'a> Search<'a> {
    fn new(history: &'a History, prefers_expiry: bool) -> Search<'a> {
        let ops = &history.ops;
        let changes: Vec<bool> = ops
            .iter()
            .map(|op| {
                op.steps
                    .iter()
                    .any(|(step, seen)| model::changes(step, seen))
            })
            .collect();
        let mut witnesses: BTreeMap<Token, Vec<usize>> = BTreeMap::new();
        for (number, op) in ops.iter().enumerate() {
            for (_, seen) in &op.steps {
                let tokens = match seen {
                    Seen::Tokens(tokens) => &tokens[..],
                    Seen::Popped(Some((_, token))) => std::slice::from_ref(token),
                    _ => &[],
                };
                for token in tokens {
                    witnesses.entry(*token).or_default().push(number);
                }
            }
        }
        let counts = |number: &usize| match ops[*number].end {
            End::Done(_) => true,
            End::Unknown => changes[*number],
            End::Refused => false,
        };
        let mut ranked: Vec<usize> = (0..ops.len()).filter(counts).collect();
        ranked.sort_by_key(|number| ops[*number].returned());
        Search {
            history,
            prefers_expiry,
            ranked,
            changes,
            witnesses,
            predecessors: predecessors(history),
            failed: BTreeSet::new(),
            furthest: Default::default(),
        }
    }

    fn run(mut self, wrong: fn(String) -> Violation) -> Result<(), Violation> {
        let start = State {
            keys: vec![Default::default(); self.history.kinds.len()],
            is_placed: vec![false; self.history.ops.len()],
        };
        self.furthest.1 = start.clone();
        match self.explains(start) {
            true => Ok(()),
            false if self.failed.len() >= STATES => Err(Violation::Undecided(self.report())),
            false => Err(wrong(self.report())),
        }
    }

    /// Whether the rest of the history can follow.
    fn explains(&mut self, mut state: State) -> bool {
        let ops = &self.history.ops;
        while let Some(read) = (self.ready(&state))
            .filter(|number| self.is_harmless(&state, *number))
            .find(|number| self.outcomes(&state, *number).next().is_some())
        {
            self.place(&mut state, read);
        }
        let until = self.until(&state);
        if until == u64::MAX && self.is_all_heard(&state.keys) {
            return true;
        }
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        if self.failed.len() >= STATES || !self.failed.insert(hasher.finish()) {
            return false;
        }
        let is_answered = |number: &&usize| ops[**number].returned() < u64::MAX;
        let placed = self.ranked.iter().filter(is_answered);
        let placed = placed.filter(|number| state.is_placed[**number]).count();
        if placed > self.furthest.0 {
            self.furthest = (placed, state.clone());
        }
        let writes = (self.ready(&state)).filter(|number| !self.is_harmless(&state, *number));
        let (answered, in_doubt): (Vec<usize>, Vec<usize>) = writes.partition(|n| is_answered(&n));
        let is_due = |key: &usize| state.keys[*key].life.is_some_and(|l| l.earliest <= until);
        let (first, later) = answered.split_at(if self.prefers_expiry {
            0
        } else {
            answered.len()
        });
        first.iter().any(|op| self.goes_on(&state, *op))
            || (0..state.keys.len()).filter(is_due).any(|key| {
                let keys = model::expire(self.history, &state.keys, key);
                keys.is_some_and(|keys| self.follows(&state, keys, None))
            })
            || (later.iter().chain(&in_doubt)).any(|op| self.goes_on(&state, *op))
    }

    /// Whether an operation changes nothing, and ends no doubt about an earlier one.
    fn is_harmless(&self, state: &State, number: usize) -> bool {
        let follows = &self.history.ops[number].follows;
        !self.changes[number] && follows.iter().all(|earlier| state.is_placed[*earlier])
    }

    /// Whether the history goes on with this operation.
    fn goes_on(&mut self, state: &State, number: usize) -> bool {
        let is_in_doubt = self.history.ops[number].end == End::Unknown;
        let outcomes: Vec<Keys> = self.outcomes(state, number).collect();
        outcomes.into_iter().any(|keys| {
            !(is_in_doubt && keys == state.keys) && self.follows(state, keys, Some(number))
        })
    }

    /// Whether the history goes on with these keys, which an operation or an expiry has left.
    fn follows(&mut self, before: &State, keys: Keys, op: Option<usize>) -> bool {
        let is_misplaced = |pair: &[Token]| {
            let seen_behind = self.predecessors.get(&pair[1]);
            seen_behind.is_some_and(|token| *token != pair[0])
        };
        let mut pairs = keys.iter().flat_map(|key| key.tokens.windows(2));
        let exists = |token: &Token| before.keys.iter().any(|key| key.tokens.contains(token));
        // A transaction may add a token, and then remove the one before it.
        let steps = op.iter().flat_map(|op| &self.history.ops[*op].steps);
        let mut changes = steps.filter(|(step, seen)| model::changes(step, seen));
        let only_adds = changes.all(|(step, _)| matches!(step, Step::Add(..)));
        let lacks_predecessor =
            |token: &Token| only_adds && self.predecessors.contains_key(token) && !exists(token);
        let mut firsts = keys.iter().filter_map(|key| key.tokens.first());
        if pairs.any(is_misplaced) || firsts.any(lacks_predecessor) {
            return false;
        }
        let is_placed = before.is_placed.clone();
        let mut state = State { keys, is_placed };
        if let Some(op) = op {
            self.place(&mut state, op);
        }
        let changed = before.keys.iter().zip(&state.keys);
        let changed = changed.filter(|(old, new)| !new.tokens.starts_with(&old.tokens));
        let is_missed = |token: &Token| {
            let mut witnesses = self.witnesses.get(token).into_iter().flatten();
            witnesses.any(|op| !state.is_placed[*op])
                && !state.keys.iter().any(|key| {
                    key.tokens.contains(token) || key.lent.iter().any(|(_, own)| own == token)
                })
        };
        !changed.flat_map(|(old, _)| &old.tokens).any(is_missed) && self.explains(state)
    }

    fn outcomes(&self, state: &State, number: usize) -> impl Iterator<Item = Keys> {
        let op = &self.history.ops[number];
        let choices = model::choices(self.history, op).into_iter();
        choices.filter_map(move |choice| model::apply(self.history, &state.keys, op, choice))
    }

    fn place(&self, state: &mut State, number: usize) {
        state.is_placed[number] = true;
        for earlier in &self.history.ops[number].follows {
            state.is_placed[*earlier] = true;
        }
    }

    /// The earliest reply of an operation that is not placed. The next one is called by then.
    fn until(&self, state: &State) -> u64 {
        let first = self.ranked.iter().find(|op| !state.is_placed[**op]);
        first.map_or(u64::MAX, |op| self.history.ops[*op].returned())
    }

    /// The operations that may come next.
    fn ready(&self, state: &State) -> impl Iterator<Item = usize> + use<> {
        let (ops, until) = (&self.history.ops, self.until(state));
        let is_awaited = |op: &usize| !state.is_placed[*op] && ops[*op].returned() < u64::MAX;
        let is_ready = |op: &usize| {
            let Op {
                called, follows, ..
            } = &ops[*op];
            !state.is_placed[*op] && *called <= until && !follows.iter().any(is_awaited)
        };
        let ready: Vec<usize> = self.ranked.iter().copied().filter(is_ready).collect();
        ready.into_iter()
    }

    fn is_all_heard(&self, keys: &Keys) -> bool {
        self.history.feeds.iter().zip(keys).all(|(feed, key)| {
            let mut rest = feed.iter().flat_map(|feed| &feed.events[key.heard..]);
            rest.all(|event| *event == Event::Flush && key.tokens.is_empty())
        })
    }

    /// The keys at the end of the longest order, and the operations about that time.
    fn report(&self) -> String {
        let (history, state) = (self.history, &self.furthest.1);
        let until = self.until(state);
        let mut text = format!("no order goes beyond {until} µs; there the keys are\n");
        for (number, (kind, key)) in history.kinds.iter().zip(&state.keys).enumerate() {
            let _ = write!(text, "  {number}: {kind:?} {:?} {:?}", key.tokens, key.life);
            if let Some(Some(feed)) = history.feeds.get(number) {
                let next: Vec<&Event> = feed.events.iter().skip(key.heard).take(3).collect();
                let _ = write!(text, ", and its next events {next:?}");
            }
            text.push('\n');
        }
        text.push_str("the operations, of which those with ? are not placed:\n");
        for (number, op) in history.ops.iter().enumerate() {
            let sign = if state.is_placed[number] { ' ' } else { '?' };
            let (sender, called, end, steps) = (&op.sender, op.called, op.end, &op.steps);
            let _ = writeln!(
                text,
                "{sign} {number} {sender}: {called} to {end:?} {steps:?}"
            );
        }
        text
    }
}
