//! How long one attempt may take, and how long to pause before the next.

use std::time::Duration;

/// First and longest pause between two attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(4), Duration::from_millis(128));
/// First and longest time for one attempt. The time doubles with each failure in a row. Only a
/// server that hangs or is cut off costs the whole time: a closed connection fails at once.
const ATTEMPT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));
/// Failures of so long ago say nothing about the next attempt.
pub const MEMORY: Duration = ATTEMPT.1;
/// A large request gets one more second per this number of bytes.
const ATTEMPT_BYTES_PER_SEC: usize = 1 << 20;

/// The time for one attempt with a request of `bytes`, after this number of failures in a row.
pub fn attempt_deadline(bytes: usize, failures: u32) -> Duration {
    let grown = ATTEMPT.0 * (1 << failures.min(3));
    grown.min(ATTEMPT.1) + Duration::from_secs((bytes / ATTEMPT_BYTES_PER_SEC) as u64)
}

/// The pause after this number of failures in a row. It doubles with each failure. Half of it is
/// random, so that clients which failed together do not retry together.
pub fn backoff(failures: u32) -> Duration {
    let full = (BACKOFF.0 * (1 << (failures.clamp(1, 6) - 1))).min(BACKOFF.1);
    let micros = full.as_micros() as u64;
    Duration::from_micros(micros / 2 + world::random::random_u64() % (micros / 2 + 1))
}
