//! The memory that a server may use, and what its allocator has to know about that.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// Milliseconds for which mimalloc keeps memory that was freed: 1000 by default. With long values
/// that is a third of what a small server has.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// With less memory than this, in bytes, what is freed goes back to the system at once.
const TIGHT: u64 = 1 << 30;

/// The memory in bytes that this server may use: `given` by `--memory`, or else the container's
/// limit or the machine's memory. Where neither can be known, there is no limit.
pub fn memory(given: Option<u64>) -> u64 {
    let available = world::memory::available().unwrap_or(u64::MAX);
    if given.is_some_and(|given| given > available) {
        let mib = available >> 20;
        tracing::warn!("--memory is more than the {mib} MiB that this machine or container has");
    }
    given.unwrap_or(available)
}

/// With little [`memory`], makes the allocator keep none that is free. Call it before anything else
/// is done: mimalloc reads its options from the environment before `main`, and has no safe way to
/// change them, so the program replaces itself with itself. Its id and its streams stay.
pub fn tune_allocator(given: Option<u64>) {
    let is_tight = given
        .or_else(world::memory::available)
        .is_some_and(|memory| memory < TIGHT);
    if !is_tight || std::env::var_os(PURGE_DELAY).is_some() {
        return;
    }
    let mut args = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), args.next()) {
        let mut again = Command::new(program);
        // It returns only if it fails. The server then runs with the default.
        world::signal::exec(again.arg0(name).args(args).env(PURGE_DELAY, "0"));
    }
}
