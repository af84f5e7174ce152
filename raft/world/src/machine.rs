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
