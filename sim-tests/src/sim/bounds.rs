//! I20: what a server holds stays within its limits.

use super::trace;
use std::collections::{BTreeMap, VecDeque};
use world::Site;
use world::observe::{Event, Size};

/// Installs the checks.
pub(super) fn install() {
    reported_sizes();
    unflushed_entries();
}

/// A server reports its sizes about once a second and at every flush.
fn reported_sizes() {
    trace::check(|site, event| {
        let Event::Sizes { sizes } = event else {
            return;
        };
        for Size { name, size, limit } in sizes {
            assert!(
                size <= limit,
                "I20: {}/{}: {name} is {size}, over its limit of {limit}",
                site.group,
                site.node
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
    trace::check(move |site, event| match *event {
        Event::Start(_) => drop(members.remove(&site)),
        Event::Apply { durable, .. } => {
            let member = members.entry(site).or_default();
            while let Some((_, bytes)) = member.entries.front().filter(|(i, _)| *i <= durable) {
                member.bytes -= bytes;
                member.entries.pop_front();
            }
        }
        Event::Applies {
            index,
            bytes,
            limit,
        } => {
            let member = members.entry(site).or_default();
            assert!(
                member.bytes <= limit,
                "I20: {}/{} applies entry {index} although {} bytes of entries are not flushed; \
                 the limit is {limit}",
                site.group,
                site.node,
                member.bytes
            );
            member.entries.push_back((index, bytes));
            member.bytes += bytes;
        }
        _ => {}
    });
}
