//! The timeout of one attempt, and the exponential backoff before the next. The router applies both
//! to every request.

use std::time::Duration;

/// The pause after the first failure.
const FIRST_BACKOFF: Duration = Duration::from_millis(4);
/// The longest pause between two attempts.
const LONGEST_BACKOFF: Duration = Duration::from_millis(128);
/// The time for a first attempt. It doubles with each failure in a row. Only a server that hangs or
/// is cut off costs the whole time: a closed connection fails at once.
const FIRST_ATTEMPT: Duration = Duration::from_secs(1);
/// The longest time for one attempt with a small request.
const LONGEST_ATTEMPT: Duration = Duration::from_secs(8);
/// Failures of so long ago say nothing about the next attempt.
pub const MEMORY: Duration = LONGEST_ATTEMPT;
/// A large request gets one more second per this number of bytes.
const ATTEMPT_BYTES_PER_SEC: usize = 1 << 20;

/// The time for one attempt with a request of `bytes`, after this number of failures in a row.
pub fn attempt_deadline(bytes: usize, failures: u32) -> Duration {
    let grown = FIRST_ATTEMPT * (1 << failures.min(3));
    grown.min(LONGEST_ATTEMPT) + Duration::from_secs((bytes / ATTEMPT_BYTES_PER_SEC) as u64)
}

/// The pause after this number of failures in a row. It doubles with each failure. Half of it is
/// random, so that clients which failed together do not retry together.
pub fn backoff(failures: u32) -> Duration {
    let full = (FIRST_BACKOFF * (1 << (failures.clamp(1, 6) - 1))).min(LONGEST_BACKOFF);
    let micros = full.as_micros() as u64;
    Duration::from_micros(micros / 2 + world::random::random_u64() % (micros / 2 + 1))
}
