//! What servers have for a simulation's harness: events, coverage marks, checks and fault sites.
//!
//! In production all of it compiles to nothing.

mod event;
mod span;

pub use event::{Event, Members, Ownership, Size, Start, VoteRequest};
pub use span::{Outcome, Span};

/// The node on which an event happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Site {
    /// Replica group; 0 is the group of controllers.
    pub group: u64,
    /// Node id within the group; 0 for a client.
    pub node: u64,
}

/// Whether events can be received. Code that only prepares events should check this first, so that
/// production skips it.
pub const LISTENING: bool = cfg!(madsim);

/// Reports an event to the harness.
#[inline]
pub fn observe(site: Site, event: Event) {
    #[cfg(madsim)]
    sink::emit(site, event);
    #[cfg(not(madsim))]
    let _ = (site, event);
}

/// Counts that execution reached a rare situation: `world::mark!("text")`.
///
/// Plans aim faults at marks, and a sweep prints those that it never reached. Each name must be
/// used in one place only.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {
        $crate::observe::marked($name)
    };
}

/// The function behind [`mark!`](crate::mark).
#[inline]
pub fn marked(name: &'static str) {
    #[cfg(madsim)]
    sink::marked(name);
    #[cfg(not(madsim))]
    let _ = name;
}

/// Fails a simulated run in which a rule does not hold: `world::check!(condition, "rule")`.
///
/// The condition is evaluated only where the harness [looks inside](is_looking), so it may be slow.
#[macro_export]
macro_rules! check {
    ($holds:expr, $rule:literal) => {
        if $crate::observe::is_looking() {
            assert!($holds, concat!("I55: ", $rule));
        }
    };
}

/// Shows a value to the harness, which knows its type: `world::show!(&value)`. It is evaluated only
/// where the harness [looks inside](is_looking) or [records](is_recording).
#[macro_export]
macro_rules! show {
    ($value:expr) => {
        if $crate::observe::is_looking() || $crate::observe::is_recording() {
            $crate::observe::shown($value);
        }
    };
}

/// A fault site: `if world::perhaps!("who: what") { … }`. It is false in production, and often true
/// in a plan that has turned it on. What follows must be something that the real world can do.
///
/// With a number behind its name, the site is drawn once for that subject, and not at each call.
#[macro_export]
macro_rules! perhaps {
    ($name:literal) => {
        $crate::observe::fires($name, None)
    };
    ($name:literal, $subject:expr) => {
        $crate::observe::fires($name, Some($subject))
    };
}

/// Whether a harness takes what is [shown](crate::show).
#[inline(always)]
pub fn is_looking() -> bool {
    #[cfg(madsim)]
    return sink::is_looking();
    #[cfg(not(madsim))]
    false
}

/// Whether a harness records what is [shown](crate::show), and [spans](crate::span).
#[inline(always)]
pub fn is_recording() -> bool {
    #[cfg(madsim)]
    return sink::recorder().is_some();
    #[cfg(not(madsim))]
    false
}

/// The function behind [`show!`](crate::show).
#[inline]
pub fn shown(value: &dyn std::any::Any) {
    #[cfg(madsim)]
    sink::shown(value);
    #[cfg(not(madsim))]
    let _ = value;
}

/// The function behind [`perhaps!`](crate::perhaps).
#[inline(always)]
pub fn fires(name: &'static str, subject: Option<u64>) -> bool {
    #[cfg(madsim)]
    return sink::fires(name, subject);
    #[cfg(not(madsim))]
    {
        let _ = (name, subject);
        false
    }
}

/// For a fault site: a random time of at most `most`, and as likely a thousandth of that as a half.
pub fn up_to(most: std::time::Duration) -> std::time::Duration {
    let random = crate::random::random_u64();
    most.mul_f64((random >> 32) as f64 / f64::from(u32::MAX)) / (1 << (random % 10))
}

/// The harness's end: receives events and counts marks.
#[cfg(madsim)]
pub mod sink {
    use super::{Event, Outcome, Site};
    use std::any::Any;
    use std::cell::{Cell, RefCell};
    use std::collections::BTreeMap;
    use std::panic::Location;

    /// Keeps the trace of a run. It must not change the run.
    pub trait Recorder {
        /// Takes a value that is shown.
        fn shown(&self, value: &dyn Any);
        /// Takes the name of a fault site that fires.
        fn fired(&self, site: &'static str);
        /// Begins a span, and returns its number. `None`: it is not recorded.
        fn begin(&self, value: &dyn Any) -> Option<u64>;
        /// Ends a span. One that was dropped has no outcome.
        fn end(&self, span: u64, outcome: Option<&dyn Outcome>);
    }

    type Listener = Box<dyn FnMut(Site, Event)>;

    type Trigger = Box<dyn FnMut(&'static str)>;

    type Looker = Box<dyn FnMut(&dyn Any)>;

    type Polls = Box<dyn FnMut(&'static Location<'static>)>;

    type Sites = Box<dyn FnMut(&'static str) -> bool>;

    thread_local! {
        static LOOKER: RefCell<Option<Looker>> = const { RefCell::new(None) };
        static RECORDER: Cell<Option<&'static dyn Recorder>> = const { Cell::new(None) };
        static SITES: RefCell<Option<Sites>> = const { RefCell::new(None) };
        static DRAWN: RefCell<BTreeMap<(&'static str, u64), bool>> = RefCell::default();
        static POLLS: RefCell<Option<Polls>> = const { RefCell::new(None) };
        static TRIGGER: RefCell<Option<Trigger>> = const { RefCell::new(None) };
        static LISTENER: RefCell<Option<Listener>> = const { RefCell::new(None) };
        static MARKS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
    }

    /// Sets (or removes) the listener of the simulation on this thread. It must not emit events.
    pub fn listen(listener: Option<Listener>) {
        LISTENER.with(|l| *l.borrow_mut() = listener);
    }

    /// Sets (or removes) what is called at each mark, in the task that has reached it.
    pub fn at_marks(trigger: Option<Trigger>) {
        TRIGGER.set(trigger);
    }

    /// Sets (or removes) what is called whenever a task runs, with where that was
    /// [spawned](crate::sync::spawn).
    pub fn at_polls(polls: Option<Polls>) {
        POLLS.set(polls);
    }

    pub(crate) fn polled(spawned_at: &'static Location<'static>) {
        POLLS.with_borrow_mut(|polls| polls.as_mut().map(|polled| polled(spawned_at)));
    }

    /// Sets (or removes) what takes the values that are shown. With one, checks run too.
    pub fn look(looker: Option<Looker>) {
        LOOKER.set(looker);
    }

    /// Sets (or removes) the recorder. Checks do not run for its sake.
    pub fn record(recorder: Option<&'static dyn Recorder>) {
        RECORDER.set(recorder);
    }

    pub(super) fn recorder() -> Option<&'static dyn Recorder> {
        RECORDER.get().filter(|_| !std::thread::panicking())
    }

    /// Sets (or removes) what decides whether a fault site fires. One that does counts as a mark.
    pub fn at_sites(sites: Option<Sites>) {
        SITES.set(sites);
        DRAWN.take();
    }

    /// How often a mark was reached on this thread since the last [`clear_marks`].
    pub fn hits(mark: &str) -> u64 {
        MARKS.with_borrow(|all| all.get(mark).copied().unwrap_or(0))
    }

    pub(super) fn is_looking() -> bool {
        let has_one = |looker: &RefCell<Option<_>>| looker.try_borrow().is_ok_and(|l| l.is_some());
        LOOKER.try_with(has_one).unwrap_or(false) && !std::thread::panicking()
    }

    pub(super) fn shown(value: &dyn Any) {
        recorder().inspect(|recorder| recorder.shown(value));
        LOOKER.with_borrow_mut(|looker| looker.as_mut().map(|look| look(value)));
    }

    pub(super) fn fires(name: &'static str, subject: Option<u64>) -> bool {
        match subject.filter(|_| SITES.with_borrow(Option::is_some)) {
            Some(subject) => DRAWN
                .with_borrow_mut(|all| *all.entry((name, subject)).or_insert_with(|| draw(name))),
            None => draw(name),
        }
    }

    fn draw(name: &'static str) -> bool {
        let fires = SITES.with_borrow_mut(|sites| sites.as_mut().is_some_and(|fires| fires(name)));
        if fires {
            recorder().inspect(|recorder| recorder.fired(name));
            marked(name);
        }
        fires
    }

    /// How often each mark was reached on this thread since the last [`clear_marks`].
    pub fn marks() -> BTreeMap<&'static str, u64> {
        MARKS.with(|m| m.borrow().clone())
    }

    /// Resets all counts of [`marks`] to zero.
    pub fn clear_marks() {
        MARKS.with(|m| m.borrow_mut().clear());
    }

    pub(super) fn marked(name: &'static str) {
        let _ = MARKS.try_with(|m| *m.borrow_mut().entry(name).or_default() += 1);
        let _ = TRIGGER.try_with(|t| t.borrow_mut().as_mut().map(|trigger| trigger(name)));
    }

    pub(super) fn emit(site: Site, event: Event) {
        LISTENER.with(|l| {
            if let Some(listen) = l.borrow_mut().as_mut() {
                listen(site, event);
            }
        });
    }
}
