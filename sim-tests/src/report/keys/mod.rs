//! Explains a failure by what has happened to the keys that it concerns: who held them, for which
//! command, and who waited for whom.

pub mod concerned;
pub mod lines;
pub mod waits;

use crate::campaign::span::{Kind, Span, transaction_name};
use concerned::Concerned;
use lines::{length, list, seconds};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use waits::Activity;

/// Lines of the last events on the keys, and of the history of one transaction.
const EVENTS: usize = 24;
/// Items of any other list.
const FEW: usize = 4;
/// Transactions whose histories are shown.
const HISTORIES: usize = 2;

/// The text about the keys of a failure at the time `now`. `None`: it concerns no key.
pub fn explain(spans: &[Span], message: &str, now: u64) -> Option<String> {
    let all = Activity::new(spans, now);
    let concerned = Concerned::find(&all, message)?;
    let mut text = Text {
        all: &all,
        lines: Vec::new(),
        owners: Vec::new(),
    };
    let keys = Vec::from_iter(concerned.keys.iter().cloned());
    let head = format!("Keys concerned ({}): {}", concerned.why, list(&keys, 12));
    text.lines.push(head);
    let own = concerned.recent(&all);
    text.present(&own);
    text.orphans(&own);
    text.waits(&own);
    text.transactions();
    let suspects = concerned.suspects(&all);
    for owner in suspects.into_iter().take(HISTORIES) {
        let title = format!("The history of {}", transaction_name(owner));
        text.events(&title, &all.history(owner));
    }
    text.events("The last events on these keys", &all.with_faults(own));
    Some(text.lines.join("\n"))
}

struct Text<'a> {
    all: &'a Activity<'a>,
    lines: Vec<String>,
    /// The transactions that the lines name.
    owners: Vec<u64>,
}

impl Text<'_> {
    fn section(&mut self, title: &str, lines: Vec<String>) {
        if !lines.is_empty() {
            self.lines.push(format!("\n{title}:"));
            self.lines.extend(lines.iter().map(|it| format!("  {it}")));
        }
    }

    fn name(&mut self, span: &Span) {
        let new = span.owner.filter(|owner| !self.owners.contains(owner));
        self.owners.extend(new);
    }

    fn present(&mut self, own: &[&Span]) {
        let mut lines = Vec::new();
        for kind in [Kind::Lock, Kind::Place, Kind::Command] {
            let is_open = |span: &&&Span| span.kind == kind && span.to_us.is_none();
            let open = Vec::from_iter(own.iter().filter(is_open));
            for span in open.iter().take(FEW) {
                self.name(span);
                lines.push(lines::line(span, self.all.now));
            }
            lines.extend((open.len() > FEW).then(|| format!("… and {} more", open.len() - FEW)));
        }
        let title = format!("At the failure, at {} s", seconds(self.all.now));
        self.section(&title, lines);
    }

    fn orphans(&mut self, own: &[&Span]) {
        let mut lines = Vec::new();
        for span in self.all.orphans(own).into_iter().take(FEW) {
            self.name(span);
            lines.push(lines::line(span, self.all.now));
            let ended = self.all.orphaned_at(span).unwrap_or_default();
            lines.push(format!("    its coordinator ended at {}", seconds(ended)));
        }
        self.section("Locks and places that outlived their coordinators", lines);
    }

    fn waits(&mut self, own: &[&Span]) {
        let mut lines = Vec::new();
        for place in self.all.longest_waits(own).into_iter().take(FEW) {
            self.name(place);
            lines.push(lines::line(place, self.all.now));
            let mut causes = self.all.causes(place);
            causes.sort_by_key(|cause| Reverse(cause.length()));
            for cause in causes.iter().take(FEW) {
                self.name(cause.by);
                lines.push(format!(
                    "    {} from {}: {}",
                    length(cause.length()),
                    seconds(cause.from_us),
                    lines::cause(self.all, cause)
                ));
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

    fn events(&mut self, title: &str, spans: &[&Span]) {
        let mut lines = lines::events(spans, self.all.now);
        if lines.len() > EVENTS {
            let earlier = lines.len() - EVENTS;
            lines.splice(..earlier, [format!("… {earlier} earlier lines")]);
        }
        self.section(title, lines);
    }
}
