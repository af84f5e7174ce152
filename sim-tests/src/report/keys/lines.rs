//! Spans as sentences.

use super::waits::{Activity, Cause};
use crate::campaign::span::{Kind, Span, transaction_name};

/// Keys that a line shows.
const KEYS: usize = 3;
/// Commands that are shown of one transaction.
const COMMANDS: usize = 3;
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
    span.owner.map_or("a request".into(), transaction_name)
}

/// What a span is, without its times and its outcome.
pub fn sentence(span: &Span) -> String {
    let Span { server, text, .. } = span;
    let (owner, keys) = (owner(span), list(&span.keys, KEYS));
    let priority = seconds(span.priority.unwrap_or_default());
    match span.kind {
        Kind::Command if server.is_empty() => format!("calls {text}"),
        Kind::Command => format!("sends {server} the command {text}"),
        Kind::Coordinator => format!("coordinates {owner}, with priority {priority}, on {keys}"),
        Kind::Call => {
            let owner = span
                .owner
                .map_or(String::new(), |_| format!(" for {owner}"));
            format!("asks {server}{owner}: {text} {keys}")
                .trim_end()
                .into()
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
pub fn ending(span: &Span, now: u64) -> String {
    let (length, outcome) = (length(span.length(now)), &span.outcome);
    match span.to_us {
        _ if matches!(span.kind, Kind::Entry | Kind::Fault | Kind::Site) => String::new(),
        None => format!(" → not over after {length}"),
        Some(to) if outcome.is_empty() => format!(" → until {} ({length})", seconds(to)),
        Some(to) => format!(" → at {} ({length}): {outcome}", seconds(to)),
    }
}

/// A span in one line.
pub fn line(span: &Span, now: u64) -> String {
    let (at, what, end) = (seconds(span.from_us), sentence(span), ending(span, now));
    format!("{at} {:<9} {what}{end}", span.machine)
}

/// A line for each span, but only one for those that repeat each other, as polls and slices do.
pub fn events(spans: &[&Span], now: u64) -> Vec<String> {
    fn gist(it: &Span) -> impl PartialEq {
        (
            it.kind,
            it.owner,
            &it.machine,
            &it.server,
            &it.text,
            &it.outcome,
        )
    }
    let mut runs = Vec::<Vec<&Span>>::new();
    for span in spans {
        let repeats = |run: &&mut Vec<&Span>| {
            let is_as_long = run[0].length(now).abs_diff(span.length(now)) < super::waits::LONG;
            gist(run[0]) == gist(span) && is_as_long && span.to_us.is_some()
        };
        match runs.iter_mut().rev().take(NEAR).find(repeats) {
            Some(run) => run.push(span),
            None => runs.push(vec![span]),
        }
    }
    let each = runs.iter().map(|run| match &run[1..] {
        [.., last] => {
            let (first, at) = (line(run[0], now), seconds(last.from_us));
            format!("{first}; {} more like it until {at}", run.len() - 1)
        }
        [] => line(run[0], now),
    });
    each.collect()
}

/// What was in somebody's way.
pub fn cause(all: &Activity, Cause { by, key, .. }: &Cause) -> String {
    let what = match by.kind {
        Kind::Lock => format!("{} holds \"{key}\"", owner(by)),
        _ => format!("{} is ahead in the queue for \"{key}\"", owner(by)),
    };
    match all.orphaned_at(by) {
        Some(at) => format!("{what}, though its coordinator ended at {}", seconds(at)),
        None => what,
    }
}

/// Who has coordinated a transaction, and for which commands.
pub fn transaction(all: &Activity, secret: u64) -> Vec<String> {
    let Some(last) = all.coordinators(secret).next_back() else {
        return vec!["its coordinator is not in the trace".into()];
    };
    let mut lines = vec![format!(
        "{} coordinates it from {}{}",
        last.machine,
        seconds(last.from_us),
        ending(last, all.now)
    )];
    let commands = all.commands(last);
    let each = commands.iter().take(COMMANDS);
    lines.extend(each.map(|command| format!("for {}", line(command, all.now))));
    let more = commands.len().saturating_sub(COMMANDS);
    lines.extend((more > 0).then(|| format!("and for {more} more commands")));
    lines
}
