//! I16 on the disks themselves. The ledger believes a server that calls its log durable, and would
//! learn better only if the power failed before the next sync.

use super::machines::Machines;
use super::view;
use crate::sim::trace;
use std::collections::BTreeMap;
use world::{Event, Site};

/// Installs the check: after a recovery and after a write, no segment has bytes that wait for a
/// sync. Needs [`view::install`].
pub(super) fn install(machines: &Machines) {
    let disk = |key| (machines.site(key), machines.cluster.nodes.disk(key));
    let disks: BTreeMap<_, _> = machines.all().into_iter().map(disk).collect();
    trace::check(move |Site { group, node }, event| {
        if matches!(event, Event::Started | Event::Logged { .. }) {
            let mut dirty = disks[&(group, view::place(group, node))].dirty_files();
            dirty.retain(|name| name.ends_with(".seg"));
            assert!(
                dirty.is_empty(),
                "I16: {group}/{node} takes its log for durable, but has not synced {dirty:?}"
            );
        }
    });
}
