//! I16 on the disks themselves. The ledger believes a server that calls its log durable, and would
//! learn better only if the power failed before the next sync.

use super::machines::Machines;
use crate::sim::trace;
use world::{Event, Site};

/// Installs the check: after a recovery and after a write, no segment has bytes that wait for a
/// sync.
pub(super) fn install(machines: &Machines) {
    let nodes = machines.cluster.nodes.clone();
    trace::check(move |Site { group, node }, event| {
        if matches!(event, Event::Started | Event::Logged { .. }) {
            let own = nodes.current().expect("a server reports it");
            let mut dirty = nodes.disk(own).dirty_files();
            dirty.retain(|name| name.ends_with(".seg"));
            assert!(
                dirty.is_empty(),
                "I16: {group}/{node} takes its log for durable, but has not synced {dirty:?}"
            );
        }
    });
}
