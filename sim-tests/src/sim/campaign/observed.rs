//! What is known of a run while it lasts, and the record made of it at the end, also when the run
//! was aborted by a violation.

use super::view;
use crate::campaign::plan::Plan;
use crate::campaign::record::{Band, Operation, Point, Record, Server, Summary, Violation};
use crate::history::{Call, End, History, clip_bytes, short};
use crate::sim::recorder::Recorder;
use crate::sim::trace;
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use world::sync::lock;

/// What is known of a run so far. Clones share it, so it survives a panic of the run.
#[derive(Clone, Default)]
pub(super) struct Observed {
    pub(super) recorder: Recorder,
    pub(super) bands: Arc<Mutex<Vec<Band>>>,
    pub(super) servers: Arc<Mutex<Vec<Server>>>,
    /// When the faults ended (µs).
    pub(super) healed_us: Arc<Mutex<Option<u64>>>,
    /// When the run ended (µs); 0 when it was aborted.
    pub(super) end_us: Arc<Mutex<u64>>,
}

impl Observed {
    /// The record of the run.
    pub(super) fn record(&self, test: &str, plan: &Plan, violation: Option<Violation>) -> Record {
        let history = self.recorder.history();
        let healed_us = *lock(&self.healed_us);
        let end_us = match *lock(&self.end_us) {
            0 => trace::last_us(),
            end => end,
        };
        let bands = self.bands(plan, healed_us.unwrap_or(end_us), end_us);
        let summary = self.summary(plan, &bands, &history, end_us);
        let message = violation.as_ref().map_or("", |v| v.message.as_str());
        Record {
            test: test.into(),
            plan: plan.clone(),
            servers: lock(&self.servers).clone(),
            bands,
            points: points(),
            spans: crate::sim::activity::spans(),
            operations: operations(&history, plan.options.shards, message),
            healed_us,
            end_us,
            violation,
            summary,
        }
    }

    /// The faults, with an end for those that had none of their own.
    fn bands(&self, plan: &Plan, healed_us: u64, end_us: u64) -> Vec<Band> {
        let mut bands = lock(&self.bands).clone();
        for band in &mut bands {
            match plan.events.get(band.event) {
                // The end of the load phase aborted it.
                Some(event) if event.for_ms > 0 && band.to_us == band.from_us => {
                    band.to_us = healed_us;
                }
                Some(_) => {}
                // Members that stay broken are no event of the plan.
                None => band.to_us = end_us,
            }
        }
        bands
    }

    fn summary(&self, plan: &Plan, bands: &[Band], history: &History, end_us: u64) -> Summary {
        let (events, digest) = trace::digest();
        let mut faults: BTreeMap<String, u64> = BTreeMap::new();
        let mut effective: BTreeMap<String, u64> = BTreeMap::new();
        for band in bands {
            if let Some(event) = plan.events.get(band.event) {
                *faults.entry(event.fault.name()).or_default() += 1;
                *effective.entry(event.fault.name()).or_default() += u64::from(band.effective);
            }
        }
        let (marks, others) = (trace::marks().into_iter(), self.recorder.rounds.ends());
        let answered = others.iter().filter(|end| matches!(end, End::Done(_)));
        Summary {
            simulated_seconds: end_us as f64 / 1e6,
            operations: (history.len() + others.len()) as u64,
            answered: (self.recorder.answered() + answered.count()) as u64,
            events,
            digest,
            faults,
            effective,
            marks: marks.map(|(name, hits)| (name.to_owned(), hits)).collect(),
            costs: super::costs::so_far(),
        }
    }
}

/// The violation that a panic reports. Checks begin their message with the invariant's number; any
/// other panic violates I20.
pub(super) fn violation(panic: &(dyn Any + Send)) -> Violation {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
    let message = text.unwrap_or_else(|| "a panic without a message".into());
    let id = message.split(':').next().unwrap_or_default();
    let known = id.len() <= 3 && id.starts_with('I') && id[1..].parse::<u32>().is_ok();
    Violation {
        at_us: trace::last_us(),
        invariant: if known { id } else { "I20" }.to_owned(),
        message,
    }
}

/// The events that servers reported.
fn points() -> Vec<Point> {
    let point = |(at_us, site, event): (u64, world::Site, world::Event)| Point {
        at_us,
        group: site.group,
        node: view::place(site.group, site.node),
        kind: event.kind().into(),
        fields: event
            .fields()
            .iter()
            .map(|(n, v)| ((*n).to_owned(), *v))
            .collect(),
    };
    trace::events().into_iter().map(point).collect()
}

/// The clients' operations, ordered by time. Those that the violation's message names are marked;
/// when it names only a key, all operations on that key are.
fn operations(history: &History, shards: u32, message: &str) -> Vec<Operation> {
    let mut operations = Vec::new();
    for (key, all) in history.keys() {
        let shard = u64::from(kv_client::slot::shard(key, shards));
        let shown = clip_bytes(key);
        // Checks name the key in their message, and some of them also its operations.
        let blamed = message.contains(&short(key));
        let named = |o: &crate::history::Operation| {
            let (who, when) = (
                format!("client {}: ", o.client),
                format!(" at {} -> ", o.called),
            );
            let mut lines = message.lines();
            lines.any(|l| l.trim_start().starts_with(&who) && l.contains(&when))
        };
        let some = blamed && all.iter().any(named);
        for o in all {
            operations.push(Operation {
                client: o.client,
                key: shown.clone(),
                shard,
                call: call(&o.call),
                called_us: o.called,
                returned_us: o.returned.as_ref().map(|(at, _)| *at),
                answer: o.returned.as_ref().map_or(String::new(), |(_, a)| short(a)),
                violating: blamed && (!some || named(o)),
            });
        }
    }
    operations.sort_by_key(|o| (o.called_us, o.client));
    operations
}

/// A call, for people.
fn call(call: &Call) -> String {
    let shown = |b: &bytes::Bytes| clip_bytes(b);
    let maybe = |b: &Option<bytes::Bytes>| b.as_ref().map_or("nothing".into(), shown);
    match call {
        Call::Get => "get".into(),
        Call::Put(value) => format!("put {}", shown(value)),
        Call::Append(value) => format!("append {}", shown(value)),
        Call::Delete => "delete".into(),
        Call::Cas(from, to) => format!("cas {} to {}", maybe(from), maybe(to)),
        Call::Replace(value) => format!("replace by {}", shown(value)),
        Call::Swap(value) => format!("swap for {}", maybe(value)),
        Call::Add(by) => format!("add {by}"),
        Call::Overwrite(value) => format!("overwrite with {}", shown(value)),
        Call::PutFor(value, ms) => format!("put {} for {ms} ms", shown(value)),
        Call::CreateFor(value, ms) => format!("create {} for {ms} ms", shown(value)),
        Call::Expire(ms) => format!("expire in {ms} ms"),
        Call::Persist => "persist".into(),
    }
}
