//! How far faults have put the monotonic clocks ahead. A time to live may end that much earlier.

use super::us;
use crate::sim::trace::now_us;
use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

/// A time in which a clock gains evenly, and how much (µs). That of a jump is empty.
type Gain = (Range<u64>, u64);

thread_local! {
    static GAINS: RefCell<Vec<Gain>> = RefCell::default();
}

pub(super) fn forget() {
    GAINS.take();
}

/// Notes that a clock jumps ahead now.
pub fn jumps(by: Duration) {
    GAINS.with_borrow_mut(|all| all.push((now_us()..now_us(), us(by))));
}

/// Notes that a clock runs fast, or slow below 0, for some time from now on.
pub fn drifts(ppm: i64, long: Duration) {
    let gain = us(long) * ppm.max(0) as u64 / 1_000_000;
    GAINS.with_borrow_mut(|all| all.push((now_us()..now_us() + us(long), gain)));
}

/// The most that the clocks together have gained between two moments (µs).
pub fn gain(from: u64, to: u64) -> u64 {
    let within = |(time, gain): &Gain| match time.end.min(to).checked_sub(time.start.max(from)) {
        None => 0,
        Some(_) if time.is_empty() => *gain,
        Some(part) => (gain * part).div_ceil(time.end - time.start),
    };
    GAINS.with_borrow(|all| all.iter().map(within).sum())
}

/// The earliest moment at which a clock may find a time over that runs `from` one moment until it
/// is `due` (µs).
pub fn earliest(from: u64, due: u64) -> u64 {
    let (mut early, mut late) = (from.min(due), due);
    while early < late {
        let middle = early.midpoint(late);
        match middle + gain(from, middle) >= due {
            true => late = middle,
            false => early = middle + 1,
        }
    }
    late
}
