//! What one run of the campaign leaves behind: enough to draw its timeline, and to compare it with
//! another run. All times are microseconds of simulated time.

use super::plan::{Event, Plan};
use super::span::Span;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A whole run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The test that made the run.
    pub test: String,
    /// Its plan: seed, options and faults.
    pub plan: Plan,
    /// The servers, in the order of their lanes in the timeline.
    pub servers: Vec<Server>,
    /// The faults as they were carried out.
    pub bands: Vec<Band>,
    /// The events that servers reported, ordered by time.
    pub points: Vec<Point>,
    /// What has happened above Raft, in the order of the beginnings. Of a long run, only the end.
    #[serde(default)]
    pub spans: Vec<Span>,
    /// The operations of the clients whose history must be linearizable.
    pub operations: Vec<Operation>,
    /// When the faults ended and healing began; `None`: the run ended before.
    pub healed_us: Option<u64>,
    /// When the run ended.
    pub end_us: u64,
    /// The violated invariant; `None`: the run passed.
    pub violation: Option<Violation>,
    /// Figures of the run.
    pub summary: Summary,
}

/// A server.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Server {
    /// Its group; 0 is the controllers'.
    pub group: u64,
    /// Its node id.
    pub node: u64,
    /// Its name, for people.
    pub name: String,
}

/// A fault as it was carried out: a band over the lanes of the servers that it hit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Band {
    /// When it began.
    pub from_us: u64,
    /// When it ended; equal to `from_us` for a fault of one moment.
    pub to_us: u64,
    /// Its family: see [`super::fault::Fault::family`].
    pub family: String,
    /// The servers that it hit, as (group, node). Empty: everybody.
    pub servers: Vec<(u64, u64)>,
    /// Its description, for people.
    pub text: String,
    /// Its index in the plan's list of events.
    pub event: usize,
    /// It had an effect: there was a server to hit, the awaited moment came, the disk did fail.
    #[serde(default)]
    pub effective: bool,
}

/// An event that a server reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// When it happened.
    pub at_us: u64,
    /// The server's group.
    pub group: u64,
    /// The server's node id.
    pub node: u64,
    /// Its kind: "role", "commit", "apply", "start", "ownership", …
    pub kind: String,
    /// Its fields: names and numbers.
    pub fields: Vec<(String, u64)>,
}

/// An operation of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client's number.
    pub client: u64,
    /// The key, shortened.
    pub key: String,
    /// The key's shard.
    pub shard: u64,
    /// What was called, for people: "put v1".
    pub call: String,
    /// When it was called.
    pub called_us: u64,
    /// When it was answered; `None`: never, its outcome is unknown.
    pub returned_us: Option<u64>,
    /// The answer, for people.
    pub answer: String,
    /// It is part of the violation.
    pub violating: bool,
}

/// A violated invariant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// When the violation was noticed.
    pub at_us: u64,
    /// The invariant's number, "I8". A message without one counts as I20, no panic.
    pub invariant: String,
    /// What the check said.
    pub message: String,
}

/// Figures of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// Length of the run in simulated seconds.
    pub simulated_seconds: f64,
    /// Operations that clients called.
    pub operations: u64,
    /// Of these, operations that were answered.
    pub answered: u64,
    /// Events that servers reported.
    pub events: u64,
    /// A digest of all events. The same seed gives the same digest.
    pub digest: u64,
    /// How often each kind of fault was carried out, by its name.
    pub faults: BTreeMap<String, u64>,
    /// How often it had an effect.
    #[serde(default)]
    pub effective: BTreeMap<String, u64>,
    /// How often each coverage mark was hit.
    pub marks: BTreeMap<String, u64>,
    /// What it has cost the cluster.
    #[serde(default)]
    pub costs: super::costs::Costs,
}

impl Record {
    /// The last moment of which it knows.
    pub fn last_us(&self) -> u64 {
        let each = self.spans.iter().map(|span| span.until(0));
        each.fold(self.end_us, u64::max)
    }

    /// The event of the plan that a band shows.
    pub fn event(&self, band: &Band) -> Option<&Event> {
        self.plan.events.get(band.event)
    }
}
