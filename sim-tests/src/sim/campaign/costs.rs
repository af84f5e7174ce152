//! Counts the [`Costs`] of a run.

use crate::campaign::costs::Costs;
use crate::sim::trace;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use world::net::Kind;
use world::observe::Event;

thread_local! {
    /// The highest commit index of each group.
    static COMMITTED: RefCell<BTreeMap<u64, u64>> = RefCell::default();
    static CALLS: Cell<u64> = const { Cell::new(0) };
}

/// Begins to count.
pub(super) fn install() {
    COMMITTED.take();
    CALLS.set(0);
    trace::check(|site, event| {
        if let Event::Commit { index, .. } = event {
            COMMITTED.with_borrow_mut(|all| {
                let highest = all.entry(site.group).or_default();
                *highest = (*highest).max(*index);
            });
        }
    });
}

/// Notes that a frame is sent.
pub(super) fn sent(kind: Kind) {
    CALLS.set(CALLS.get() + u64::from(kind == Kind::Request));
}

/// The counts since [`install`].
pub(super) fn so_far() -> Costs {
    let marks = trace::marks().into_iter();
    let waits = marks.filter(|(name, _)| name.contains(" waits"));
    Costs {
        entries: COMMITTED.with_borrow(|all| all.values().sum()),
        calls: CALLS.get(),
        waits: waits.map(|(_, hits)| hits).sum(),
    }
}
