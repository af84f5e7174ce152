//! I20: what a server holds stays within its limits.

use super::trace::{self, field};
use std::collections::{BTreeMap, VecDeque};
use world::Site;

/// Installs the checks.
pub(super) fn install() {
    reported_sizes();
    unflushed_entries();
}

/// A server reports its sizes about once a second and at every flush, as pairs of fields: a size,
/// then its limit.
fn reported_sizes() {
    trace::check(|_, event| {
        if event.kind != "sizes" {
            return;
        }
        for pair in event.fields.chunks_exact(2) {
            let ((name, size), (_, limit)) = (pair[0], pair[1]);
            assert!(
                size <= limit,
                "I20: {}/{}: {name} is {size}, over its limit of {limit}",
                event.site.group,
                event.site.node
            );
        }
    });
}

/// The entries that a member has applied and not flushed.
#[derive(Default)]
struct Unflushed {
    /// Index and bytes of each.
    entries: VecDeque<(u64, u64)>,
    bytes: u64,
}

/// A member applies nothing while a restart would have to apply too much again. The bytes are
/// counted here, so a mistake in the member's own count shows.
fn unflushed_entries() {
    let mut members: BTreeMap<Site, Unflushed> = BTreeMap::new();
    trace::check(move |_, event| match event.kind {
        "start" => drop(members.remove(&event.site)),
        "apply" => {
            let (member, durable) = (
                members.entry(event.site).or_default(),
                field(event, "durable"),
            );
            while let Some((_, bytes)) = member.entries.front().filter(|(i, _)| *i <= durable) {
                member.bytes -= bytes;
                member.entries.pop_front();
            }
        }
        "applies" => {
            let member = members.entry(event.site).or_default();
            let [index, bytes, limit] = ["index", "bytes", "limit"].map(|name| field(event, name));
            assert!(
                member.bytes <= limit,
                "I20: {}/{} applies entry {index} although {} bytes of entries are not flushed; \
                 the limit is {limit}",
                event.site.group,
                event.site.node,
                member.bytes
            );
            member.entries.push_back((index, bytes));
            member.bytes += bytes;
        }
        _ => {}
    });
}
