//! Turns a server that its group no longer needs into a spare again.
//!
//! The server's directory is set aside, and not deleted: if the group loses its majority next, that
//! directory is the copy to recover from.

use crate::address::{Address, Program};
use crate::children::{Children, FIRST_GROUP};
use crate::setup::ASK;
use ctrler::autopilot::{self, Mode, Overview};
use ctrler_client::Client;
use raft::identity::{Identity, SPARE};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use world::clock::{Instant, now};
use world::net::{Hello, Limits, Link};

/// Directories that were set aside are deleted when all groups have been whole for so long.
const KEPT: Duration = Duration::from_secs(24 * 3600);
/// For how long a server must have seemed given up. An overview may be older than its assignment.
const GIVEN_UP: Duration = Duration::from_secs(10);

/// What the rounds of upkeep have seen.
#[derive(Default)]
pub(crate) struct Upkeep {
    /// Since when all groups have been whole, and no directory was set aside.
    whole: Option<Instant>,
    /// Since when each server has seemed given up.
    given_up: BTreeMap<Program, Instant>,
}

impl Upkeep {
    /// Makes one round. A server that it stops is started again by the supervisor.
    pub(crate) async fn round(
        &mut self,
        children: &mut Children,
        ctrlers: &Client,
        address: &Address,
    ) -> Result<(), String> {
        // This request also keeps the client's addresses of the controllers up to date.
        let overview = autopilot::overview(ctrlers, 0, ASK).await.ok();
        for program in Program::ALL {
            let since = self.given_up.remove(&program).unwrap_or_else(now);
            let identity = children.identity(program).await;
            let Some(identity) = identity.filter(|identity| identity.group != SPARE) else {
                continue;
            };
            let own = address.of(program);
            let is_unneeded = match &overview {
                Some(overview) if is_given_up(&own, &identity, overview, ctrlers).await => {
                    self.given_up.insert(program, since);
                    since.elapsed() >= GIVEN_UP
                }
                _ => identity.bootstrapped && is_removed(&own, &identity).await,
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
                self.whole = None;
                let group = identity.group;
                info!("group {group} no longer needs {own}, which becomes a spare");
            }
        }
        // While the controllers do not answer, a group may have lost its majority.
        let are_whole = overview.as_ref().is_some_and(is_whole);
        self.whole = are_whole.then(|| self.whole.unwrap_or_else(now));
        let is_due = self.whole.take_if(|since| since.elapsed() >= KEPT);
        if is_due.is_some()
            && children.host.has_set_aside()
            && let Err(why) = children.host.delete_set_aside()
        {
            warn!("the directories of former members stay: {why}");
        }
        Ok(())
    }
}

/// Whether the autopilot has given a spare a group, and has then abandoned its admission, or that
/// whole group before it joined. Such a server has no client's data.
async fn is_given_up(
    own: &str,
    identity: &Identity,
    overview: &Overview,
    ctrlers: &Client,
) -> bool {
    let group = identity.group;
    let is_planned = overview.copies.iter().any(|(_, address)| address == own);
    match identity.bootstrapped {
        false => !is_planned,
        true if group <= FIRST_GROUP || identity.cluster.is_some() => false,
        true => overview.forming != Some(group) && ctrlers.record(group, ASK).await == Ok(None),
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
