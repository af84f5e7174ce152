//! No process retries in a busy loop (I66).
//!
//! A task that runs takes at most 100 ns of simulated time, and any message or disk job takes far
//! longer. So tasks that run in great numbers within a few milliseconds wait for nothing.

use super::trace::now_us;
use std::collections::BTreeMap;
use std::panic::Location;
use world::observe::sink;

/// So many runs of tasks must take [`LEAST_US`].
const RUNS: usize = 10_000;
const LEAST_US: u64 = 2_000;

/// Judges all tasks that `world::sync::spawn` starts, until the next run begins.
pub fn install() {
    let (mut began, mut runs) = (now_us(), Vec::with_capacity(RUNS));
    sink::at_polls(Some(Box::new(move |spawned_at| {
        runs.push(spawned_at);
        if runs.len() == RUNS {
            let us = now_us() - std::mem::replace(&mut began, now_us());
            assert!(
                us >= LEAST_US,
                "I66: tasks have run {RUNS} times in {us} µs, most often the one from {}",
                most_frequent(&runs)
            );
            runs.clear();
        }
    })));
}

fn most_frequent<'a>(runs: &[&'a Location<'a>]) -> &'a Location<'a> {
    let mut counts = BTreeMap::<_, usize>::new();
    runs.iter()
        .for_each(|at| *counts.entry(*at).or_default() += 1);
    let most = counts.into_iter().max_by_key(|(_, count)| *count);
    most.expect("there are runs").0
}
