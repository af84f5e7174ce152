//! Records what happens above Raft as [`Span`]s: clients' commands, calls, coordinators, locks,
//! places in lock queues, and faults. It draws no random number and takes no simulated time.

mod commands;
mod describe;
mod locks;
mod log;

pub use commands::Commands;

use crate::campaign::span::{Kind, Span};
use kv_wire::activity::Activity;
use locks::Locks;
use log::Log;
use madsim::task::NodeId;
use std::any::Any;
use std::cell::RefCell;
use std::net::Ipv4Addr;
use world::observe::{Outcome, sink};

#[derive(Default)]
struct Recording {
    log: Log,
    locks: Locks,
}

thread_local! {
    static RECORDING: RefCell<Recording> = RefCell::default();
}

/// Changes the recording, unless the simulation is over and its tasks are being dropped.
fn with<T>(change: impl FnOnce(&mut Recording) -> T) -> Option<T> {
    let now = madsim::time::TimeHandle::try_current()?.elapsed();
    RECORDING.with_borrow_mut(|it| {
        it.log.now = now.as_micros() as u64;
        Some(change(it))
    })
}

/// Starts an empty recording on this thread.
pub(super) fn start() {
    RECORDING.take();
    sink::record(Some(&Recorder));
}

/// Records nothing more on this thread.
pub(super) fn stop() {
    sink::record(None);
}

/// The spans that are open, and the newest that have ended, in the order of their beginnings.
pub fn spans() -> Vec<Span> {
    let all = |it: &RefCell<Recording>| it.try_borrow().map(|it| it.log.spans());
    RECORDING.with(all).unwrap_or_default()
}

/// Gives a machine its name in spans.
pub(super) fn name(node: NodeId, name: &str, ip: Ipv4Addr) {
    with(|it| it.log.name(node, name, ip));
}

/// Notes what is done to a machine.
pub(super) fn fault(node: NodeId, text: &str) {
    with(|it| it.log.moment(it.log.span(Kind::Fault, node, text.into())));
}

/// Notes that the process of a machine has ended, and with it all that it was doing.
pub(super) fn ended(node: NodeId) {
    fault(node, "its process ends");
    with(|it| it.log.end_all_of(node, "its process has ended"));
}

struct Recorder;

impl sink::Recorder for Recorder {
    fn shown(&self, value: &dyn Any) {
        with(|Recording { log, locks }| {
            if let Some(fact) = value.downcast_ref() {
                locks.fact(log, fact);
            } else if let Some(queued) = value.downcast_ref() {
                locks.queued(log, queued);
            } else if let Some(noticed) = value.downcast_ref() {
                locks.noticed(log, noticed);
            }
        });
    }

    fn fired(&self, site: &'static str) {
        with(|it| it.log.moment(it.log.here(Kind::Site, site.into())));
    }

    fn begin(&self, value: &dyn Any) -> Option<u64> {
        let begin = |Recording { log, .. }: &mut Recording| {
            let span = match value.downcast_ref::<Activity>() {
                Some(activity) => describe::activity(log, activity),
                None => commands::span(log, value.downcast_ref()?),
            };
            Some(log.begin(span))
        };
        with(begin).flatten()
    }

    fn end(&self, span: u64, outcome: Option<&dyn Outcome>) {
        with(|it| {
            let is_dropped = |span: &Span| span.kind == Kind::Call || !span.server.is_empty();
            let outcome = match outcome {
                Some(outcome) => describe::outcome(outcome),
                None if it.log.open(span).is_some_and(|span| is_dropped(span)) => "given up".into(),
                None => String::new(),
            };
            it.log.end(span, &outcome);
        });
    }
}
