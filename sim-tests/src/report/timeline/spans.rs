//! Lanes of spans: their bars, and the sections about the whole run.

use super::rows::pack;
use super::text::clip;
use crate::campaign::span::{Kind, Span};
use crate::report::keys::lines::{keys, line, owner};
use crate::report::keys::waits::Activity;
use serde::Serialize;
use std::collections::BTreeMap;

/// Rows for the bars of one kind in a lane. Further ones are drawn over the last row.
const ROWS: usize = 2;
/// Rows for commands, of which one machine has many under way.
const COMMAND_ROWS: usize = 5;
/// Lanes of clients.
const CLIENTS: usize = 60;
/// Longest text of a bar (characters).
const TEXT: usize = 400;

/// Lanes under a title.
#[derive(Debug, Default, Serialize)]
pub struct Section {
    /// The title.
    pub title: String,
    /// The part of the run that it is about.
    pub time: (u64, u64),
    /// The lanes.
    pub lanes: Vec<Lane>,
    /// Who waits for whom.
    pub arrows: Vec<Arrow>,
}

/// The spans of a transaction, a key, a client or a fault site.
#[derive(Debug, Serialize)]
pub struct Lane {
    /// Its name.
    pub name: String,
    /// What the pointer shows anywhere in it.
    pub about: Vec<String>,
    /// Whether each of its rows is thin.
    pub rows: Vec<bool>,
    /// Its bars, in the order of the spans that it was made of.
    pub bars: Vec<Bar>,
}

/// A span.
#[derive(Debug, Serialize)]
pub struct Bar {
    from: u64,
    to: u64,
    row: usize,
    kind: Kind,
    /// What is written in it.
    label: String,
    /// What the pointer shows.
    text: String,
    /// From when it has had no coordinator.
    #[serde(skip_serializing_if = "Option::is_none")]
    orphaned: Option<u64>,
}

/// An arrow from the bar of a waiter to what is in its way. Each end is a lane and a bar in that.
#[derive(Debug, Serialize)]
pub struct Arrow {
    /// The waiter's place.
    pub waiter: (usize, usize),
    /// The lock or the place that is in its way.
    pub by: (usize, usize),
    /// The time at which it is drawn.
    pub at: u64,
    /// What the pointer shows over the waiter's place.
    pub text: String,
}

fn label(all: &Activity, span: &Span) -> String {
    let origin = all.orphaned_at(span).and_then(|_| all.origin(span));
    let origin = origin.map_or(String::new(), |call| format!(" (by {})", call.text));
    match span.kind {
        Kind::Lock => format!("{}{origin} holds {}", owner(span), keys(all, span)),
        Kind::Place => format!(
            "{}{origin} queued at {} for {}",
            owner(span),
            span.machine,
            keys(all, span)
        ),
        Kind::Command => span.text.clone(),
        _ => String::new(),
    }
}

impl Lane {
    /// A lane with rows of its own for each kind of span.
    pub fn new(all: &Activity, name: String, spans: &[&Span]) -> Lane {
        let is_thin = |kind| !matches!(kind, Kind::Command | Kind::Place | Kind::Lock);
        let mut kinds = BTreeMap::<Kind, Vec<usize>>::new();
        for (place, span) in spans.iter().enumerate() {
            // The ticks share a row.
            kinds
                .entry(span.kind.min(Kind::Entry))
                .or_default()
                .push(place);
        }
        let (mut rows, mut row_of) = (Vec::new(), vec![0; spans.len()]);
        for (kind, places) in kinds {
            let times = places
                .iter()
                .map(|at| (spans[*at].from_us, spans[*at].until(all.now)));
            let (own, count) = pack(
                times,
                if kind == Kind::Command {
                    COMMAND_ROWS
                } else {
                    ROWS
                },
            );
            for (place, row) in places.into_iter().zip(own) {
                row_of[place] = rows.len() + row;
            }
            rows.extend(vec![is_thin(kind); count]);
        }
        let bar = |(span, row): (&&Span, usize)| Bar {
            from: span.from_us,
            to: span.until(all.now),
            row,
            kind: span.kind,
            label: clip(&label(all, span), TEXT),
            text: clip(&line(all, span), TEXT),
            orphaned: all.orphaned_at(span).filter(|_| !is_thin(span.kind)),
        };
        Lane {
            name: clip(&name, TEXT),
            about: Vec::new(),
            rows,
            bars: spans.iter().zip(row_of).map(bar).collect(),
        }
    }
}

/// A section with a lane for each name that these spans have. Of more than `most` spans it has the
/// last ones.
pub fn section(
    all: &Activity,
    title: &str,
    spans: &[&Span],
    most: usize,
    name: impl Fn(&Span) -> &str,
) -> Option<Section> {
    let mut lanes = BTreeMap::<_, Vec<&Span>>::new();
    for span in &spans[spans.len().saturating_sub(most)..] {
        // By their lengths first, names that end in numbers are in the order of those.
        let own = (name(span).len(), name(span));
        if lanes.len() < CLIENTS || lanes.contains_key(&own) {
            lanes.entry(own).or_default().push(span);
        }
    }
    let title = match spans.len() - lanes.values().map(Vec::len).sum::<usize>() {
        0 => title.into(),
        hidden => format!("{title} ({hidden} of them not shown)"),
    };
    let each = lanes
        .iter()
        .map(|((_, name), own)| Lane::new(all, (*name).into(), own));
    (!lanes.is_empty()).then(|| Section {
        title,
        lanes: each.collect(),
        ..Section::default()
    })
}

/// The fault sites that have fired, and the commands of all clients: at most so many of each.
pub fn whole_run(all: &Activity, most: usize) -> Vec<Section> {
    let of = |kind| Vec::from_iter(all.spans.iter().filter(|span| span.kind == kind));
    let (sites, commands) = (of(Kind::Site), of(Kind::Command));
    let sites = section(all, "Fault sites that fire", &sites, most / 4, |it| {
        &it.text
    });
    let commands = section(all, "All commands", &commands, most, |it| &it.machine);
    sites.into_iter().chain(commands).collect()
}
