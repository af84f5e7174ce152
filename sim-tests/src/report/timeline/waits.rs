//! The sections about the keys concerned: who waited for whom, who held each key, and which
//! commands were under way.

use super::spans::{Arrow, Lane, Section, section};
use crate::campaign::span::{Kind, Span, transaction_name};
use crate::report::keys::concerned::Concerned;
use crate::report::keys::lines;
use crate::report::keys::waits::{Activity, Cause, LONG, PART};
use std::collections::BTreeMap;

/// The longest waits that are drawn, and the causes that are drawn of each.
const WAITS: usize = 6;
const CAUSES: usize = 3;
/// The likeliest causes of the failure that have a lane, whether or not those waits lead to them.
const SUSPECTS: usize = 3;
/// Lanes of keys.
const KEYS: usize = 12;

/// What is drawn of the keys concerned.
pub struct Waits<'a> {
    all: &'a Activity<'a>,
    concerned: &'a Concerned,
    /// The transactions that have lanes, the likeliest causes first. `None` stands for all
    /// requests that wait without a transaction.
    owners: Vec<Option<u64>>,
    /// The places that are drawn with their causes.
    waits: Vec<(&'a Span, Vec<Cause<'a>>)>,
    /// From the beginning of the first of those waits to the end of the last.
    pub time: (u64, u64),
}

impl<'a> Waits<'a> {
    /// Chooses the waits and the transactions.
    pub fn new(all: &'a Activity<'a>, concerned: &'a Concerned) -> Waits<'a> {
        let own = concerned.recent(all);
        let suspects = concerned.suspects(all).into_iter().take(SUSPECTS);
        let (mut owners, mut waits) = (Vec::from_iter(suspects.map(Some)), Vec::new());
        for place in all.longest_waits(&own, WAITS) {
            let mut causes = all.causes(place);
            causes.retain(|cause| cause.length() * PART >= place.length(all.now));
            causes.truncate(CAUSES);
            for span in causes.iter().map(|cause| cause.by).chain([place]) {
                owners.extend((!owners.contains(&span.owner)).then_some(span.owner));
            }
            waits.push((place, causes));
        }
        let long = waits.iter().map(|(place, _)| *place);
        let long = long.filter(|place| place.length(all.now) >= LONG);
        let named = concerned.commands.iter().map(|at| &all.spans[*at]);
        let last = own
            .iter()
            .rev()
            .filter(|it| it.kind == Kind::Command)
            .take(1);
        let orphans = all.orphans(&own).into_iter().take(SUSPECTS);
        let shown = Vec::from_iter(long.chain(named).chain(orphans).chain(last.copied()));
        let to = shown
            .iter()
            .map(|span| span.until(all.now))
            .max()
            .unwrap_or(all.now);
        let from = shown.iter().map(|span| span.from_us);
        Waits {
            all,
            concerned,
            owners,
            waits,
            time: (from.fold(to.saturating_sub(LONG), u64::min), to),
        }
    }

    /// The sections, each with at most so many bars.
    pub fn sections(&self, most: usize) -> Vec<Section> {
        let Waits { all, concerned, .. } = self;
        let spans = all.spans.iter().enumerate();
        let is_own = |(at, span): &(usize, &Span)| {
            span.kind == Kind::Command && (concerned.has(span) || concerned.commands.contains(at))
        };
        let commands = Vec::from_iter(spans.filter(is_own).map(|(_, span)| span));
        let commands = section(all, "Commands on these keys", &commands, most, |it| {
            &it.machine
        });
        let all = [self.transactions(most), self.keys(most)]
            .into_iter()
            .chain(commands);
        let time = self.time;
        let all = all.filter(|section| !section.lanes.is_empty());
        all.map(|section| Section { time, ..section }).collect()
    }

    /// The spans in the lane of a transaction, or of the requests without one.
    fn spans_of(&self, owner: Option<u64>) -> Vec<&'a Span> {
        if let Some(owner) = owner {
            return self.all.history(owner);
        }
        let each = self
            .waits
            .iter()
            .flat_map(|(place, causes)| causes.iter().map(|cause| cause.by).chain([*place]));
        let mut spans = Vec::from_iter(each.filter(|span| span.owner.is_none()));
        spans.sort_by_key(|span| std::ptr::from_ref(*span));
        spans.dedup_by_key(|span| std::ptr::from_ref(*span));
        spans
    }

    fn transactions(&self, most: usize) -> Section {
        let (all, mut lanes, mut bars) = (self.all, Vec::new(), BTreeMap::new());
        for owner in &self.owners {
            let mut spans = self.spans_of(*owner);
            spans.drain(..spans.len().saturating_sub(most / self.owners.len()));
            let each = spans.iter().enumerate();
            bars.extend(each.map(|(bar, span)| (std::ptr::from_ref(*span), (lanes.len(), bar))));
            let name = owner.map_or("no transaction".into(), |owner| {
                let machine = all
                    .coordinators(owner)
                    .next_back()
                    .map(|it| &it.machine[..]);
                format!("{} · {}", transaction_name(owner), machine.unwrap_or("?"))
            });
            lanes.push(Lane {
                about: owner.map_or(Vec::new(), |owner| lines::transaction(all, owner)),
                ..Lane::new(all, name, &spans)
            });
        }
        let mut arrows = Vec::new();
        for (number, (place, causes)) in (1..).zip(&self.waits) {
            arrows.extend(causes.iter().filter_map(|cause| {
                Some(Arrow {
                    waiter: *bars.get(&std::ptr::from_ref(*place))?,
                    by: *bars.get(&std::ptr::from_ref(cause.by))?,
                    // The arrows of different waiters to one holder lie side by side.
                    at: cause.from_us + cause.length() * number / (WAITS as u64 + 1),
                    text: lines::cause(all, cause),
                })
            }));
        }
        Section {
            title: "Who waited for whom. An arrow leads from a waiter to what is in its way. \
                    Amber: queued. Blue: locked. Red: its coordinator has ended."
                .into(),
            lanes,
            arrows,
            ..Section::default()
        }
    }

    fn keys(&self, most: usize) -> Section {
        let mut locks = BTreeMap::<&String, Vec<&Span>>::new();
        for lock in self.all.spans.iter().filter(|it| it.kind == Kind::Lock) {
            for key in lock
                .keys
                .iter()
                .filter(|key| self.concerned.keys.contains(*key))
            {
                locks.entry(key).or_default().push(lock);
            }
        }
        let mut locks = Vec::from_iter(locks);
        let longest = |own: &[&Span]| own.iter().map(|it| it.length(self.all.now)).max();
        locks.sort_by_key(|(_, own)| std::cmp::Reverse(longest(own)));
        let lanes = locks.into_iter().take(KEYS).map(|(key, own)| {
            Lane::new(
                self.all,
                key.clone(),
                &own[own.len().saturating_sub(most / KEYS)..],
            )
        });
        Section {
            title: format!("Who held the keys ({})", self.concerned.why),
            lanes: lanes.collect(),
            ..Section::default()
        }
    }
}
