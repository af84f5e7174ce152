//! The feature level of the cluster, as one process knows it. The level says which features all
//! servers support, so that none is used too early during a rolling upgrade.
//!
//! A server's Redis ports translate commands into operations by this one value, and every engine
//! chooses routes by it.

use ctrler_client::level::LOWEST_SERVED;
use std::convert::Infallible;
use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::sleep;

/// The pause between two polls of the controllers.
const POLL: Duration = Duration::from_millis(500);

/// A lower bound of the cluster's feature level. A server polls the controllers for it. A client
/// asks them only when a request depends on a higher level than it knows of.
pub struct ClusterLevel {
    /// The highest level that the controllers have reported, or 0 before their first answer.
    reported: AtomicU32,
    /// Wakes [`ClusterLevel::until_known`] when a level is reported.
    on_report: Notify,
    own_group: Box<dyn Fn() -> u32 + Send + Sync>,
    ctrlers: ctrler_client::Client,
}

impl fmt::Debug for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterLevel").field(&self.get()).finish()
    }
}

impl ClusterLevel {
    /// Creates a view that has not asked the controllers yet. `own_group` returns the level of the
    /// group that this process is a member of, or else 0.
    pub fn new(
        ctrlers: ctrler_client::Client,
        own_group: impl Fn() -> u32 + Send + Sync + 'static,
    ) -> ClusterLevel {
        ClusterLevel {
            reported: AtomicU32::new(0),
            on_report: Notify::new(),
            own_group: Box::new(own_group),
            ctrlers,
        }
    }

    /// Returns a level that the cluster has reached. No group is ahead of the cluster, so the level
    /// of a server's own group counts too, and that is known even while the controllers are down.
    pub fn get(&self) -> u32 {
        let known = self.reported.load(Relaxed).max((self.own_group)());
        known.max(LOWEST_SERVED)
    }

    /// Whether the cluster is known to have a level, or the controllers confirm that within
    /// `timeout`.
    pub(crate) async fn has_reached(&self, level: u32, timeout: Duration) -> bool {
        self.get() >= level
            || self
                .ask(timeout)
                .await
                .is_some_and(|reported| reported >= level)
    }

    /// Waits until the controllers have answered, or [`ClusterLevel::follow`] has found that there
    /// is no higher level to learn of.
    pub async fn until_known(&self) {
        while let notified = self.on_report.notified()
            && self.reported.load(Relaxed) == 0
        {
            notified.await;
        }
    }

    /// Whether the controllers confirm within `timeout` that the cluster is still below a level.
    pub async fn is_still_below(&self, level: u32, timeout: Duration) -> bool {
        self.get() < level
            && self
                .ask(timeout)
                .await
                .is_some_and(|reported| reported < level)
    }

    /// Polls the controllers until the cluster has the `highest` level that this program supports.
    /// The future never completes.
    pub async fn follow(&self, highest: u32) -> Infallible {
        while self.get() < highest {
            self.ask(4 * POLL).await;
            sleep(POLL).await;
        }
        self.learn(highest);
        std::future::pending().await
    }

    /// Asks the controllers once, and records their answer. `None` if they report no level in time.
    async fn ask(&self, timeout: Duration) -> Option<u32> {
        let level = self.ctrlers.level(timeout).await.ok()??;
        self.learn(level);
        Some(level)
    }

    fn learn(&self, level: u32) {
        self.reported.fetch_max(level, Relaxed);
        self.on_report.notify_waiters();
    }
}
