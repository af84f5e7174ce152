//! Which machine this process runs on.

/// A number that all processes under one kernel have in common, in whichever container, until the
/// machine starts again. `None` in simulation, and on systems other than Linux.
pub fn id() -> Option<u64> {
    if cfg!(madsim) {
        return None;
    }
    let uuid = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let digits = uuid.trim().replace('-', "");
    u64::from_str_radix(digits.get(..16)?, 16).ok()
}

/// The cores that this process may use. One in simulation.
pub fn cores() -> usize {
    match cfg!(madsim) {
        true => 1,
        false => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
    }
}

/// The name that this machine has for itself.
pub fn host_name() -> String {
    (rustix::system::uname().nodename().to_string_lossy()).to_ascii_lowercase()
}
