//! What this process takes of its machine, besides [memory](crate::memory). Nothing is known of it
//! in simulation, and on systems other than Linux.

use std::time::Duration;

/// Ticks in a second, as Linux reports processor time.
const TICKS: u64 = 100;

/// The processor time that all threads have used: outside of the kernel, and in it.
pub fn cpu() -> Option<(Duration, Duration)> {
    cpu_in(&own("stat")?)
}

fn cpu_in(stat: &str) -> Option<(Duration, Duration)> {
    // The name, in parentheses, may contain anything.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut time = || {
        let ticks: u64 = fields.next()?.parse().ok()?;
        Some(Duration::from_millis(ticks * 1000 / TICKS))
    };
    Some((time()?, time()?))
}

/// The most memory that was resident at any time, in bytes.
pub fn peak_memory() -> Option<u64> {
    Some(number(&own("status")?, "VmHWM:")? << 10)
}

/// The number of open files, sockets included.
pub fn open_files() -> Option<u64> {
    if cfg!(madsim) {
        return None;
    }
    Some(std::fs::read_dir("/proc/self/fd").ok()?.count() as u64)
}

/// The limit for [`open_files`].
pub fn most_open_files() -> Option<u64> {
    number(&own("limits")?, "Max open files")
}

fn own(file: &str) -> Option<String> {
    // A simulated run must not depend on it.
    if cfg!(madsim) {
        return None;
    }
    std::fs::read_to_string(format!("/proc/self/{file}")).ok()
}

/// The first number in the line that begins with `name`.
fn number(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_found_behind_any_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 250 31 0 0 20 0 1 0";
        let ms = Duration::from_millis;
        assert_eq!(cpu_in(stat), Some((ms(2500), ms(310))));
    }
}
