//! Lets tasks and users wait for progress of the replica.

use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// A number that grows whenever something was applied, or the role changed. It is never 0.
pub(crate) struct Version {
    version: AtomicU64,
    changed: Notify,
}

impl Version {
    pub(crate) fn new() -> Version {
        Version {
            version: AtomicU64::new(1),
            changed: Notify::new(),
        }
    }

    /// Wakes those who wait in [`Version::changed`]: something was applied, or the role changed.
    pub(crate) fn bump(&self) {
        self.version.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    /// Waits until the version differs from `seen`, and returns it.
    pub(crate) async fn changed(&self, seen: u64) -> u64 {
        loop {
            let notified = self.changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            let version = self.version.load(Ordering::Relaxed);
            if version != seen {
                return version;
            }
            notified.await;
        }
    }
}
