//! Monotonic time, and the time of day for keys that expire at one.
//!
//! In simulation every node has its own clock, which the harness can speed up, slow down or make
//! jump (`clock::inject`). Servers measure and wait through this module only, so that a node with a
//! drifting clock runs faster or slower than its peers.

mod alarm;
mod retry;

pub use alarm::Alarm;
pub use retry::Retry;
pub use tokio::time::Duration;

#[cfg(not(madsim))]
pub use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};

#[cfg(madsim)]
mod sim;
#[cfg(madsim)]
pub use sim::{Instant, Sleep, inject, sleep, sleep_until, timeout};

/// The time of day, in milliseconds since 1970. It may jump. Nothing depends on it but keys for
/// which a client has named a time of day.
#[allow(
    clippy::disallowed_methods,
    reason = "the only place that reads the time of day"
)]
pub fn unix_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as i64) + ahead_ms()
}

#[cfg(madsim)]
use sim::ahead_ms;
#[cfg(madsim)]
pub use sim::suspended;
#[cfg(madsim)]
pub(crate) use sim::true_now;

/// For how long the machine was suspended since the first call. [`now`] stands still meanwhile.
#[cfg(not(madsim))]
pub fn suspended() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    // Each of these clocks runs on during a suspension.
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;
    static FIRST: std::sync::OnceLock<(Instant, Duration)> = std::sync::OnceLock::new();
    let since_boot = Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default();
    let (began, at_first) = *FIRST.get_or_init(|| (now(), since_boot));
    since_boot.saturating_sub(at_first + began.elapsed())
}

/// By how much a fault has put the time of day ahead.
#[cfg(not(madsim))]
fn ahead_ms() -> i64 {
    0
}

/// The current time of this node's clock.
#[allow(
    clippy::disallowed_methods,
    reason = "the only place that reads the clock"
)]
pub fn now() -> Instant {
    Instant::now()
}
