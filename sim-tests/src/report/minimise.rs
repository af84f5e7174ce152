//! Reduces a failing plan to a small one that still fails: by delta debugging over its events, and
//! by removing single fault sites, thresholds and habits. Only the number of runs limits it, so
//! the result is the same on every machine.
//!
//! The method is ddmin (Zeller, Hildebrandt: Simplifying and Isolating Failure-Inducing Input, TSE
//! 2002), then shorter durations, then the removal of single events. Failure is not monotone here:
//! fewer faults change everything that is drawn afterwards, so a plan that contains all necessary
//! faults may still need a lucky seed. Therefore random subsets of the events are tried under
//! changing seeds between a first and a last ddmin, and at the end each candidate that does not
//! fail under its own seed is tried under `OTHER_SEEDS` more. The result is 1-minimal, not
//! minimal.

use crate::campaign::crowd::{Crowd, Habit};
use crate::campaign::plan::{Event, Options, Plan};
use world::rng::Rng;

/// The shortest load (ms) that the search tries.
const LEAST_LOAD_MS: u64 = 1000;

/// Further seeds tried with each candidate in the last phase.
const OTHER_SEEDS: u64 = 4;

/// Lists of at most this length are not reduced by random subsets.
const FEW: usize = 4;
/// Unsuccessful random subsets in a row, first of half and then of three quarters of the events.
const TRIES: u32 = 40;
/// Percentages of the runs after which the first ddmin, the first simpler plans and the random
/// subsets end. With few runs, each of them must have its turn.
const SHARES: [usize; 3] = [35, 75, 90];

/// The result of a search.
#[derive(Clone, Debug, PartialEq)]
pub struct Minimised {
    /// The smallest failing plan that was found.
    pub plan: Plan,
    /// Runs made.
    pub runs: usize,
    /// No single event can be removed. False: the limit of runs ended the search.
    pub complete: bool,
}

/// Reduces `plan`, which must fail, in at most so many `runs`.
///
/// `fails` runs a plan and reports whether it fails in the same way, which usually means that it
/// violates the same invariant. `simpler` proposes plans with the same events that are simpler in
/// another respect (fewer operations, a shorter load), the simplest first. When one of them fails
/// it is kept, and the search goes on at the same place in the next proposals.
pub fn minimise(
    plan: &Plan,
    runs: usize,
    mut simpler: impl FnMut(&Plan) -> Vec<Plan>,
    fails: impl FnMut(&Plan) -> bool,
) -> Minimised {
    let mut search = Search::new(plan, runs, fails);
    let complete = search.all(&mut simpler).is_some();
    Minimised {
        runs: search.runs,
        plan: search.plan,
        complete,
    }
}

/// Plans with the same events and one thing less: a fault site, a lowered threshold, a habit, or
/// some of the load. An argument for [`minimise`].
pub fn simpler(plan: &Plan) -> Vec<Plan> {
    let (mut all, options) = (Vec::new(), &plan.options);
    let mut with = |change: &dyn Fn(&mut Options)| {
        let mut simpler = plan.clone();
        change(&mut simpler.options);
        all.extend((simpler != *plan).then_some(simpler));
    };
    // A run that ends sooner makes all further ones cheaper.
    with(&|o| o.safety_only = true);
    for site in options.sites.keys() {
        with(&|o| _ = o.sites.remove(site));
    }
    with(&|o| o.thresholds.clear());
    for threshold in options.thresholds.keys() {
        with(&|o| _ = o.thresholds.remove(threshold));
    }
    for habit in &options.crowd.habits {
        with(&|o| forget(&mut o.crowd, *habit));
    }
    with(&|o| o.load_ms = (o.load_ms / 2).max(LEAST_LOAD_MS.min(o.load_ms)));
    with(&|o| o.load_ms = (o.load_ms * 3 / 4).max(LEAST_LOAD_MS.min(o.load_ms)));
    with(&|o| o.clients = o.clients.div_ceil(2));
    with(&|o| o.clients -= u64::from(o.clients > 1));
    with(&|o| o.crowd.teams -= u64::from(o.crowd.teams > 0));
    with(&|o| o.crowd.busy_ms = o.crowd.busy_ms.min(LEAST_LOAD_MS.max(o.crowd.busy_ms / 2)));
    with(&|o| o.crowd.soloists -= u64::from(o.crowd.soloists > 0));
    with(&|o| o.redis = 0);
    with(&|o| o.padding = 0);
    all
}

fn forget(crowd: &mut Crowd, habit: Habit) {
    let styles = crowd.styles.iter_mut();
    let styles = styles.flat_map(|style| [&mut style.habits, &mut style.favourites]);
    for habits in styles.chain([&mut crowd.habits, &mut crowd.favourites]) {
        habits.retain(|own| *own != habit);
    }
}

struct Search<F> {
    plan: Plan,
    fails: F,
    /// The candidates that have not failed. None is run twice.
    passed: Vec<Plan>,
    runs: usize,
    /// The most runs of the whole search.
    most: usize,
    /// The number of runs at which the present phase ends.
    limit: usize,
    /// The place in the list of simpler plans at which the search goes on.
    next: usize,
    /// Further seeds to try with each list of events.
    others: u64,
}

/// The result of a step; `None`: the runs of its phase are used up.
type Step<T> = Option<T>;

impl<F: FnMut(&Plan) -> bool> Search<F> {
    fn new(plan: &Plan, most: usize, fails: F) -> Self {
        Search {
            plan: plan.clone(),
            fails,
            passed: Vec::new(),
            runs: 0,
            most,
            limit: most,
            next: 0,
            others: 0,
        }
    }

    fn all(&mut self, simpler: &mut impl FnMut(&Plan) -> Vec<Plan>) -> Step<()> {
        let [events, options, halves] = SHARES.map(|share| self.most.saturating_mul(share) / 100);
        self.limit = events;
        let _ = self.events();
        self.limit = options;
        let _ = self.others(simpler);
        self.limit = halves;
        let _ = self.halves();
        self.limit = self.most;
        self.others(simpler)?;
        self.events()?;
        self.durations()?;
        self.others(simpler)?;
        self.singles()?;
        self.others = OTHER_SEEDS;
        self.events()?;
        self.singles()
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
        if self.passed.contains(&candidate) {
            return Some(false);
        } else if self.runs >= self.limit {
            return None;
        }
        self.runs += 1;
        let fails = (self.fails)(&candidate);
        match fails {
            true => self.plan = candidate,
            false => self.passed.push(candidate),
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

    /// Goes round the simpler plans until none fails, so that each has its turn before any has a
    /// second one.
    fn others(&mut self, simpler: &mut impl FnMut(&Plan) -> Vec<Plan>) -> Step<()> {
        let (mut candidates, mut passed) = (simpler(&self.plan), 0);
        while passed < candidates.len() {
            self.next %= candidates.len();
            match self.try_plan(candidates[self.next].clone())? {
                true => (candidates, passed) = (simpler(&self.plan), 0),
                false => (self.next, passed) = (self.next + 1, passed + 1),
            }
        }
        Some(())
    }
}

#[cfg(test)]
#[path = "minimise_tests.rs"]
mod tests;
