//! Servers that get another build, and the operator who finishes the upgrade.

use super::{Nemesis, Running};
use crate::campaign::fault::{Down, Fault};
use crate::sim::upgrades::PREVIOUS;
use kv_admin::upgrade::UpgradeError;
use kv_redis::level::NEWEST;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two attempts to finish.
const PAUSE: Duration = Duration::from_millis(500);

impl Nemesis {
    pub(super) async fn upgrade(&self, running: &Running<'_>) {
        match running.fault {
            Fault::Upgrade { how, .. } => self.install(running, *how, NEWEST).await,
            Fault::Downgrade { how, .. } => self.install(running, *how, PREVIOUS).await,
            Fault::Finish => self.finish(running).await,
            other => unreachable!("no step of an upgrade: {other:?}"),
        }
    }

    async fn install(&self, running: &Running<'_>, how: Down, reads: u32) {
        for key in &running.hit {
            self.machines.hold(*key, how).await;
            let is_down = !self.machines.cluster.nodes.is_up(*key);
            if reads == NEWEST || is_down && self.finishing.load(Ordering::Relaxed) == 0 {
                let (group, place) = self.machines.site(*key);
                self.machines.cluster.install(group, place, reads);
                self.works(running, true);
            }
            sleep(running.long).await;
            self.machines.release(*key);
        }
    }

    async fn finish(&self, running: &Running<'_>) {
        let since = world::clock::now();
        loop {
            self.finishing.fetch_add(1, Ordering::Relaxed);
            match self.machines.cluster.finish_upgrade().await {
                Ok(_) => {
                    world::mark!("campaign: an upgrade is finished among faults");
                    return self.works(running, true);
                }
                Err(UpgradeError::Refused { .. }) => {
                    world::mark!("campaign: an upgrade cannot be finished yet");
                    self.finishing.fetch_sub(1, Ordering::Relaxed);
                }
                Err(_) => {}
            }
            if since.elapsed() >= running.long {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}
