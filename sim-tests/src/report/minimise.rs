//! Reduces a failing plan to a small one that still fails, by delta debugging over its events.
//!
//! The method is ddmin (Zeller, Hildebrandt: Simplifying and Isolating Failure-Inducing Input, TSE
//! 2002), then shorter durations, then the removal of single events. Failure is not monotone here:
//! fewer faults change everything that is drawn afterwards, so a plan that contains all necessary
//! faults may still need a lucky seed. Therefore random subsets of the events are tried under
//! changing seeds between a first and a last ddmin, and at the end each candidate that does not
//! fail under its own seed is tried under `OTHER_SEEDS` more. The result is 1-minimal, not
//! minimal.

use crate::campaign::plan::{Event, Options, Plan};
use std::time::Duration;
use world::rng::Rng;

/// The shortest load (ms) that the search tries.
const LEAST_LOAD_MS: u64 = 1000;

/// Further seeds tried with each candidate in the last phase.
const OTHER_SEEDS: u64 = 4;

/// Lists of at most this length are not reduced by random subsets.
const FEW: usize = 4;
/// Unsuccessful random subsets in a row, first of half and then of three quarters of the events.
const TRIES: u32 = 40;
/// Fractions of the limits at which the first ddmin and the random subsets end.
const SHARES: (f64, f64) = (0.35, 0.7);

/// When to stop looking for a smaller plan.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Real time.
    pub time: Duration,
    /// Number of runs.
    pub runs: usize,
}

/// The result of a search.
#[derive(Clone, Debug, PartialEq)]
pub struct Minimised {
    /// The smallest failing plan that was found.
    pub plan: Plan,
    /// Runs made.
    pub runs: usize,
    /// No single event can be removed. False: a limit ended the search.
    pub complete: bool,
}

/// Reduces `plan`, which must fail.
///
/// `fails` runs a plan and reports whether it fails in the same way, which usually means that it
/// violates the same invariant. `simpler` proposes plans with the same events that are simpler in
/// another respect (fewer operations, a shorter load), the simplest first. When one of them fails
/// it is kept, and `simpler` is called again.
pub fn minimise(
    plan: &Plan,
    limits: Limits,
    mut simpler: impl FnMut(&Plan) -> Vec<Plan>,
    fails: impl FnMut(&Plan) -> bool,
) -> Minimised {
    let mut search = Search::new(plan, limits, fails);
    let complete = search.all(&mut simpler).is_some();
    Minimised {
        runs: search.runs,
        plan: search.plan,
        complete,
    }
}

/// Plans with the same events and less client load; an argument for [`minimise`].
pub fn less_load(plan: &Plan) -> Vec<Plan> {
    let with = |change: &dyn Fn(&mut Options)| {
        let mut simpler = plan.clone();
        change(&mut simpler.options);
        simpler
    };
    let simpler = [
        with(&|o| o.safety_only = true),
        with(&|o| o.load_ms = (o.load_ms / 2).max(LEAST_LOAD_MS.min(o.load_ms))),
        with(&|o| o.load_ms = (o.load_ms * 3 / 4).max(LEAST_LOAD_MS.min(o.load_ms))),
        with(&|o| o.clients = o.clients.div_ceil(2)),
        with(&|o| o.clients -= u64::from(o.clients > 1)),
        with(&|o| o.crowd.teams -= u64::from(o.crowd.teams > 0)),
        with(&|o| o.crowd.busy_ms = o.crowd.busy_ms.min(LEAST_LOAD_MS.max(o.crowd.busy_ms / 2))),
        with(&|o| o.thresholds.clear()),
        with(&|o| o.sites.clear()),
        with(&|o| o.crowd.soloists -= u64::from(o.crowd.soloists > 0)),
        with(&|o| o.redis = 0),
        with(&|o| o.padding = 0),
    ];
    simpler.into_iter().filter(|s| s != plan).collect()
}

struct Search<F> {
    plan: Plan,
    fails: F,
    runs: usize,
    /// The limits of the whole search.
    whole: Limits,
    /// The limits of the present phase.
    limits: Limits,
    since: std::time::Instant,
    /// Further seeds to try with each list of events.
    others: u64,
}

/// The result of a step; `None`: a limit was reached.
type Step<T> = Option<T>;

impl<F: FnMut(&Plan) -> bool> Search<F> {
    #[expect(clippy::disallowed_methods, reason = "a limit of real time")]
    fn new(plan: &Plan, limits: Limits, fails: F) -> Self {
        Search {
            plan: plan.clone(),
            fails,
            runs: 0,
            whole: limits,
            limits,
            since: std::time::Instant::now(),
            others: 0,
        }
    }

    fn all(&mut self, simpler: &mut impl FnMut(&Plan) -> Vec<Plan>) -> Step<()> {
        // Simpler plans run faster, so they come first; they are tried again once there are fewer
        // events.
        self.phase(SHARES.0);
        let _ = self.others(simpler).and_then(|()| self.events());
        self.phase(SHARES.1);
        let _ = self.halves();
        self.phase(1.0);
        self.others(simpler)?;
        self.events()?;
        self.durations()?;
        self.others(simpler)?;
        self.singles()?;
        self.others = OTHER_SEEDS;
        self.events()?;
        self.singles()
    }

    /// Sets the limits of the next phase to a fraction of the whole limits.
    fn phase(&mut self, share: f64) {
        self.limits = Limits {
            time: self.whole.time.mul_f64(share),
            runs: (self.whole.runs as f64 * share) as usize,
        };
    }

    /// Tries random subsets, each under its own seed.
    fn halves(&mut self) -> Step<()> {
        let mut draw = Rng::new(self.plan.seed);
        let mut unlucky = 0;
        while self.plan.events.len() > FEW && unlucky < 2 * TRIES {
            let kept = if unlucky < TRIES { 50 } else { 75 };
            let mut events = self.plan.events.clone();
            events.retain(|_| draw.percent(kept));
            if events.len() == self.plan.events.len() {
                continue;
            }
            let candidate = Plan {
                other_seed: Some(draw.next_u64() >> 32),
                events,
                ..self.plan.clone()
            };
            unlucky = match self.try_plan(candidate)? {
                true => 0,
                false => unlucky + 1,
            };
        }
        Some(())
    }

    /// Runs `candidate` and keeps it if it fails.
    fn try_plan(&mut self, candidate: Plan) -> Step<bool> {
        if self.runs >= self.limits.runs || self.since.elapsed() >= self.limits.time {
            return None;
        }
        self.runs += 1;
        let fails = (self.fails)(&candidate);
        if fails {
            self.plan = candidate;
        }
        Some(fails)
    }

    fn try_events(&mut self, events: Vec<Event>) -> Step<bool> {
        for other in 0..=self.others {
            let candidate = Plan {
                other_seed: match other {
                    0 => self.plan.other_seed,
                    _ => Some(self.plan.run_seed().wrapping_add(other)),
                },
                events: events.clone(),
                ..self.plan.clone()
            };
            if self.try_plan(candidate)? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// ddmin. The empty list comes first, because many bugs need no fault at all.
    fn events(&mut self) -> Step<()> {
        if self.plan.events.is_empty() || self.try_events(Vec::new())? {
            return Some(());
        }
        let mut parts = 2;
        while self.plan.events.len() >= 2 {
            let length = self.plan.events.len().div_ceil(parts);
            if self.subset(length)? {
                parts = 2;
            } else if self.complement(length)? {
                parts = parts.saturating_sub(1).max(2);
            } else if length == 1 {
                break;
            } else {
                parts = (parts * 2).min(self.plan.events.len());
            }
        }
        Some(())
    }

    /// Tries each part alone.
    fn subset(&mut self, length: usize) -> Step<bool> {
        let events = self.plan.events.clone();
        for part in events.chunks(length) {
            if part.len() < events.len() && self.try_events(part.to_vec())? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Tries the list without each part. The last parts are removed first, because later faults are
    /// more often irrelevant.
    fn complement(&mut self, length: usize) -> Step<bool> {
        let events = self.plan.events.clone();
        let parts = events.len().div_ceil(length);
        // With two parts, each complement is the other part.
        if parts <= 2 && length > 1 {
            return Some(false);
        }
        for part in (0..parts).rev() {
            let (from, to) = (part * length, events.len().min((part + 1) * length));
            let rest = [&events[..from], &events[to..]].concat();
            if self.try_events(rest)? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Removes single events until none can be removed.
    fn singles(&mut self) -> Step<()> {
        while !self.plan.events.is_empty() && self.complement(1)? {}
        Some(())
    }

    /// Shortens each duration to a quarter while that still fails, then to a half.
    fn durations(&mut self) -> Step<()> {
        for at in 0..self.plan.events.len() {
            let mut divisor = 4;
            while divisor >= 2 && self.plan.events[at].for_ms >= divisor {
                let mut events = self.plan.events.clone();
                events[at].for_ms /= divisor;
                if !self.try_events(events)? {
                    divisor /= 2;
                }
            }
        }
        Some(())
    }

    fn others(&mut self, simpler: &mut impl FnMut(&Plan) -> Vec<Plan>) -> Step<()> {
        'again: loop {
            for candidate in simpler(&self.plan) {
                if self.try_plan(candidate)? {
                    continue 'again;
                }
            }
            return Some(());
        }
    }
}

#[cfg(test)]
#[path = "minimise_tests.rs"]
mod tests;
