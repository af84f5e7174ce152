//! Locking without poisoning, tasks, and blocking work.

use crate::Boxed;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use tokio::task::JoinHandle;

#[cfg(not(madsim))]
thread_local! {
    /// On a [thread for connections](crate::threads): the runtime that has started it.
    pub(crate) static MAIN: std::cell::OnceCell<tokio::runtime::Handle> = const { std::cell::OnceCell::new() };
}

/// Locks a mutex, and ignores that another thread may have panicked while holding it. The guarded
/// data must therefore be consistent between any two statements.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    #[cfg(madsim)]
    loop {
        match mutex.try_lock() {
            Ok(guard) => return guard,
            // All of a simulation is on one thread, so only suspended work can free it.
            Err(std::sync::TryLockError::WouldBlock) if crate::interleave::finish_one() => {}
            Err(_) => break,
        }
    }
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Spawns a task. `tokio::spawn` compiles its machinery again for each type of future; behind a box
/// it does so once for each type of result.
#[track_caller]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Boxed<'static, T> = Box::pin(task);
    #[cfg(madsim)]
    let task = observed(task, std::panic::Location::caller());
    #[cfg(not(madsim))]
    if let Some(main) = MAIN.with(|main| main.get().cloned()) {
        return main.spawn(task);
    }
    tokio::spawn(task)
}

/// Tells the simulation's harness whenever a task runs.
#[cfg(madsim)]
fn observed<T>(
    mut task: Boxed<'static, T>,
    spawned_at: &'static std::panic::Location<'static>,
) -> impl Future<Output = T> {
    poll_fn(move |cx| {
        crate::observe::sink::polled(spawned_at);
        task.as_mut().poll(cx)
    })
}

/// For a future that waits long, in a task that is woken often: it is polled only when it has woken
/// the task itself. It must stay in that task.
pub fn seldom<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    struct Woken(AtomicBool, Waker);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Release);
            self.1.wake_by_ref();
        }
    }
    let (mut future, mut woken) = (Box::pin(future), None);
    poll_fn(move |cx| {
        let first = || Arc::new(Woken(AtomicBool::new(true), cx.waker().clone()));
        let woken = woken.get_or_insert_with(first);
        if !woken.0.load(Ordering::Relaxed) || !woken.0.swap(false, Ordering::Acquire) {
            return Poll::Pending;
        }
        let waker = Waker::from(woken.clone());
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
}

/// Runs a future that lets other tasks have their turn by itself.
///
/// When a task has run for long, tokio makes its locks, channels and sockets seem busy, and wakes
/// them in reverse. Futures that were polled one after the other then queue in another order.
#[cfg(not(madsim))]
pub fn uninterrupted<F: Future>(future: F) -> impl Future<Output = F::Output> {
    tokio::task::coop::unconstrained(future)
}

/// The simulation interrupts no task.
#[cfg(madsim)]
pub fn uninterrupted<F: Future>(future: F) -> impl Future<Output = F::Output> {
    future
}

/// Runs blocking work on a thread of the blocking pool.
#[cfg(not(madsim))]
pub async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Without their types, for the same reason as in `spawn`.
    type Done = Box<dyn std::any::Any + Send>;
    fn start(work: Box<dyn FnOnce() -> Done + Send>) -> JoinHandle<Done> {
        tokio::task::spawn_blocking(work)
    }
    let done = joined(start(Box::new(move || Box::new(work())))).await;
    *done.downcast().expect("the type that `work` returns")
}

/// Like [`aside`] for work that mostly waits and allocates little, of which dozens run at a time.
/// It has a pool of its own. The allocator keeps memory for each thread that has once needed much,
/// so the other pool has to stay small.
#[cfg(not(madsim))]
pub(crate) async fn aside_waiting<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    use tokio::runtime::{Builder, Runtime};
    // Nothing drives this runtime, and without I/O or timers nothing of it can fail.
    static POOL: std::sync::LazyLock<Runtime> = std::sync::LazyLock::new(|| {
        let built = Builder::new_current_thread().thread_name("reader").build();
        built.expect("a runtime without drivers")
    });
    joined(POOL.spawn_blocking(work)).await
}

#[cfg(madsim)]
pub(crate) use aside as aside_waiting;

/// The result of blocking work. Its panic goes on here.
#[cfg(not(madsim))]
async fn joined<T>(work: JoinHandle<T>) -> T {
    match work.await {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // Cancelled before it started: the runtime is shutting down and polls nobody again.
            Err(_) => std::future::pending().await,
        },
    }
}

/// Lets the drawn time pass that a computation takes on another thread.
#[cfg(madsim)]
fn computation() -> tokio::time::Sleep {
    /// Long enough for a few round trips of other tasks.
    const LONGEST: std::time::Duration = std::time::Duration::from_millis(10);
    tokio::time::sleep(crate::observe::up_to(LONGEST))
}

/// The simulation has one thread, so the work runs inline, after other tasks have run for a drawn
/// time.
#[cfg(madsim)]
pub async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    computation().await;
    work()
}

/// Like [`aside`], on one of a few threads. The allocator keeps memory for each thread, and a crowd
/// of long requests would start hundreds.
#[cfg(not(madsim))]
async fn in_turn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    static THREADS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(8);
    // A task stands in line for it. The caller may be apart itself, and need a turn to be polled.
    let (granted, ran) = tokio::sync::oneshot::channel();
    spawn(async move {
        let _turn = THREADS.acquire().await;
        let caught = move || std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        let _ = granted.send(aside(caught).await);
    });
    match ran.await {
        Ok(done) => done.unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}

/// Runs a future that may compute for long between its waits. Once it `is_long`, it is polled on
/// threads of the blocking pool, so other tasks do not wait for it.
#[cfg(not(madsim))]
pub async fn apart<T: Send + 'static>(
    mut future: Boxed<'static, T>,
    is_long: impl Fn() -> bool,
) -> T {
    struct Woken(tokio::sync::Notify);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.notify_one();
        }
    }
    let short = poll_fn(|cx| match is_long() {
        true => Poll::Ready(None),
        false => future.as_mut().poll(cx).map(Some),
    });
    if let Some(done) = short.await {
        return done;
    }
    let woken = Arc::new(Woken(tokio::sync::Notify::new()));
    loop {
        let waker = Waker::from(woken.clone());
        let poll = move || match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(done) => Ok(done),
            Poll::Pending => Err(future),
        };
        match in_turn(poll).await {
            Ok(done) => return done,
            Err(rest) => future = rest,
        }
        woken.0.notified().await;
    }
}

/// Like [`apart`], for a future that is long only now and then. `is_long` is read before each poll.
#[cfg(not(madsim))]
pub async fn apart_while<T: Send + 'static>(
    mut future: Boxed<'static, T>,
    is_long: &AtomicBool,
) -> T {
    /// A waker from before it was long may fire unnoticed while a thread polls it.
    const AGAIN: std::time::Duration = std::time::Duration::from_millis(100);
    struct Woken(AtomicBool, Waker);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Release);
            self.1.wake_by_ref();
        }
    }
    loop {
        let short = poll_fn(|cx| {
            if !is_long.load(Ordering::Relaxed) {
                return future.as_mut().poll(cx).map(Ok);
            }
            Poll::Ready(Err(Arc::new(Woken(false.into(), cx.waker().clone()))))
        });
        let woken = match short.await {
            Ok(done) => return done,
            Err(woken) => woken,
        };
        let waker = Waker::from(woken.clone());
        let poll = move || match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(done) => Ok(done),
            Poll::Pending => Err(future),
        };
        future = match Box::pin(in_turn(poll)).await {
            Ok(done) => return done,
            Err(rest) => rest,
        };
        let mut has_waited = woken.0.load(Ordering::Acquire) || !is_long.load(Ordering::Relaxed);
        let wait = poll_fn(|_| match std::mem::replace(&mut has_waited, true) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        });
        let _ = Box::pin(crate::clock::timeout(AGAIN, wait)).await;
    }
}

/// See [`apart`].
#[cfg(madsim)]
pub async fn apart_while<T: Send + 'static>(future: Boxed<'static, T>, is_long: &AtomicBool) -> T {
    apart(future, || is_long.load(Ordering::Relaxed)).await
}

/// The simulation has one thread. Once the future `is_long`, some of its polls take a drawn time,
/// in which other tasks run.
#[cfg(madsim)]
pub async fn apart<T: Send + 'static>(
    mut future: Boxed<'static, T>,
    is_long: impl Fn() -> bool,
) -> T {
    /// Most polls only pass a reply on, and are far shorter than the simulation's shortest sleep.
    const COMPUTES_ONE_IN: u64 = 8;
    let mut computing = None;
    poll_fn(move |cx| {
        let computes = || crate::random::random_u64().is_multiple_of(COMPUTES_ONE_IN);
        if computing.is_none() && is_long() && computes() {
            computing = Some(Box::pin(computation()));
        }
        if let Some(time) = &mut computing {
            std::task::ready!(time.as_mut().poll(cx));
            computing = None;
        }
        future.as_mut().poll(cx)
    })
    .await
}

#[cfg(all(test, madsim))]
mod tests {
    use super::*;

    /// Whether a future is ready at its first poll.
    fn is_instant(future: impl Future) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        std::pin::pin!(future).poll(&mut context).is_ready()
    }

    #[madsim::test]
    async fn computation_on_another_thread_takes_simulated_time() {
        assert!(!is_instant(aside(|| ())));
        assert_eq!(aside(|| 7).await, 7);
        let seven = |is_long| apart(Box::pin(async { 7 }), move || is_long);
        assert!((0..500).all(|_| is_instant(seven(false))));
        assert!(!(0..500).all(|_| is_instant(seven(true))));
        for _ in 0..100 {
            assert_eq!(seven(true).await, 7);
        }
    }
}
