//! The event trace of a run: every event that servers report through `world::observe`, stamped with
//! simulated time, and the checks that judge each event as it happens. [`activity`] has what
//! happens above Raft.

use super::activity;
use crate::report::keys;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::rc::Rc;
use std::sync::Once;
use world::observe::{Event, Site, sink};

/// Events kept for the report of a failure. Older ones only enter the digest.
const KEEP: usize = 4096;

/// Whether only the checks see this event. Such events come all the time, and would push the others
/// out of a report.
fn is_periodic(event: &Event) -> bool {
    matches!(
        event,
        Event::Tick { .. }
            | Event::Heartbeat { .. }
            | Event::Reply { .. }
            | Event::Withhold { .. }
            | Event::Applies { .. }
    )
}

/// The events of one run.
#[derive(Default)]
struct Trace {
    /// A panic prints nothing of the trace.
    is_silent: bool,
    events: Vec<(u64, Site, Event)>,
    /// Time of the newest event, kept or not (µs).
    last_us: u64,
    count: u64,
    digest: u64,
    whole: bool,
}

type Check = Box<dyn FnMut(Site, &Event)>;

thread_local! {
    static TRACE: RefCell<Rc<RefCell<Trace>>> = RefCell::default();
    static CHECKS: RefCell<Vec<Check>> = RefCell::default();
    /// Nodes without which their group has continued.
    static LEFT_BEHIND: RefCell<BTreeSet<(u64, u64)>> = RefCell::default();
}

/// Makes a panic print the last events on its keys, or else those of Raft, once per run.
fn show_on_panic() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            before(info);
            let trace = TRACE.try_with(|t| t.try_borrow().ok().map(|t| t.clone()));
            let Ok(Some(trace)) = trace else { return };
            let Ok(mut trace) = trace.try_borrow_mut() else {
                return;
            };
            if trace.count > 0 && !std::mem::replace(&mut trace.is_silent, true) {
                let message = info.payload_as_str().unwrap_or_default();
                let now = now_us().max(trace.last_us);
                let explanation = keys::explain(&activity::spans(), message, now);
                eprint!("\n{}", explanation.text);
                let from = trace.events.len().saturating_sub(explanation.raft_events);
                for (at, site, event) in &trace.events[from..] {
                    eprintln!("{}", line(*at, *site, event));
                }
            }
        }));
    });
}

/// Starts an empty trace on this thread, without checks. At least the newest [`KEEP`] events are
/// kept.
pub fn start() {
    show_on_panic();
    let trace = Rc::new(RefCell::new(Trace {
        whole: TRACE.with(|t| t.borrow().borrow().whole),
        ..Trace::default()
    }));
    TRACE.with(|t| *t.borrow_mut() = trace.clone());
    CHECKS.with(|c| c.borrow_mut().clear());
    LEFT_BEHIND.with(|l| l.borrow_mut().clear());
    sink::clear_marks();
    sink::at_marks(None);
    sink::at_polls(None);
    sink::at_sites(None);
    sink::look(None);
    activity::start();
    world::clock::inject::clear();
    world::net::socket::set_paths(None);
    sink::listen(Some(Box::new(move |site, event| {
        // The replica of a waiting spare is of no group, and all such replicas have one site.
        if site.group == raft::identity::SPARE {
            return;
        }
        let at = now_us();
        trace.borrow_mut().last_us = at;
        if !is_periodic(&event) {
            trace.borrow_mut().record(at, site, event.clone());
        }
        if LEFT_BEHIND.with(|l| l.borrow().contains(&(site.group, site.node))) {
            return;
        }
        CHECKS.with(|checks| {
            for check in checks.borrow_mut().iter_mut() {
                check(site, &event);
            }
        });
    })));
}

/// Microseconds of simulated time since the run began; 0 outside a simulation.
pub fn now_us() -> u64 {
    let elapsed = madsim::time::TimeHandle::try_current().map(|t| t.elapsed());
    elapsed.map_or(0, |e| u64::try_from(e.as_micros()).unwrap_or(u64::MAX))
}

/// Keeps every event from now on, so that whole runs can be compared.
pub fn keep_whole() {
    TRACE.with(|t| t.borrow().borrow_mut().whole = true);
}

/// For a run that leaves a record, so that a panic need not print the trace. A `whole` record has
/// every event, and what happens above Raft. Any other has only the newest events.
pub fn keep_for_a_record(whole: bool) {
    TRACE.with(|t| t.borrow().borrow_mut().is_silent = true);
    match whole {
        true => keep_whole(),
        false => activity::stop(),
    }
}

/// Adds a check that sees every event as it happens, and where, and panics when its invariant is
/// violated. The next [`start`] removes it.
pub fn check(check: impl FnMut(Site, &Event) + 'static) {
    CHECKS.with(|checks| checks.borrow_mut().push(Box::new(check)));
}

/// Notes that an operator let the group continue without this node. From now on no check sees its
/// events: until it hears of that, it may form the old group with others.
pub fn left_behind(group: u64, node: u64) {
    LEFT_BEHIND.with(|l| l.borrow_mut().insert((group, node)));
}

impl Trace {
    fn record(&mut self, at: u64, site: Site, event: Event) {
        self.count += 1;
        // In the manner of FNV-1a, over everything that identifies the event.
        let mut mix = |n: u64| {
            self.digest = (self.digest ^ n)
                .wrapping_mul(0x0100_0000_01b3)
                .rotate_left(17);
        };
        mix(at);
        mix(site.group << 32 | site.node);
        event.kind().bytes().for_each(|b| mix(b.into()));
        event.fields().iter().for_each(|(_, v)| mix(*v));
        if !self.whole && self.events.len() >= 2 * KEEP {
            self.events.drain(..KEEP);
        }
        self.events.push((at, site, event));
    }
}

/// How often each coverage mark was hit in this run.
pub fn marks() -> BTreeMap<&'static str, u64> {
    sink::marks()
}

/// The number of events so far, and a digest of all of them.
pub fn digest() -> (u64, u64) {
    TRACE.with(|t| {
        let trace = t.borrow();
        let trace = trace.borrow();
        (trace.count, trace.digest)
    })
}

/// The kept events, with their times in µs of simulated time.
pub fn events() -> Vec<(u64, Site, Event)> {
    TRACE.with(|t| t.borrow().borrow().events.clone())
}

/// Time of the last event (µs). For a run that was aborted this is about its end.
pub fn last_us() -> u64 {
    TRACE.with(|t| t.borrow().borrow().last_us)
}

/// The kept events as text, one line each.
pub fn lines() -> Vec<String> {
    TRACE.with(|t| {
        t.borrow()
            .borrow()
            .events
            .iter()
            .map(|(at, site, event)| line(*at, *site, event))
            .collect()
    })
}

fn line(at: u64, site: Site, event: &Event) -> String {
    let mut line = format!(
        "{:>10}.{:06} g{} n{} {}",
        at / 1_000_000,
        at % 1_000_000,
        site.group,
        site.node,
        event.kind()
    );
    for (name, value) in event.fields() {
        let _ = write!(line, " {name}={value}");
    }
    line
}

/// The term that a server leads, if this event says that it was elected or still leads.
pub fn leads(event: &Event) -> Option<u64> {
    match *event {
        Event::Role { role, term, .. } if role == raft::protocol::Role::Leader as u64 => Some(term),
        _ => None,
    }
}
