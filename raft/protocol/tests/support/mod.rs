//! Drivers for the core, shared by the tests: [`solo::Solo`] drives one core by hand, [`Cluster`]
//! drives a group over a simulated network and simulated disks.
#![allow(dead_code, unused_imports, missing_docs)] // each test uses a part of it

pub mod checker;
pub mod cluster;
pub mod disk;
pub mod show;
pub mod solo;
pub mod walker;

pub use cluster::{Cluster, Mail, Node, Parcel};
pub use disk::Disk;

use raft_protocol::*;

/// Small limits, so that tests reach them. The transcripts depend on these numbers.
pub fn settings() -> Settings {
    Settings {
        election_ticks: 10,
        heartbeat_ticks: 3,
        // Most tests have no clock, so a node that waited after its restart would never vote.
        lease_time: 0,
        grant_time: 0,
        max_append_bytes: 400,
        max_inflight: 4,
        max_inflight_bytes: 1000,
        max_uncommitted_bytes: 4000,
        cache_bytes: 0,
        explain: true,
    }
}

/// Voters 1 to `nodes`.
pub fn membership(nodes: u64) -> Membership {
    Membership {
        voters: (1..=nodes).map(|n| (n, u128::from(n))).collect(),
        ..Default::default()
    }
}

/// An entry with a payload that no other (term, index) has.
pub fn entry(term: Term, index: Index) -> Entry {
    let body = Body::Command(Payload::from(format!("{index}@{term}")));
    Entry { term, index, body }
}

/// A log of the given terms, from index 1.
pub fn log(terms: &[Term]) -> Vec<Entry> {
    terms.iter().zip(1..).map(|(t, i)| entry(*t, i)).collect()
}

/// Whether a candidate repeats, within its timeout, the requests that began its campaign.
pub fn asks_again(out: &Output) -> bool {
    let again = |reason: &String| reason.ends_with("ask again");
    out.reasons.iter().any(again)
}
