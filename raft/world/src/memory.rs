//! The memory that this process uses, and may use.

use crate::clock::{Duration, Instant, now};
use crate::sync::lock;
use std::sync::Mutex;

/// Memory of the machine in bytes, or the container's limit when that is lower. `None` when it
/// cannot be known (in simulation, and on systems other than Linux).
pub fn available() -> Option<u64> {
    read()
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

#[cfg(all(target_os = "linux", not(madsim)))]
fn read() -> Option<u64> {
    use std::fs::read_to_string;
    let number = |path: String| read_to_string(path).ok()?.trim().parse::<u64>().ok();
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = control_groups(&groups).into_iter().filter_map(number);
    let machine = total(&read_to_string("/proc/meminfo").unwrap_or_default());
    limits.chain(machine).min()
}

#[cfg(not(all(target_os = "linux", not(madsim))))]
fn read() -> Option<u64> {
    None
}

/// The files that may hold memory limits for this process: those of the control groups in `text`
/// (the content of `/proc/self/cgroup`, version 1 or 2) and of all their ancestors.
///
/// Inside a container the paths may refer to the host's hierarchy. Files that do not exist set no
/// limit, and the root's file is always included.
#[cfg(all(target_os = "linux", not(madsim)))]
fn control_groups(text: &str) -> Vec<String> {
    let mut files = Vec::new();
    for line in text.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else {
            continue;
        };
        let (root, name) = if controllers.is_empty() {
            ("/sys/fs/cgroup", "memory.max")
        } else if controllers.split(',').any(|name| name == "memory") {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        } else {
            continue;
        };
        let mut path = path.trim_end_matches('/');
        loop {
            files.push(format!("{root}{path}/{name}"));
            match path.rfind('/') {
                Some(end) => path = &path[..end],
                None => break,
            }
        }
    }
    files
}

/// The machine's memory in bytes, from the content of `/proc/meminfo`.
#[cfg(all(target_os = "linux", not(madsim)))]
fn total(text: &str) -> Option<u64> {
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(all(test, target_os = "linux", not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn limits_of_all_enclosing_control_groups_count() {
        let both = "4:cpu,memory:/docker/ab\n3:pids:/x\n0::/a.slice/b\n";
        let expected = [
            "/sys/fs/cgroup/memory/docker/ab/memory.limit_in_bytes",
            "/sys/fs/cgroup/memory/docker/memory.limit_in_bytes",
            "/sys/fs/cgroup/memory/memory.limit_in_bytes",
            "/sys/fs/cgroup/a.slice/b/memory.max",
            "/sys/fs/cgroup/a.slice/memory.max",
            "/sys/fs/cgroup/memory.max",
        ];
        assert_eq!(control_groups(both), expected);
        assert_eq!(control_groups("0::/\n"), ["/sys/fs/cgroup/memory.max"]);
        assert!(control_groups("garbage\n1\n").is_empty());
    }

    #[test]
    fn the_total_memory_of_the_machine_is_parsed() {
        let text = "MemTotal:       24637576 kB\nMemFree:  1 kB\n";
        assert_eq!(total(text), Some(24_637_576 * 1024));
        assert_eq!(total("MemTotal: much\n"), None);
        assert!(available().is_some_and(|bytes| bytes > 1 << 20));
    }
}
