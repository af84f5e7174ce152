//! Executes the [cancellations](ctrler::cancel) that an operator has asked the controllers for.

use super::Mover;
use ctrler::cancel::{self, Step};
use ctrler_client::level::LOWEST_SERVED;
use futures_util::future::join_all;
use kv_machine::inspect::inspect;
use kv_machine::plan;
use kv_machine::query::{Page, PendingWork, Query};
use std::collections::BTreeSet;
use std::time::Duration;
use tracing::info;
use world::clock::sleep;

/// How often a leader with unfinished moves asks.
const POLL: Duration = Duration::from_secs(1);
/// Time limit for one request to the controllers.
const CONTROL: Duration = Duration::from_secs(5);

impl Mover {
    /// Never returns.
    pub(crate) async fn follow_cancels(&self) {
        loop {
            sleep(POLL).await;
            if self.replica.is_leader()
                && self.shared.level() >= LOWEST_SERVED
                && self.pending_work().await.is_some_and(|work| !work.settled)
            {
                self.cancel_moves().await;
            }
        }
    }

    /// Proposes what follows from the cancellations, and reports the shards that were kept.
    /// Returns whether nothing was left to do.
    pub(super) async fn cancel_moves(&self) -> bool {
        let Some(PendingWork { config, kept, .. }) = self.pending_work().await else {
            return false;
        };
        let Ok(outcomes) = cancel::read(&self.ctrlers, config, CONTROL).await else {
            return false;
        };
        let is_new = |shard: &_| outcomes.cancels.get(shard).is_some_and(|of| !of.is_kept);
        let shards = BTreeSet::from_iter(kept.into_iter().filter(is_new));
        let is_reported = shards.is_empty();
        if !is_reported {
            info!(group = self.group, config, ?shards, "moves cancelled");
            let step = Step {
                num: config,
                keeper: self.group,
                shards,
                is_kept: true,
            };
            // After an error the next poll repeats it.
            let _ = cancel::take(&self.ctrlers, step, CONTROL).await;
        }
        let page: Option<Page> = inspect(&self.replica, Query::Page).await;
        let Some(page) = page.filter(|page| page.config == config) else {
            return false;
        };
        let is_behind = self.replica.is_catching_up();
        let commands = plan::cancelling(self.group, config, &page.shards, &outcomes, is_behind);
        let acks = join_all(commands.into_iter().map(|command| self.propose(command))).await;
        is_reported && acks.is_empty()
    }

    /// Waits until the controllers know of all shards that this group has kept. It must not settle
    /// or leave their configuration before.
    pub(super) async fn until_kept_are_reported(&self) {
        loop {
            match self.pending_work().await {
                Some(work) if work.kept.is_empty() || self.cancel_moves().await => return,
                _ => sleep(POLL / 10).await,
            }
        }
    }
}
