//! How far a lane is behind its master, from samples of the offsets of both. Pure.

use std::collections::VecDeque;
use std::time::Duration;

/// The time over which rates are taken.
const WINDOW: Duration = Duration::from_secs(10);
/// Most samples that are not applied yet. Beyond, every other one is dropped.
const SAMPLES: usize = 4096;

/// What a lane is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// It has no master.
    #[default]
    Connecting,
    /// It gets a copy, of which it has so many bytes.
    Receiving(u64),
    /// It writes that into the cluster: the bytes that it has read, and all.
    Loading(u64, u64),
    /// It applies commands.
    Following,
}

/// How far a lane is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Progress {
    /// The address of its master, or of the last one.
    pub master: String,
    /// What it is doing.
    pub phase: Phase,
    /// Bytes of commands that the master has, and the cluster lacks.
    pub bytes: u64,
    /// The age of the oldest of them.
    pub time: Duration,
    /// By how many those bytes have lately grown in a second.
    pub trend: i64,
    /// How long the master keeps a command, while it gets any. A longer break needs a new copy.
    pub backlog: Option<Duration>,
}

impl Progress {
    /// Whether the master writes faster than the cluster does.
    pub fn is_losing(&self) -> bool {
        self.phase == Phase::Following && self.time >= WINDOW && self.trend > 0
    }
}

#[derive(Default)]
pub(super) struct Lag {
    /// When the master had which offset, of those that are not applied.
    ahead: VecDeque<(Duration, u64)>,
    /// The same for the last window, with the bytes of lag.
    recent: VecDeque<(Duration, u64, u64)>,
}

impl Lag {
    /// Takes in the offsets at some time, and the size of the master's backlog.
    pub fn sample(&mut self, time: Duration, offset: u64, applied: u64, backlog: u64) -> Progress {
        if self.recent.back().is_some_and(|last| last.1 > offset) {
            *self = Lag::default();
        }
        if self.ahead.len() >= SAMPLES {
            self.ahead = self.ahead.iter().copied().step_by(2).collect();
        }
        self.ahead.push_back((time, offset));
        self.ahead.retain(|(_, offset)| *offset > applied);
        let bytes = offset.saturating_sub(applied);
        self.recent.push_back((time, offset, bytes));
        self.recent.retain(|(then, ..)| time - *then <= WINDOW);
        let (then, earlier, lag) = self.recent[0];
        let seconds = (time - then).as_secs_f64().max(0.001);
        let lasts = backlog as f64 * seconds / (offset - earlier) as f64;
        Progress {
            bytes,
            time: self
                .ahead
                .front()
                .map_or(Duration::ZERO, |(then, _)| time - *then),
            trend: ((bytes as f64 - lag as f64) / seconds) as i64,
            backlog: Duration::try_from_secs_f64(lasts).ok(),
            ..Progress::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(seconds: u64, written: u64, applied: u64) -> Progress {
        let mut lag = Lag::default();
        let sample = |at| lag.sample(Duration::from_secs(at), written * at, applied * at, 3000);
        let last = Vec::from_iter((0..=seconds).map(sample))
            .pop()
            .expect("a sample");
        Progress {
            phase: Phase::Following,
            ..last
        }
    }

    #[test]
    fn a_lane_that_applies_half_of_what_comes_is_losing() {
        let slow = after(60, 1000, 500);
        assert_eq!(
            (slow.bytes, slow.time.as_secs(), slow.trend),
            (30_000, 29, 500)
        );
        assert_eq!(slow.backlog, Some(Duration::from_secs(3)));
        assert!(slow.is_losing() && !after(5, 1000, 500).is_losing());
        assert_eq!(after(60, 1000, 1000).time, Duration::ZERO);
        assert_eq!(after(60, 0, 0).backlog, None);
    }
}
