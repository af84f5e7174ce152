//! Explains a failure by what has happened to the keys that it concerns: who held them, for which
//! command, and who waited for whom.

pub mod concerned;
pub mod lines;
#[cfg(test)]
pub(crate) mod tests;
pub mod waits;

use crate::campaign::span::{Kind, Span, transaction_name};
use concerned::Concerned;
use lines::{line, list, seconds};
use std::collections::{BTreeMap, BTreeSet};
use waits::Activity;

/// Lines of the last events on the keys.
const EVENTS: usize = 16;
/// Lines of the history of one transaction, and the transactions whose histories are shown.
const HISTORY: usize = 48;
const HISTORIES: usize = 2;
/// Waits that are shown with their causes.
const WAITS: usize = 5;
/// Items of any other list.
const FEW: usize = 3;
/// Events of Raft that are shown of a failure without keys, and of one whose keys are a guess.
const RAFT_EVENTS: usize = 80;
const RAFT_EVENTS_BESIDE_A_GUESS: usize = 12;

/// What is printed about a failure.
pub struct Explanation {
    /// The lines about its keys, and then the title of the events of Raft, if any are due.
    pub text: String,
    /// How many of the last events of Raft must follow.
    pub raft_events: usize,
}

/// Explains the failure that has this message, at the time `now`.
pub fn explain(spans: &[Span], message: &str, now: u64) -> Explanation {
    let mut all = Activity::new(spans, now);
    let (mut text, raft_events) = match Concerned::find(&all, message) {
        None => (String::new(), RAFT_EVENTS),
        Some(concerned) => {
            all.first = concerned.keys.clone();
            let events = usize::from(concerned.is_guess) * RAFT_EVENTS_BESIDE_A_GUESS;
            (about(&all, &concerned) + "\n\n", events)
        }
    };
    text.extend((raft_events > 0).then_some("The last events of Raft:\n"));
    Explanation { text, raft_events }
}

/// The text about some keys.
pub fn about(all: &Activity, concerned: &Concerned) -> String {
    let keys = list(&Vec::from_iter(concerned.keys.iter().cloned()), 12);
    let mut text = Text {
        all,
        lines: vec![format!("Keys concerned ({}): {keys}", concerned.why)],
        owners: BTreeSet::new(),
    };
    let named = concerned.commands.iter().take(FEW);
    let named = named.map(|at| line(all, &all.spans[*at]));
    text.section("Commands that it may be about", named.collect());
    let own = concerned.recent(all);
    text.orphans(&own);
    text.waits(&own);
    text.present(&own);
    text.transactions();
    for owner in concerned.suspects(all).into_iter().take(HISTORIES) {
        let title = format!("The history of {}", transaction_name(owner));
        text.events(&title, &all.history(owner), HISTORY);
    }
    text.events(
        "The last events on these keys",
        &all.with_faults(own),
        EVENTS,
    );
    text.sites();
    text.lines.join("\n")
}

struct Text<'a> {
    all: &'a Activity<'a>,
    lines: Vec<String>,
    /// The transactions that the lines name.
    owners: BTreeSet<u64>,
}

impl<'a> Text<'a> {
    fn section(&mut self, title: &str, lines: Vec<String>) {
        if !lines.is_empty() {
            self.lines.push(format!("\n{title}:"));
            self.lines.extend(lines.iter().map(|it| format!("  {it}")));
        }
    }

    fn line(&mut self, span: &Span) -> String {
        self.owners.extend(span.owner);
        line(self.all, span)
    }

    fn present(&mut self, own: &[&Span]) {
        let mut lines = Vec::new();
        for kind in [Kind::Lock, Kind::Place, Kind::Command] {
            let is_open = |span: &&&Span| span.kind == kind && span.to_us.is_none();
            let open = Vec::from_iter(own.iter().filter(is_open));
            lines.extend(open.iter().take(FEW).map(|span| self.line(span)));
            lines.extend((open.len() > FEW).then(|| format!("… and {} more", open.len() - FEW)));
        }
        let title = format!("Held, queued or unanswered at {}", seconds(self.all.now));
        self.section(&title, lines);
    }

    fn orphans(&mut self, own: &[&'a Span]) {
        let mut lines = Vec::new();
        for span in self.all.orphans(own).into_iter().take(FEW) {
            lines.push(self.line(span));
            let ended = self.all.orphaned_at(span).unwrap_or_default();
            lines.push(format!("    its coordinator ended at {}", seconds(ended)));
            let origin = self.all.origin(span);
            lines.extend(origin.map(|call| format!("    taken by: {}", line(self.all, call))));
        }
        self.section("Locks and places that outlived their coordinators", lines);
    }

    fn waits(&mut self, own: &[&'a Span]) {
        let mut lines = Vec::new();
        for place in self.all.longest_waits(own, WAITS) {
            lines.push(self.line(place));
            for cause in self.all.causes(place).iter().take(FEW) {
                self.owners.extend(cause.by.owner);
                lines.push(format!("    {}", lines::cause(self.all, cause)));
            }
        }
        self.section("Who waited longest, and for whom", lines);
    }

    fn transactions(&mut self) {
        let each = BTreeSet::from_iter(self.owners.iter().map(|owner| {
            let about = lines::transaction(self.all, *owner);
            format!("{}: {}", transaction_name(*owner), about.join("\n      "))
        }));
        self.section("These transactions", each.into_iter().collect());
    }

    fn events(&mut self, title: &str, spans: &[&Span], most: usize) {
        let mut lines = lines::events(self.all, spans);
        if lines.len() > most {
            let earlier = lines.len() - most;
            lines.splice(..earlier, [format!("… {earlier} earlier lines")]);
        }
        self.section(title, lines);
    }

    fn sites(&mut self) {
        let mut counts = BTreeMap::<_, usize>::new();
        for site in self.all.spans.iter().filter(|it| it.kind == Kind::Site) {
            *counts.entry(&site.text).or_default() += 1;
        }
        let each = counts
            .iter()
            .map(|(name, count)| format!("{count:>6} × {name}"));
        self.section("Fault sites that have fired", each.collect());
    }
}
