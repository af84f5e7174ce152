//! Finds the keys that a failure concerns.

use super::waits::{Activity, LONG};
use crate::campaign::span::{Kind, Span};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The invariants of Raft itself. No key explains their violation.
const RAFT: [u32; 13] = [1, 2, 3, 4, 5, 6, 7, 16, 19, 23, 24, 25, 29];
/// How long before the last event on the keys an event counts as recent (µs).
const RECENT: u64 = 10_000_000;
/// How many waits, commands or the like a guess rests on.
const FEW: usize = 3;
/// The shortest quoted text that stands for all keys which begin with it.
const PREFIX: usize = 4;

/// The keys of a failure.
pub struct Concerned {
    /// Their names.
    pub keys: BTreeSet<String>,
    /// Why these, for people.
    pub why: &'static str,
    /// The message does not name them, so the failure may have nothing to do with them.
    pub is_guess: bool,
    /// The commands that the message names by the time of their sending, as places among the spans.
    /// If it names neither those nor keys, the oldest that have no reply.
    pub commands: Vec<usize>,
    /// The transactions whose secrets the message names.
    owners: Vec<u64>,
}

/// The texts between double quotes, with their escapes.
fn quoted(message: &str) -> BTreeSet<&str> {
    let (mut all, mut from, mut is_escaped) = (BTreeSet::new(), None, false);
    for (at, c) in message.char_indices() {
        match (c, from) {
            ('"', Some(start)) if !is_escaped => {
                all.insert(&message[start..at]);
                from = None;
            }
            ('"', None) => from = Some(at + 1),
            ('\n', _) => from = None,
            _ => {}
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    all
}

fn keys_of<'a>(spans: impl IntoIterator<Item = &'a Span>, all: &Activity) -> BTreeSet<String> {
    let keys = spans.into_iter().flat_map(|span| &span.keys);
    keys.filter(|key| all.is_key(key)).cloned().collect()
}

impl Concerned {
    /// The keys that a message quotes, or whose prefix it quotes, and those of the transactions
    /// and commands that it names. Without any, it guesses. `None`: the failure concerns no key.
    pub fn find(all: &Activity, message: &str) -> Option<Concerned> {
        let number = message.strip_prefix('I').and_then(|it| it.split_once(':'));
        if number.is_some_and(|(number, _)| RAFT.iter().any(|own| number == own.to_string())) {
            return None;
        }
        let numbers = message.split(|c: char| !c.is_ascii_digit());
        let numbers = BTreeSet::from_iter(numbers.filter_map(|number| number.parse().ok()));
        let owners = Vec::from_iter(numbers.iter().copied().filter(|it| all.is_transaction(*it)));
        let is_named = |span: &Span| {
            let at = span.from_us;
            span.kind == Kind::Command
                && numbers.contains(&at)
                && message.contains(&format!(" {at} µs"))
        };
        let mut commands =
            Vec::from_iter((0..all.spans.len()).filter(|at| is_named(&all.spans[*at])));
        let mut keys = BTreeSet::new();
        for text in quoted(message) {
            match all.is_key(text) {
                true => keys.extend([text.to_owned()]),
                false if text.len() >= PREFIX => keys.extend(all.keys_from(text).map(String::from)),
                false => {}
            }
        }
        // The names of users, channels or indexes stand anywhere in a command.
        if keys.is_empty() {
            let prefixes =
                Vec::from_iter(quoted(message).into_iter().filter(|it| it.len() >= PREFIX));
            let words = all.spans.iter().flat_map(|span| &span.keys);
            keys.extend(
                words
                    .filter(|word| prefixes.iter().any(|it| word.starts_with(it)))
                    .cloned(),
            );
        }
        if keys.is_empty() {
            let histories = owners.iter().flat_map(|owner| all.history(*owner));
            keys = keys_of(
                histories.chain(commands.iter().map(|at| &all.spans[*at])),
                all,
            );
        }
        let is_guess = keys.is_empty();
        if is_guess && commands.is_empty() {
            let is_open = |span: &Span| span.kind == Kind::Command && span.to_us.is_none();
            let open = (0..all.spans.len()).filter(|at| is_open(&all.spans[*at]));
            commands.extend(open.take(FEW));
        }
        let (keys, why) = match is_guess {
            true => Concerned::guess(all)?,
            false => (keys, "named by the failure"),
        };
        Some(Concerned {
            keys,
            why,
            is_guess,
            commands,
            owners,
        })
    }

    /// For a run that has not failed: the keys at which it has waited longest.
    pub fn busiest(all: &Activity) -> Option<Concerned> {
        let keys = keys_of(all.longest_waits(&Vec::from_iter(all.spans), 1), all);
        (!keys.is_empty()).then_some(Concerned {
            keys,
            why: "those of the longest wait",
            is_guess: true,
            commands: Vec::new(),
            owners: Vec::new(),
        })
    }

    fn guess(all: &Activity) -> Option<(BTreeSet<String>, &'static str)> {
        let is_recent = |span: &&Span| span.until(all.now) + RECENT >= all.now;
        let recent = Vec::from_iter(all.spans.iter().filter(is_recent));
        let mut waits = all.longest_waits(&recent, FEW);
        waits.retain(|place| place.length(all.now) >= LONG);
        let orphans = all.orphans(&recent).into_iter().take(FEW);
        let keys = keys_of(waits.into_iter().chain(orphans), all);
        if !keys.is_empty() {
            return Some((keys, "a guess: those of the longest waits"));
        }
        let commands = recent.iter().filter(|span| span.kind == Kind::Command);
        let keys = keys_of(commands.rev().take(FEW).copied(), all);
        (!keys.is_empty()).then_some((keys, "a guess: those of the last commands"))
    }

    /// Whether a span has one of the keys.
    pub fn has(&self, span: &Span) -> bool {
        span.keys.iter().any(|key| self.keys.contains(key))
    }

    /// The spans on the keys, from a while before the last of them began.
    pub fn recent<'a>(&self, all: &Activity<'a>) -> Vec<&'a Span> {
        let mut own = Vec::from_iter(all.spans.iter().filter(|span| self.has(span)));
        let last = own.last().map_or(0, |span| span.from_us);
        own.retain(|span| span.until(all.now) + RECENT >= last);
        own
    }

    /// The transactions that most probably have caused the failure, the likeliest first: those
    /// that the message names, those that left something behind, and those that others waited for.
    pub fn suspects(&self, all: &Activity) -> Vec<u64> {
        let own = self.recent(all);
        let waits = all.longest_waits(&own, FEW).into_iter();
        let mut causes = Vec::from_iter(waits.flat_map(|place| all.causes(place)));
        causes.retain(|cause| cause.length() >= LONG);
        causes.sort_by_key(|cause| Reverse(cause.length()));
        let spans = all.orphans(&own).into_iter();
        let spans = spans.chain(causes.iter().map(|cause| cause.by));
        let owners = (self.owners.iter().copied()).chain(spans.filter_map(|span| span.owner));
        let mut seen = BTreeSet::new();
        owners.filter(|owner| seen.insert(*owner)).collect()
    }
}
