//! The feature levels by which a server makes operations of commands.

use crate::server::service::KvService;
use kv_redis::Op;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::sleep;

/// The pause between two questions to the controllers.
const POLL: Duration = Duration::from_millis(500);

/// The last level that the ports must know of even while their own member is behind.
const LAST_TO_KNOW: u32 = kv_redis::returns::LEVEL;

/// What a server knows at one moment.
#[derive(Clone, Copy)]
pub(super) struct Levels {
    pub(super) group: u32,
    pub(super) cluster: u32,
}

impl Levels {
    /// Whether the cluster is known to be below a level.
    pub(super) fn is_below(self, level: u32) -> bool {
        (1..level).contains(&self.cluster)
    }

    /// All servers must send the messages of a channel through the same shard, or those have no
    /// order. So a message goes by the level of the cluster.
    pub(super) fn correct(self, op: Op) -> Op {
        match op.message() {
            Some(_) => op.corrected(self.cluster),
            None => op.corrected(self.group),
        }
    }
}

/// The level of the cluster, or 0 before the controllers have answered. A group that has not
/// joined, or has an older member, stays below it.
#[derive(Default)]
pub(super) struct ClusterLevel(AtomicU32, Notify);

impl ClusterLevel {
    pub(super) fn beside(&self, group: u32) -> Levels {
        let cluster = self.0.load(Relaxed).max(group);
        Levels { group, cluster }
    }

    pub(super) fn is_known(&self) -> bool {
        self.0.load(Relaxed) > 0
    }

    /// Waits until the controllers have answered, or this member has the last level itself.
    pub(super) async fn until_known(&self) {
        while let told = self.1.notified()
            && !self.is_known()
        {
            told.await;
        }
    }

    /// Asks the controllers until a further rise would change nothing.
    pub(super) async fn follow(
        &self,
        own: &KvService,
        ctrlers: ctrler_client::Client,
    ) -> Infallible {
        let learn = |level| {
            self.0.fetch_max(level, Relaxed);
            self.1.notify_waiters();
        };
        while self.beside(own.wakeup.level()).cluster < LAST_TO_KNOW {
            if let Ok(level) = ctrlers.level(4 * POLL).await {
                learn(level.unwrap_or(1));
            }
            sleep(POLL).await;
        }
        learn(LAST_TO_KNOW);
        std::future::pending().await
    }
}
