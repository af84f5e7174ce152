//! Fires the [fault sites](crate::campaign::sites) that a plan has turned on.

use crate::campaign::plan::Options;
use crate::campaign::sites::{ALL, TIMEOUT};
use crate::sim::conditions::{self, AFTER_A_CRASH, Trouble};
use crate::sim::inside;
use crate::sim::nodes::Nodes;
use crate::sim::trace::now_us;
use std::time::Duration;
use tokio::time::sleep;
use world::observe::sink;
use world::random::random_u64;

/// A transaction that holds its keys for this long after a write was given up has lost its
/// coordinator (µs).
const ORPHANED: u64 = 500_000;

struct On;

impl Drop for On {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            sink::at_sites(None);
        }
    }
}

/// Keeps them on until the future is dropped.
///
/// # Panics
/// When there is no such site.
pub(super) async fn fire(nodes: Nodes, options: Options) {
    for name in options.sites.keys() {
        assert!(
            ALL.iter().any(|(one, _)| one == name),
            "there is no site {name}"
        );
    }
    sink::at_sites(Some(Box::new(move |name| {
        let Some(per_mille) = options.sites.get(name) else {
            return false;
        };
        random_u64() % 1000 < *per_mille
            && (name != TIMEOUT || nodes.current().map(conditions::touch).is_some())
    })));
    let _on = On;
    loop {
        sleep(Duration::from_millis(250)).await;
        // If that write was a step of a transaction, all wait for its locks, as after a crash.
        let until = now_us().saturating_sub(ORPHANED);
        let is_orphaned = |since: &u64| {
            conditions::was_any_touched(since.saturating_sub(ORPHANED)..until) && *since < until
        };
        if inside::locked_since().iter().any(is_orphaned) {
            drop(Trouble::new(&[], AFTER_A_CRASH));
        }
    }
}
