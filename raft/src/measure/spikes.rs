//! Remembers when something took longer than a threshold, as Redis's latency monitor does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use world::clock::unix_ms;
use world::sync::lock;

/// Spikes that are kept of each event. Beyond it, the oldest is dropped.
const KEPT: usize = 160;

/// The longest time that an event took within one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spike {
    /// That second, since 1970.
    pub unix_s: i64,
    /// The time in milliseconds.
    pub ms: u64,
}

/// The spikes of one event.
#[derive(Clone, Debug, Default)]
pub struct SpikeHistory {
    /// The latest ones, the oldest first.
    pub spikes: VecDeque<Spike>,
    /// The longest of all, in milliseconds.
    pub max_ms: u64,
}

/// The spikes of all events.
#[derive(Default)]
pub struct Spikes {
    threshold_ms: AtomicU64,
    events: Mutex<BTreeMap<&'static str, SpikeHistory>>,
}

impl Spikes {
    /// The milliseconds from which something is a spike. With 0, as at the start, nothing is.
    pub fn threshold_ms(&self) -> u64 {
        self.threshold_ms.load(Ordering::Relaxed)
    }

    /// Sets [`Spikes::threshold_ms`].
    pub fn set_threshold_ms(&self, ms: u64) {
        self.threshold_ms.store(ms, Ordering::Relaxed);
    }

    /// Takes in how long an event took.
    pub fn note(&self, event: &'static str, took: Duration) {
        let threshold = self.threshold_ms();
        if threshold > 0 && took >= Duration::from_millis(threshold) {
            let (unix_s, ms) = (unix_ms() / 1000, took.as_millis() as u64);
            self.add(event, Spike { unix_s, ms });
        }
    }

    fn add(&self, event: &'static str, spike: Spike) {
        let mut events = lock(&self.events);
        let history = events.entry(event).or_default();
        history.max_ms = history.max_ms.max(spike.ms);
        match history.spikes.back_mut() {
            Some(last) if last.unix_s == spike.unix_s => last.ms = last.ms.max(spike.ms),
            _ => history.spikes.push_back(spike),
        }
        if history.spikes.len() > KEPT {
            history.spikes.pop_front();
        }
    }

    /// The events that have spikes.
    pub fn all(&self) -> BTreeMap<&'static str, SpikeHistory> {
        lock(&self.events).clone()
    }

    /// Forgets the events whose names match, and returns their number.
    pub fn forget(&self, matches: impl Fn(&str) -> bool) -> usize {
        let mut events = lock(&self.events);
        let before = events.len();
        events.retain(|event, _| !matches(event));
        before - events.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_second_keeps_its_longest_and_old_seconds_go() {
        let spikes = Spikes::default();
        for (unix_s, ms) in [(0, 900)].into_iter().chain((1..=200).map(|s| (s, 5))) {
            spikes.add("flush", Spike { unix_s, ms });
            spikes.add("flush", Spike { unix_s, ms: 2 });
        }
        let history = &spikes.all()["flush"];
        assert_eq!((history.spikes.len(), history.max_ms), (KEPT, 900));
        assert_eq!(history.spikes[0], Spike { unix_s: 41, ms: 5 });
    }
}
