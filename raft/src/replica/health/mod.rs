//! Which members of the group are sick: their disk is full, hangs, or is far slower than the
//! others'.
//!
//! Each member judges its own disk at every tick, and sends the result, its [`Pulse`], with its
//! messages. Only the leader hears everybody, so its pulse also says what is usual in the group.
//! `consensus::sick` acts on all that. No promise depends on it: a wrong verdict costs time.

mod group;
mod pace;
pub(super) mod room;

pub(super) use pace::PERIOD;

use pace::Pace;
use raft_api::Ailment;
use raft_protocol::{Membership, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use world::clock::{Instant, now};
use world::sync::lock;

/// For how long a pulse counts, and that a disk had no room for something.
const VALID: Duration = Duration::from_secs(3);

/// What a member tells the others of its disk. The order of fields is the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pulse {
    pub(crate) ailment: Option<Ailment>,
    /// It has no room for entries.
    pub(crate) is_full: bool,
    /// About the length of a snapshot of its state.
    pub(crate) live_bytes: u64,
    /// How long its syncs take, microseconds.
    pub(crate) sync_us: Option<u64>,
    /// From a leader: how long those of a majority take.
    pub(crate) usual_us: Option<u64>,
    /// From a leader: some disk is slow, so all are to be timed although nothing is written.
    pub(crate) probes: bool,
}

/// What the Raft task knows of this member's disk.
pub(crate) struct Symptoms<'a> {
    /// A job that runs for so long hangs.
    pub(crate) hangs_after: Duration,
    /// Nothing is applied any more.
    pub(crate) is_stuck: bool,
    pub(crate) is_full: bool,
    /// The state of the group does not fit.
    pub(crate) is_outgrown: bool,
    pub(crate) live_bytes: u64,
    /// The members, if this one leads.
    pub(crate) leads: Option<&'a Membership>,
}

/// The pulses of this member and of those that it hears.
#[derive(Default)]
pub(crate) struct Vitals(Mutex<State>);

#[derive(Default)]
struct State {
    pace: Pace,
    /// When the last sync has ended.
    synced: Option<Instant>,
    /// When each running job has begun.
    jobs: Vec<Instant>,
    /// How long the last one has taken.
    took: Duration,
    /// When the disk last had no room for an entry that the group has room for.
    refused: Option<Instant>,
    own: Pulse,
    /// What the leader has last said: the usual time of a sync, whether to probe, and when.
    usual: Option<(u64, bool, Instant)>,
    peers: BTreeMap<NodeId, (Pulse, Instant)>,
    laggards: BTreeSet<NodeId>,
}

/// A job of the disk that should end soon. It runs until this is dropped.
pub(crate) struct Job<'a>(&'a Vitals, Instant);

impl Drop for Job<'_> {
    fn drop(&mut self) {
        let State { jobs, took, .. } = &mut *lock(&self.0.0);
        *took = now().saturating_duration_since(self.1);
        if let Some(at) = jobs.iter().position(|began| *began == self.1) {
            jobs.swap_remove(at);
        }
    }
}

fn is_within(time: Duration, since: Instant, now: Instant) -> bool {
    now.saturating_duration_since(since) < time
}

impl Vitals {
    pub(crate) fn job(&self) -> Job<'_> {
        let began = now();
        lock(&self.0).jobs.push(began);
        Job(self, began)
    }

    /// Takes in a sync of the log.
    pub(crate) fn synced(&self, took: Duration, bytes: u64) {
        let (mut state, now) = (lock(&self.0), now());
        state.pace.observe(took, bytes, now);
        state.synced = Some(now);
    }

    /// Takes in that the disk has no room for an entry. It counts as full for a while.
    pub(crate) fn refused(&self) {
        lock(&self.0).refused = Some(now());
    }

    /// Takes in the pulse of another member.
    pub(crate) fn heard(&self, node: NodeId, pulse: Pulse, now: Instant) {
        let mut state = lock(&self.0);
        state.peers.insert(node, (pulse, now));
        if let Some(usual) = pulse.usual_us {
            state.usual = Some((usual, pulse.probes, now));
        }
    }

    /// Judges the disk of this member, `node`.
    pub(crate) fn examine(&self, node: NodeId, symptoms: &Symptoms<'_>, now: Instant) -> Pulse {
        let state = &mut *lock(&self.0);
        state.peers.retain(|_, (_, at)| is_within(VALID, *at, now));
        state.usual.take_if(|(.., at)| !is_within(VALID, *at, now));
        state.refused.take_if(|at| !is_within(VALID, *at, now));
        let sync = state.pace.typical();
        let led = (symptoms.leads).and_then(|members| state.compare(members, node, sync, now));
        state.usual = led.or(state.usual);

        let was_slow = state.own.ailment == Some(Ailment::Slow);
        let usual = state.usual.map(|(usual, ..)| Duration::from_micros(usual));
        let is_slow = sync
            .zip(usual)
            .is_some_and(|(own, usual)| pace::is_slow(own, usual, was_slow));
        let hangs = |began: &Instant| !is_within(symptoms.hangs_after, *began, now);
        // The job behind one that has hung may hang as well.
        let still_hangs = state.own.ailment == Some(Ailment::Hangs)
            && state.took >= symptoms.hangs_after
            && !state.jobs.is_empty();
        let is_full = symptoms.is_full || state.refused.is_some();
        let ailment = if symptoms.is_stuck || still_hangs || state.jobs.iter().any(hangs) {
            Some(Ailment::Hangs)
        } else if is_full || symptoms.is_outgrown {
            Some(Ailment::Full)
        } else {
            is_slow.then_some(Ailment::Slow)
        };
        state.own = Pulse {
            ailment,
            is_full,
            live_bytes: symptoms.live_bytes,
            sync_us: sync.map(|time| time.as_micros() as u64),
            usual_us: led.map(|(usual, ..)| usual),
            probes: led.is_some_and(|(_, probes, _)| probes),
        };
        state.own
    }

    /// Whether the idle disk should sync something, to be timed. Or a disk that has recovered would
    /// count as slow until the next writes.
    pub(crate) fn is_probe_due(&self, now: Instant) -> bool {
        let state = lock(&self.0);
        let is_idle =
            state.jobs.is_empty() && state.synced.is_none_or(|at| !is_within(PERIOD, at, now));
        is_idle && !state.own.is_full && state.usual.is_some_and(|(_, probes, _)| probes)
    }

    /// The pulse of this member at the last tick.
    pub(crate) fn own(&self) -> Pulse {
        lock(&self.0).own
    }

    /// That of another one, if it was heard lately.
    pub(crate) fn of(&self, node: NodeId) -> Option<Pulse> {
        lock(&self.0).peers.get(&node).map(|(pulse, _)| *pulse)
    }

    /// How long a sync of a majority takes, microseconds.
    pub(crate) fn usual_us(&self) -> Option<u64> {
        lock(&self.0).usual.map(|(usual, ..)| usual)
    }

    /// Sets the followers of this leader that do not answer, or do not keep up.
    pub(crate) fn set_laggards(&self, laggards: BTreeSet<NodeId>) {
        lock(&self.0).laggards = laggards;
    }

    pub(crate) fn lags(&self, node: NodeId) -> bool {
        lock(&self.0).laggards.contains(&node)
    }
}

impl State {
    /// What a leader says of the disks of all: see [`State::usual`].
    fn compare(
        &self,
        members: &Membership,
        node: NodeId,
        own: Option<Duration>,
        now: Instant,
    ) -> Option<(u64, bool, Instant)> {
        let peers = self.peers.iter();
        let peers = peers.filter_map(|(node, (pulse, _))| Some((*node, pulse.sync_us?)));
        let mut syncs: BTreeMap<_, _> = peers
            .map(|(n, us)| (n, Duration::from_micros(us)))
            .collect();
        syncs.extend(own.map(|own| (node, own)));
        let usual = pace::usual(members, &syncs)?;
        let mut pulses = self
            .peers
            .values()
            .map(|(pulse, _)| pulse)
            .chain([&self.own]);
        let probes = pulses.any(|pulse| pulse.ailment == Some(Ailment::Slow));
        Some((usual.as_micros() as u64, probes, now))
    }
}
