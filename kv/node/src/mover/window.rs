//! How many answers with rows are fetched at a time, and how many are committed at a time.
//!
//! Each of the two stages has a window, which all shards share. It follows the time that an answer
//! takes in its stage. While that stays the least time seen, the window doubles in each round trip.
//! When a queue forms on a link, at a disk or in `apply`, the time rises, and the window stops
//! where the queue takes as long as that least time, or [`MAX_QUEUE`]. Clients wait in the same
//! queues. So the windows are wide between zones, and have one or two places on one machine.

use ctrler_client::config::GroupId;
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// The longest queue that a window is widened for.
const MAX_QUEUE: Duration = Duration::from_millis(100);
/// With this many answers in all windows, a shard fetches only one at a time. An answer has at
/// most a chunk and a half.
const MAX_ANSWERS: usize = 32;
/// A window that was not used for this long begins anew, because leaders may have changed.
const FORGOTTEN: Duration = Duration::from_secs(1);

/// What is being done with an answer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// The answer is fetched from this group, or waits to be committed.
    Fetch(GroupId),
    Commit,
}

struct Window {
    size: usize,
    /// The number of answers that have a place in the window.
    taken: usize,
    /// The number of answers in the window that have not yet arrived, or are not yet committed.
    busy: usize,
    /// The least time that an answer has taken.
    least: Duration,
    used: Instant,
}

impl Window {
    /// Takes in the `time` of an answer that was the last of `busy` ones.
    fn resize(&mut self, busy: usize, time: Duration) {
        let time = time.max(Duration::from_micros(1));
        self.least = self.least.min(time);
        let allowed = self.least + self.least.min(MAX_QUEUE);
        let size = (busy as f64 * allowed.div_duration_f64(time)).round() as usize;
        self.size = size.clamp(1, Threshold::AnswerChunks.get());
    }
}

/// The windows of one mover. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Windows(Arc<Mutex<BTreeMap<Stage, Window>>>);

/// A place in a window. It is free again when dropped.
pub(super) struct Place {
    windows: Windows,
    stage: Stage,
    /// When it was taken, and the busy places then, itself included. `None`: it is finished.
    began: Option<(Instant, usize)>,
}

impl Windows {
    /// Takes a place, if there is one. A shard that `has_none` in this stage always gets one, so no
    /// shard waits for another.
    pub(super) fn enter(&self, stage: Stage, has_none: bool) -> Option<Place> {
        let (mut windows, now) = (lock(&self.0), now());
        windows.retain(|_, window| window.taken > 0 || now < window.used + FORGOTTEN);
        let all: usize = windows.values().map(|window| window.taken).sum();
        let window = windows.entry(stage).or_insert(Window {
            size: 1,
            taken: 0,
            busy: 0,
            least: Duration::MAX,
            used: now,
        });
        let has_memory = stage == Stage::Commit || all < MAX_ANSWERS;
        let has_place = has_memory && window.taken < window.size;
        if !has_none && !has_place {
            return None;
        }
        (window.taken, window.busy, window.used) = (window.taken + 1, window.busy + 1, now);
        Some(Place {
            windows: self.clone(),
            stage,
            began: Some((now, window.busy)),
        })
    }
}

impl Place {
    /// Takes in that the answer has arrived, or is committed. If it `is_typical`, its time sets the
    /// size of the window.
    pub(super) fn finish(&mut self, is_typical: bool) {
        if let Some((since, busy)) = self.began.take()
            && let Some(window) = lock(&self.windows.0).get_mut(&self.stage)
        {
            window.busy -= 1;
            if is_typical {
                window.resize(busy, now().saturating_duration_since(since));
            }
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.finish(false);
        if let Some(window) = lock(&self.windows.0).get_mut(&self.stage) {
            window.taken -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of a window that is kept full, on a path with this round trip and this time for
    /// each answer, in milliseconds.
    fn sizes(round_trip: u64, each: u64) -> [usize; 5] {
        let mut window = Window {
            size: 1,
            taken: 0,
            busy: 0,
            least: Duration::MAX,
            used: now(),
        };
        [(); 5].map(|()| {
            let time = (round_trip + each).max(each * window.size as u64);
            window.resize(window.size, Duration::from_millis(time));
            window.size
        })
    }

    #[test]
    fn a_window_is_wide_only_where_that_makes_no_long_queue() {
        assert_eq!(sizes(40, 1), [2, 4, 8, 16, 16]);
        assert_eq!(sizes(20, 10), [2, 4, 6, 6, 6]);
        assert_eq!(sizes(0, 3), [2; 5]);
        assert_eq!(sizes(20, 240), [1; 5]);
    }

    #[test]
    fn all_groups_together_fetch_a_limited_number_and_no_shard_starves() {
        let (windows, mut places) = (Windows::default(), Vec::new());
        for stage in (1..=4).map(Stage::Fetch) {
            places.push(windows.enter(stage, true).expect("the first"));
            lock(&windows.0).get_mut(&stage).expect("in use").size = 16;
            places.extend(std::iter::from_fn(|| windows.enter(stage, false)));
        }
        assert_eq!(places.len(), MAX_ANSWERS + 2);
        places.drain(..3);
        assert!(windows.enter(Stage::Fetch(4), false).is_some());
    }
}
