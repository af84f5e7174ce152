//! Panics that a caller expects and turns into errors. Every other panic ends a server's process.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Runs foreign code that may panic on bad input. The error is the panic's message. What `work` has
/// touched may be left in any state then.
pub fn contain<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    let outer = CONTAINED.replace(true);
    let ended = catch_unwind(AssertUnwindSafe(work));
    CONTAINED.set(outer);
    ended.map_err(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic.downcast_ref::<&str>().unwrap_or(&"").to_string(),
    })
}

/// Whether this thread runs inside [`contain`]. For panic hooks.
pub fn is_contained() -> bool {
    CONTAINED.get()
}
