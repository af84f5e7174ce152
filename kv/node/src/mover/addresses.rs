//! Reports to the controllers where the members of this group are reached. Clients and other groups
//! find the group by that, so every new leader reports it, and after every change of the members.

use super::Mover;
use ctrler_client::ClientError;
use ctrler_client::config::{Group, MembershipIndex};
use std::time::Duration;
use tracing::{debug, warn};
use world::clock::sleep;

/// The addresses are compared with those reported this often.
const POLL: Duration = Duration::from_millis(50);
/// First pause after a failed report. Even a refused one takes an entry in the log of the
/// controllers.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The pause doubles with each failed report, up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Time limit for one report.
const CONTROL: Duration = Duration::from_secs(5);

/// How often a member asks the controllers whether its group has continued without it.
const ERA: Duration = Duration::from_secs(10);

impl Mover {
    /// Ends this member when the controllers know a later era of its group. Its old group may be
    /// complete again, and would serve old data. Runs forever.
    pub async fn follow_era(&self) {
        loop {
            sleep(ERA).await;
            // A follower that hears a leader leaves it to that one.
            if self.replica.leader().0.is_some() && !self.replica.is_leader() {
                continue;
            }
            if let Ok(Some(at)) = self.ctrlers.membership(self.group, CONTROL).await {
                self.replica.continued_in(at.era);
            }
        }
    }

    /// Reports the addresses while this member leads. Runs forever.
    pub async fn report_addresses(&self) {
        // Era and addresses of the last report. (The index rises with the log.)
        let mut reported = None;
        let (mut pause, replica) = (FIRST_PAUSE, self.replica.clone());
        loop {
            sleep(POLL).await;
            let present = self.replica.committed_addresses();
            let Some(((era, index), addresses)) = present.filter(|_| self.replica.is_leader())
            else {
                // Another member may lead, and report something else.
                reported = None;
                continue;
            };
            let present = Some((era, addresses));
            if reported == present {
                replica.changed().await;
                continue;
            }
            let Some(pending_work) = self.pending_work().await else {
                continue;
            };
            // Before its first configuration, the controllers may not know the group.
            let Some(uid) = pending_work.uid.filter(|_| pending_work.config > 0) else {
                continue;
            };
            let servers = present.iter().flat_map(|(_, all)| all.values().cloned());
            let info = Group {
                servers: servers.collect(),
                uid,
            };
            let group = self.group;
            let at = MembershipIndex { era, index };
            match self.ctrlers.addresses(group, info, Some(at), CONTROL).await {
                Ok(()) => {
                    reported = present;
                    pause = FIRST_PAUSE;
                    continue;
                }
                Err(ClientError::Invalid(reason)) => warn!(group, reason, "addresses refused"),
                Err(error) => debug!(group, %error, "addresses not reported"),
            }
            sleep(pause).await;
            pause = (2 * pause).min(LONGEST_PAUSE);
        }
    }
}
