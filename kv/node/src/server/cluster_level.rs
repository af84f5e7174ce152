//! The feature level of the cluster, as one server knows it. Its ports make operations of commands
//! by this one value, and its engine chooses routes by it.

use ctrler_client::level::LOWEST_SERVED;
use kv_machine::command::LEVEL;
use kv_machine::wakeup::Wakeup;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::sleep;

/// The pause between two questions to the controllers.
const POLL: Duration = Duration::from_millis(500);

pub(crate) struct ClusterLevel {
    /// The highest answer of the controllers; 0 before the first.
    told: AtomicU32,
    heard: Notify,
    own_group: Arc<Wakeup>,
    ctrlers: ctrler_client::Client,
}

impl ClusterLevel {
    pub(super) fn new(own_group: Arc<Wakeup>, ctrlers: ctrler_client::Client) -> ClusterLevel {
        ClusterLevel {
            told: AtomicU32::new(0),
            heard: Notify::new(),
            own_group,
            ctrlers,
        }
    }

    /// A level that the cluster has reached. No group is ahead of it, so the server's own group
    /// counts too: its state is known while the controllers are down.
    pub(crate) fn get(&self) -> u32 {
        let known = self.told.load(Relaxed).max(self.own_group.level());
        known.max(LOWEST_SERVED)
    }

    /// Waits until the controllers have answered, or no higher level is left to hear of.
    pub(crate) async fn until_known(&self) {
        while let heard = self.heard.notified()
            && self.told.load(Relaxed) == 0
        {
            heard.await;
        }
    }

    /// Whether the controllers confirm in time that the cluster is still below a level.
    pub(super) async fn is_still_below(&self, level: u32, deadline: Duration) -> bool {
        self.get() < level && self.ask(deadline).await.is_some_and(|told| told < level)
    }

    /// Asks the controllers until the cluster has the highest level of this program.
    pub(super) async fn follow(&self) -> Infallible {
        while self.get() < LEVEL {
            self.ask(4 * POLL).await;
            sleep(POLL).await;
        }
        self.learn(LEVEL);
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
