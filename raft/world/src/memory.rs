//! The memory that this process uses, and may use.

#[cfg(all(target_os = "linux", not(madsim)))]
mod limits;

use crate::clock::{Duration, Instant, now};
use crate::sync::lock;
use std::sync::Mutex;

/// Memory of the machine in bytes, or the limit of the container or the process when that is lower.
/// `None` when it cannot be known (in simulation, and on systems other than Linux).
pub fn available() -> Option<u64> {
    #[cfg(all(target_os = "linux", not(madsim)))]
    {
        limits::lowest()
    }
    #[cfg(not(all(target_os = "linux", not(madsim))))]
    None
}

/// Whether the process has reached a given size, by a measurement that is at most 10 ms old.
pub(crate) struct Watermark {
    bytes: u64,
    measured: Mutex<Option<(Instant, bool)>>,
}

impl Watermark {
    const MAX_AGE: Duration = Duration::from_millis(10);

    pub(crate) fn new(bytes: u64) -> Watermark {
        let measured = Mutex::default();
        Watermark { bytes, measured }
    }

    pub(crate) fn is_reached(&self) -> bool {
        if self.bytes == u64::MAX {
            return false;
        }
        let mut measured = lock(&self.measured);
        measured.take_if(|(at, _)| at.elapsed() > Self::MAX_AGE);
        let measure = || (now(), anonymous().is_some_and(|has| has >= self.bytes));
        measured.get_or_insert_with(measure).1
    }
}

/// Resident memory of this process in bytes. `None` where [`available`] is.
pub fn resident() -> Option<u64> {
    status("VmRSS:")
}

/// The part of that which no file backs, so that the system cannot take it back.
pub fn anonymous() -> Option<u64> {
    status("RssAnon:")
}

fn status(field: &str) -> Option<u64> {
    // A simulated run must not depend on it.
    if cfg!(madsim) {
        return None;
    }
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}
