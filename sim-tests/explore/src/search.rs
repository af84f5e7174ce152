//! A breadth-first search that visits every state of a model once.
//!
//! The crate `stateright` does the same but does not fit: its queue holds whole states (three
//! cores, their logs and disks: some KiB each), it does not report whether it finished or ran out
//! of time, and it depends on a web server.
//!
//! States are shown apart by a 64-bit fingerprint. Among n states two share a fingerprint with a
//! probability of about n²/2⁶⁵, a few in a million at ten million states. The search remembers the
//! fingerprint of each state, what was spent, and the step that led to it (24 bytes together). It
//! holds whole states only at the frontier.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use world::clock::{Duration, Instant, now};

/// The place of a step among all steps from a state. The order is the same at every visit.
pub type Ordinal = u16;

/// How much of each resource that the bound limits a path has used, one count each.
pub type Spent = [u8; 8];

/// A state space to search.
pub trait Model {
    /// A small value. Its hash covers everything that later steps depend on, except what was spent.
    type State: Clone + Hash;

    /// What the path to `state` used of the resources that the bound limits. Whatever can follow a
    /// state can also follow the same state with less spent. So a state that was reached before by
    /// a path that spent no more of anything is not expanded again.
    fn spent(&self, state: &Self::State) -> Spent;

    /// The first state of every path.
    fn start(&mut self) -> Self::State;

    /// Appends the result of every possible step, in an order that depends on `state` alone. An
    /// error names the property that the step violates.
    fn next(&mut self, state: &Self::State, into: &mut Vec<Result<Self::State, String>>);
}

/// When to stop before the search is complete.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Real time.
    pub time: Duration,
    /// Distinct states. Each takes 24 to 48 bytes, and several hundred more at the frontier.
    pub states: usize,
}

/// The progress or the result of a search.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Distinct states.
    pub states: usize,
    /// Steps taken, including those that lead to known states.
    pub steps: u64,
    /// All states at most this many steps from the start were judged.
    pub depth: usize,
    /// States at the frontier: seen but not expanded.
    pub edge: usize,
    /// Real time.
    pub time: Duration,
    /// Every state within the model's bound was visited.
    pub exhausted: bool,
    /// A shortest path to a violation, and the violation.
    pub broken: Option<(Vec<Ordinal>, String)>,
}

impl Report {
    /// Distinct states per second of real time.
    pub fn rate(&self) -> f64 {
        self.states as f64 / self.time.as_secs_f64().max(1e-3)
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (states, steps, depth) = (self.states, self.steps, self.depth);
        let time = self.time.as_secs_f64();
        write!(
            f,
            "{states} states, {steps} steps, depth {depth}, {time:.1} s, {:.0} states/s: ",
            self.rate()
        )?;
        match (&self.broken, self.exhausted) {
            (Some((way, what)), _) => write!(f, "BROKEN after {} steps: {what}", way.len()),
            (None, true) => write!(f, "exhausted"),
            (None, false) => write!(f, "NOT exhausted, {} states at the edge", self.edge),
        }
    }
}

/// Visits every state, nearest first. Calls `progress` every five seconds.
pub fn breadth_first<M: Model>(
    model: &mut M,
    limits: Limits,
    mut progress: impl FnMut(&Report),
) -> Report {
    let began = now();
    let mut shown = began;
    let mut report = Report::default();
    let mut seen = Seen::default();
    let start = model.start();
    seen.enter(&start, model.spent(&start), 0, 0);
    let mut edge = vec![(start, 0)];
    let mut next = Vec::new();
    let mut after = Vec::new();
    while !edge.is_empty() {
        let mut left = edge.len();
        for (state, place) in edge.drain(..) {
            left -= 1;
            model.next(&state, &mut after);
            report.steps += after.len() as u64;
            for (ordinal, state) in after.drain(..).enumerate() {
                let ordinal = ordinal as Ordinal;
                match state {
                    Ok(state) => {
                        let spent = model.spent(&state);
                        if let Some(place) = seen.enter(&state, spent, place, ordinal) {
                            next.push((state, place));
                        }
                    }
                    Err(what) => {
                        let mut way = seen.way(place);
                        way.push(ordinal);
                        report.broken = Some((way, what));
                        return seen.sum_up(report, left + next.len(), began);
                    }
                }
            }
            if left % 256 != 0 {
                continue;
            }
            let late = began.elapsed() >= limits.time;
            if late || seen.ways.len() >= limits.states {
                return seen.sum_up(report, left + next.len(), began);
            }
            if shown.elapsed() >= Duration::from_secs(5) {
                shown = now();
                report = seen.sum_up(report, left + next.len(), began);
                progress(&report);
            }
        }
        report.depth += 1;
        std::mem::swap(&mut edge, &mut next);
    }
    report.exhausted = true;
    report.depth -= 1;
    seen.sum_up(report, 0, began)
}

/// The states seen, and how each was reached.
#[derive(Default)]
struct Seen {
    /// By fingerprint: what the first path spent.
    first: HashMap<u64, Spent, BuildHasherDefault<Ready>>,
    /// What further paths spent, if no earlier path spent as little of everything.
    more: HashMap<u64, Vec<Spent>, BuildHasherDefault<Ready>>,
    ways: Vec<(u32, Ordinal)>,
}

impl Seen {
    /// The new place of a state; `None` if it was seen before by a path that spent no more of
    /// anything.
    fn enter(
        &mut self,
        state: &impl Hash,
        spent: Spent,
        from: u32,
        ordinal: Ordinal,
    ) -> Option<u32> {
        let mut hasher = Mix::default();
        state.hash(&mut hasher);
        let print = hasher.finish();
        let within = |other: &Spent| other.iter().zip(&spent).all(|(o, s)| o <= s);
        match self.first.entry(print) {
            Entry::Vacant(place) => {
                place.insert(spent);
            }
            Entry::Occupied(place) if within(place.get()) => return None,
            Entry::Occupied(_) => {
                let more = self.more.entry(print).or_default();
                if more.iter().any(within) {
                    return None;
                }
                more.push(spent);
            }
        }
        let place = u32::try_from(self.ways.len()).ok()?;
        self.ways.push((from, ordinal));
        Some(place)
    }

    fn way(&self, mut place: u32) -> Vec<Ordinal> {
        let mut way = Vec::new();
        while place != 0 {
            let (from, ordinal) = self.ways[place as usize];
            way.push(ordinal);
            place = from;
        }
        way.reverse();
        way
    }

    fn sum_up(&self, mut report: Report, edge: usize, began: Instant) -> Report {
        report.states = self.ways.len();
        report.edge = edge;
        report.time = began.elapsed();
        report
    }
}

/// The hash function of the fingerprint: the finalizer of splitmix64 (two multiplications) over
/// 64-bit words. It has no random seed, so every run of a search is the same.
#[derive(Default)]
pub struct Mix(u64);

impl Hasher for Mix {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u64(&mut self, word: u64) {
        let mut z = self.0.rotate_left(5) ^ word.wrapping_add(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        self.0 = z ^ (z >> 31);
    }

    fn write_u8(&mut self, n: u8) {
        self.write_u64(u64::from(n));
    }

    fn write_u32(&mut self, n: u32) {
        self.write_u64(u64::from(n));
    }

    fn write_usize(&mut self, n: usize) {
        self.write_u64(n as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The identity: fingerprints are already hashes.
#[derive(Default)]
struct Ready(u64);

impl Hasher for Ready {
    fn write(&mut self, _: &[u8]) {
        unreachable!("only fingerprints are kept");
    }

    fn write_u64(&mut self, print: u64) {
        self.0 = print;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
