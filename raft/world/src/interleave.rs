//! Lets other tasks of a simulation run in the middle of blocking work, as they do beside a thread.
//!
//! The work runs as a coroutine on the simulation's thread, so it stays deterministic. It may be
//! suspended wherever it calls [`may_pause`].

use generator::{Generator, Gn};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

/// The stack of a coroutine, in words.
const STACK: usize = 128 << 10;
/// How often work is suspended at most.
const PAUSES: u32 = 3;

thread_local! {
    static SUSPENDED: RefCell<BTreeMap<u64, Generator<'static, (), ()>>> = RefCell::default();
    static NEXT: Cell<u64> = const { Cell::new(0) };
    /// The calls of [`may_pause`] that the running work passes. `None`: all, or none runs.
    static PASSES: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Work that has begun. As on a thread, it runs to its end even if nobody waits for that.
struct Begun(u64);

impl Drop for Begun {
    fn drop(&mut self) {
        match std::thread::panicking() {
            true => std::mem::forget(SUSPENDED.take()),
            false => _ = resume(self.0, None),
        }
    }
}

/// Runs work in a few pieces, with pauses of at most `time` together.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
    time: Duration,
) -> T {
    let (sender, result) = mpsc::channel();
    let begun = begin(Box::new(move || _ = sender.send(work())));
    for _ in 0..PAUSES {
        let random = crate::random::random_u64();
        if resume(
            begun.0,
            Some(random % [2, 4, 16][(random >> 32) as usize % 3]),
        ) {
            break;
        }
        crate::mark!("disk: other tasks run in the middle of a job");
        tokio::time::sleep(time / PAUSES).await;
    }
    drop(begun);
    result.try_recv().expect("the work has ended")
}

fn begin(work: Box<dyn FnOnce() + Send>) -> Begun {
    let number = NEXT.replace(NEXT.get() + 1);
    SUSPENDED.with_borrow_mut(|all| all.insert(number, Gn::new_opt(STACK, work)));
    Begun(number)
}

/// Lets work go on. Returns whether it has ended.
fn resume(number: u64, passes: Option<u64>) -> bool {
    let Some(mut work) = SUSPENDED.with_borrow_mut(|all| all.remove(&number)) else {
        return true;
    };
    let outer = PASSES.replace(passes);
    work.resume();
    PASSES.set(outer);
    let has_ended = work.is_done();
    if !has_ended {
        SUSPENDED.with_borrow_mut(|all| all.insert(number, work));
    }
    has_ended
}

/// A place at which the running work may be suspended.
pub(crate) fn may_pause() {
    match PASSES.get() {
        #[expect(
            deprecated,
            reason = "its successor needs a handle at every such place"
        )]
        Some(0) => generator::yield_with(()),
        passes => PASSES.set(passes.map(|passes| passes - 1)),
    }
}

/// Runs the oldest suspended work to its end, for somebody who needs a lock that it may hold.
/// Returns whether there was any.
pub(crate) fn finish_one() -> bool {
    let oldest = SUSPENDED.with_borrow(|all| all.keys().next().copied());
    oldest.is_some_and(|number| resume(number, None))
}
