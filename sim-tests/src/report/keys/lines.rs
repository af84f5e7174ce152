//! Spans as sentences.

use super::waits::{Activity, Cause, FLUSH, LONG};
use crate::campaign::span::{Kind, Span, transaction_name};
use std::collections::BTreeSet;

/// Keys that a line shows.
const KEYS: usize = 3;
/// Commands that are shown of one transaction.
const COMMANDS: usize = 2;
/// A span is counted with an equal one, unless more lines than this lie between them.
const NEAR: usize = 4;

/// A time of the run, in seconds.
pub fn seconds(us: u64) -> String {
    format!("{}.{:06}", us / 1_000_000, us % 1_000_000)
}

/// A length of time.
pub fn length(us: u64) -> String {
    match us {
        1_000_000.. => format!("{:.2} s", us as f64 / 1e6),
        _ => format!("{:.1} ms", us as f64 / 1e3),
    }
}

/// At most so many keys, in quotes.
pub fn list(keys: &[String], most: usize) -> String {
    let shown = Vec::from_iter(keys.iter().take(most).map(|key| format!("\"{key}\"")));
    match keys.len().saturating_sub(most) {
        0 => shown.join(" "),
        more => format!("{} and {more} more", shown.join(" ")),
    }
}

/// Whose a span is.
pub fn owner(span: &Span) -> String {
    match span.owner {
        Some(secret) => transaction_name(secret),
        None if span.text == FLUSH => "a flush".into(),
        None => "a request".into(),
    }
}

/// The first keys of a span, beginning with those that the failure concerns.
pub fn keys(all: &Activity, span: &Span) -> String {
    let mut seen = BTreeSet::new();
    let mut keys = Vec::from_iter(span.keys.iter().filter(|key| seen.insert(*key)).cloned());
    keys.sort_by_key(|key| !all.first.contains(key));
    list(&keys, KEYS)
}

/// What a span is, without its times and its outcome.
pub fn sentence(all: &Activity, span: &Span) -> String {
    let Span { server, text, .. } = span;
    let (owner, keys) = (owner(span), keys(all, span));
    let priority = seconds(span.priority.unwrap_or_default());
    match span.kind {
        Kind::Command if server.is_empty() => format!("calls {text}"),
        Kind::Command => format!("sends to {server}: {text}"),
        Kind::Coordinator => format!("coordinates {owner}, with priority {priority}, on {keys}"),
        Kind::Call => {
            let owner = span
                .owner
                .map_or(String::new(), |_| format!(" for {owner}"));
            let text = format!("asks {server}{owner}: {text} {keys}");
            text.trim_end().into()
        }
        Kind::Lock => format!("{owner} holds {keys}"),
        Kind::Place if span.owner.is_none() => format!("{owner} is queued ({text}) for {keys}"),
        Kind::Place => format!("{owner} is queued ({text}, priority {priority}) for {keys}"),
        Kind::Entry => format!("applies {text} for {owner}"),
        Kind::Fault => format!("FAULT: {text}"),
        Kind::Site => format!("FAULT SITE: {text}"),
    }
}

/// When and how a span has ended. Empty for one of a single moment.
fn ending(span: &Span, now: u64) -> String {
    let (length, outcome) = (length(span.length(now)), &span.outcome);
    match span.to_us {
        _ if matches!(span.kind, Kind::Entry | Kind::Fault | Kind::Site) => String::new(),
        None => format!(" → not over after {length}"),
        Some(to) if outcome.is_empty() => format!(" → until {} ({length})", seconds(to)),
        Some(to) => format!(" → at {} ({length}): {outcome}", seconds(to)),
    }
}

/// A span in one line.
pub fn line(all: &Activity, span: &Span) -> String {
    let (at, what) = (seconds(span.from_us), sentence(all, span));
    format!("{at} {:<9} {what}{}", span.machine, ending(span, all.now))
}

/// A line for each span, but only one for those that repeat each other, as polls and slices do.
pub fn events(all: &Activity, spans: &[&Span]) -> Vec<String> {
    fn gist(it: &Span) -> impl PartialEq {
        let what = (it.kind, it.owner, &it.text, &it.outcome);
        (what, &it.machine, &it.server, it.to_us.is_some())
    }
    let mut runs = Vec::<Vec<&Span>>::new();
    for span in spans {
        let repeats = |run: &&mut Vec<&Span>| {
            let is_as_long = run[0].length(all.now).abs_diff(span.length(all.now)) < LONG;
            gist(run[0]) == gist(span) && is_as_long
        };
        match runs.iter_mut().rev().take(NEAR).find(repeats) {
            Some(run) => run.push(span),
            None => runs.push(vec![span]),
        }
    }
    let each = runs.iter().map(|run| match &run[1..] {
        [.., last] => {
            let keys = run.iter().flat_map(|span| &span.keys).cloned().collect();
            let first = line(
                all,
                &Span {
                    keys,
                    ..run[0].clone()
                },
            );
            let (more, at) = (run.len() - 1, seconds(last.from_us));
            format!("{first}; {more} more like it until {at}")
        }
        [] => line(all, run[0]),
    });
    each.collect()
}

/// What was in somebody's way, and for how long.
pub fn cause(all: &Activity, cause: &Cause) -> String {
    let (by, who) = (cause.by, owner(cause.by));
    let what = match (by.kind, cause.key) {
        (_, None) => format!(
            "a flush waits at {}, and nobody may lock in its shard",
            by.machine
        ),
        (Kind::Lock, Some(key)) => format!("{who} holds \"{key}\""),
        (_, Some(key)) => format!("{who} is ahead in the queue for \"{key}\""),
    };
    let ended = all.orphaned_at(by).map(seconds);
    let though = ended.map_or(String::new(), |at| {
        format!(", though its coordinator ended at {at}")
    });
    let (long, from) = (length(cause.length()), seconds(cause.from_us));
    format!("{long} from {from}: {what}{though}")
}

/// Who has coordinated a transaction, and for which commands.
pub fn transaction(all: &Activity, secret: u64) -> Vec<String> {
    let Some(last) = all.coordinators(secret).next_back() else {
        return vec!["its coordinator is not in the trace".into()];
    };
    let (from, end) = (seconds(last.from_us), ending(last, all.now));
    let mut lines = vec![format!("{} coordinates it from {from}{end}", last.machine)];
    let commands = all.commands(last);
    lines.extend(commands.iter().take(COMMANDS).map(|it| {
        let (at, what) = (seconds(it.from_us), sentence(all, it));
        format!("for {}, which at {at} {what}", it.machine)
    }));
    let more = commands.len().saturating_sub(COMMANDS);
    lines.extend((more > 0).then(|| format!("and for {more} more commands")));
    lines
}
