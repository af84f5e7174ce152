//! Trace events and coverage marks: what servers report to a simulation's harness.
//!
//! In production all of it compiles to nothing.

mod event;

pub use event::{Event, Members, Ownership, Size, Start, VoteRequest};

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
/// A campaign of simulated runs passes only when it reached every mark. A fault that stops reaching
/// the code it was made for is noticed that way. Each name must be used in one place only.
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

/// The harness's end: receives events and counts marks.
#[cfg(madsim)]
pub mod sink {
    use super::{Event, Site};
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    type Listener = Box<dyn FnMut(Site, Event)>;

    type Trigger = Box<dyn FnMut(&'static str)>;

    thread_local! {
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
