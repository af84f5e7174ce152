//! Waiting in line for capacity, first come, first served.

use std::future::Future;
use tokio::sync::Mutex;

/// Lets futures through one at a time, in the order of their first poll.
///
/// Tokio's semaphores and channels do not keep that order by themselves. A waiter that was granted
/// capacity continues only when its task is polled again. Until then others can overtake it:
/// - a newcomer that finds capacity left;
/// - when a task has used up its cooperative budget (128 operations per poll), futures of that task
///   that were deferred later: they hold their capacity already and are woken in reverse order.
#[derive(Debug, Default)]
pub struct FairGate(Mutex<()>);

impl FairGate {
    /// Whether all earlier callers are through. Who goes ahead without the gate then overtakes
    /// nobody.
    pub fn is_clear(&self) -> bool {
        self.0.try_lock().is_ok()
    }

    /// Runs `enter` after all earlier callers are through. Dropping the future gives up its place
    /// or its turn.
    ///
    /// The wait is exempt from tokio's cooperative budget: a task that lets many futures through
    /// need not be woken for each. The future whose turn it is must be polled to its end or
    /// dropped, because all others wait behind it.
    pub async fn pass<T>(&self, enter: impl Future<Output = T>) -> T {
        // Tokio's mutex hands the lock to the next in line: it is never free while somebody waits.
        let in_turn = async {
            let _turn = self.0.lock().await;
            enter.await
        };
        unbudgeted(in_turn).await
    }
}

#[cfg(not(madsim))]
fn unbudgeted<F: Future>(future: F) -> impl Future<Output = F::Output> {
    tokio::task::unconstrained(future)
}

/// Simulated tasks have no cooperative budget.
#[cfg(madsim)]
fn unbudgeted<F: Future>(future: F) -> impl Future<Output = F::Output> {
    future
}
