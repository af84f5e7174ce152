//! The feature level of the cluster, as one process knows it. A server's ports make operations of
//! commands by this one value, and every engine chooses routes by it.

use ctrler_client::level::LOWEST_SERVED;
use std::convert::Infallible;
use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::sleep;

/// The pause between two questions to the controllers.
const POLL: Duration = Duration::from_millis(500);

/// What is known of the level. A server follows it all the time. A client asks only when a request
/// depends on a level that it has not heard of.
pub struct ClusterLevel {
    /// The highest answer of the controllers; 0 before the first.
    told: AtomicU32,
    heard: Notify,
    own_group: Box<dyn Fn() -> u32 + Send + Sync>,
    ctrlers: ctrler_client::Client,
}

impl fmt::Debug for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterLevel").field(&self.get()).finish()
    }
}

impl ClusterLevel {
    /// `own_group` returns the level of the group that this process is a member of, or else 0.
    pub fn new(
        ctrlers: ctrler_client::Client,
        own_group: impl Fn() -> u32 + Send + Sync + 'static,
    ) -> ClusterLevel {
        ClusterLevel {
            told: AtomicU32::new(0),
            heard: Notify::new(),
            own_group: Box::new(own_group),
            ctrlers,
        }
    }

    /// A level that the cluster has reached. No group is ahead of it, so a server's own group
    /// counts too: its state is known while the controllers are down.
    pub fn get(&self) -> u32 {
        let known = self.told.load(Relaxed).max((self.own_group)());
        known.max(LOWEST_SERVED)
    }

    /// Whether the cluster is known to have a level, or the controllers confirm that in time.
    pub(crate) async fn has_reached(&self, level: u32, deadline: Duration) -> bool {
        self.get() >= level || self.ask(deadline).await.is_some_and(|told| told >= level)
    }

    /// Waits until the controllers have answered, or no higher level is left to hear of.
    pub async fn until_known(&self) {
        while let heard = self.heard.notified()
            && self.told.load(Relaxed) == 0
        {
            heard.await;
        }
    }

    /// Whether the controllers confirm in time that the cluster is still below a level.
    pub async fn is_still_below(&self, level: u32, deadline: Duration) -> bool {
        self.get() < level && self.ask(deadline).await.is_some_and(|told| told < level)
    }

    /// Asks the controllers until the cluster has the `highest` level of this program.
    pub async fn follow(&self, highest: u32) -> Infallible {
        while self.get() < highest {
            self.ask(4 * POLL).await;
            sleep(POLL).await;
        }
        self.learn(highest);
        std::future::pending().await
    }

    async fn ask(&self, deadline: Duration) -> Option<u32> {
        let level = self.ctrlers.level(deadline).await.ok()??;
        self.learn(level);
        Some(level)
    }

    fn learn(&self, level: u32) {
        self.told.fetch_max(level, Relaxed);
        self.heard.notify_waiters();
    }
}
