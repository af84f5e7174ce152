//! Turns a server that its group no longer needs into a spare again.
//!
//! The server's directory is set aside, and not deleted: if the group loses its majority next, that
//! directory is the copy to recover from.

use crate::address::{Address, Program};
use crate::children::Children;
use crate::setup::ASK;
use ctrler::autopilot::{self, Mode, Overview};
use ctrler_client::Client;
use raft::identity::{Identity, SPARE};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use world::net::{Hello, Limits, Link};

/// The time between two rounds of upkeep.
pub(crate) const INTERVAL: Duration = Duration::from_secs(3);
/// Directories that were set aside are deleted when all groups have been whole for so long.
const KEPT: Duration = Duration::from_secs(24 * 3600);
/// The rounds in a row for which a server must have waited for an admission that is not planned.
const UNPLANNED_ROUNDS: u32 = 3;

/// What the rounds of upkeep have seen.
#[derive(Default)]
pub(crate) struct Upkeep {
    /// For how long all groups have been whole since a directory was last set aside.
    whole: Duration,
    /// The rounds in a row in which the autopilot had no plan to admit each server.
    unplanned: BTreeMap<Program, u32>,
}

impl Upkeep {
    /// Makes one round. A server that it stops is started again by the supervisor.
    pub(crate) async fn round(
        &mut self,
        children: &mut Children,
        ctrlers: &Client,
        address: &Address,
    ) -> Result<(), String> {
        for program in Program::ALL {
            let identity = children.identity(program).await;
            let Some(identity) = identity.filter(|identity| identity.group != SPARE) else {
                continue;
            };
            let own = address.of(program);
            let is_unneeded = match identity.bootstrapped {
                true => is_removed(&own, &identity).await,
                false => self.is_given_up(program, ctrlers, &own).await,
            };
            if !is_unneeded {
                continue;
            }
            children.stop(program).await?;
            // The server may have been admitted in the meantime.
            let last = children.identity(program).await;
            if last.is_some_and(|last| last.bootstrapped == identity.bootstrapped) {
                world::mark!("supervisor: a directory is set aside");
                children.host.set_aside(program)?;
                self.whole = Duration::ZERO;
                info!(
                    "group {} no longer needs {own}, which becomes a spare",
                    identity.group
                );
            }
        }
        if children.host.has_set_aside()
            && let Ok(overview) = autopilot::overview(ctrlers, 0, ASK).await
        {
            self.whole = match is_whole(&overview) {
                true => self.whole + INTERVAL,
                false => Duration::ZERO,
            };
            if self.whole >= KEPT {
                self.whole = Duration::ZERO;
                if let Err(why) = children.host.delete_set_aside() {
                    warn!("the directories of former members stay: {why}");
                }
            }
        }
        Ok(())
    }

    /// Whether the autopilot has given a spare a group, and has then abandoned its admission.
    async fn is_given_up(&mut self, program: Program, ctrlers: &Client, own: &str) -> bool {
        let overview = autopilot::overview(ctrlers, 0, ASK).await;
        let is_unplanned = overview.is_ok_and(|it| it.copies.iter().all(|copy| copy.1 != own));
        let rounds = self.unplanned.remove(&program).unwrap_or(0) + 1;
        if is_unplanned && rounds < UNPLANNED_ROUNDS {
            self.unplanned.insert(program, rounds);
        }
        is_unplanned && rounds >= UNPLANNED_ROUNDS
    }
}

/// Whether the server with this identity has heard of its committed removal. The word of a leader
/// would not do, because that leader may be deposed.
async fn is_removed(address: &str, identity: &Identity) -> bool {
    let disk = identity.disk;
    let check = move |peer: &Hello| match peer.disk == disk {
        true => Ok(()),
        false => Err("another server is at this machine's address".to_owned()),
    };
    let (limits, hello) = (Limits::default(), Arc::new(Hello::server));
    let link = Link::new(address, limits, hello, Arc::new(check));
    ctrler::report::ask_removal(&link, ASK).await == Some(true)
}

/// Only a running autopilot notices a missing member.
fn is_whole(overview: &Overview) -> bool {
    overview.settings.mode != Mode::Off
        && overview.outlook.missing.is_empty()
        && overview.copies.is_empty()
}
