//! How a replica ends: by a failure, or by a stop.

use super::error::Fatal;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use world::sync::lock;

/// Any task can end the replica through this, and wait for that.
#[derive(Default)]
pub(crate) struct Lifecycle {
    /// The error that ends the replica, if it was found outside the tasks that can return one.
    broken: Mutex<Option<Fatal>>,
    broke: Notify,
    stopping: AtomicBool,
    stop: Notify,
    /// How the replica ends after a stop, if that is not with success.
    end: Mutex<Option<Fatal>>,
}

impl Lifecycle {
    /// Ends the replica with an error.
    pub(crate) fn fail(&self, error: Fatal) {
        lock(&self.broken).get_or_insert(error);
        self.broke.notify_one();
    }

    /// Resolves with the error given to [`Lifecycle::fail`].
    pub(crate) async fn failed(&self) -> Fatal {
        loop {
            if let Some(error) = lock(&self.broken).take() {
                return error;
            }
            self.broke.notified().await;
        }
    }

    /// Asks all tasks to stop. The replica then ends with `end`.
    pub(crate) fn stop_with(&self, end: Fatal) {
        *lock(&self.end) = Some(end);
        self.stop();
    }

    /// Takes what was given to [`Lifecycle::stop_with`].
    pub(crate) fn take_end(&self) -> Option<Fatal> {
        lock(&self.end).take()
    }

    /// Asks all tasks to stop.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.stop.notify_waiters();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Resolves when [`Lifecycle::stop`] was called.
    pub(crate) async fn stopped(&self) {
        loop {
            let notified = self.stop.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.is_stopping() {
                return;
            }
            notified.await;
        }
    }
}
