//! The cluster's setting for leader leases, and how the members of groups learn it.
//!
//! The controllers store it, and use no leases themselves. A member learns it in its long poll for
//! the users. Each answer is linearizable, and a member polls once at a time. So a member that
//! knows some version never acts on an older one, not even after a restart: it starts with leases
//! off. A member whose poll fails turns them off, because it could not hear an operator do that.

use crate::report::Reporter;
use ctrler_client::users::patch::News;
use ctrler_client::users::wire::HOLD;
use ctrler_client::{Client, ClientError};
use raft::Machine;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tracing::info;
use world::clock::sleep;

pub use ctrler_client::leases::Leases;

/// The channel on which the controllers' leader takes [`Request`]s.
pub const CHANNEL: u8 = 13;
/// The feature level from which a cluster has the setting.
pub const LEVEL: u32 = 6;
/// Time limit of a poll. A member that is cut off from the controllers keeps leases on for so long.
pub const POLL_TIMEOUT: Duration = HOLD.saturating_mul(2);

/// Time between two looks at the level, while it is too low.
const LEVEL_POLL: Duration = Duration::from_millis(500);

/// A call on [`CHANNEL`]. The order of variants is the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the setting.
    Get,
    /// Replaces the setting, if this is its next version.
    Set(Leases),
}

/// Reads the setting of a cluster that has reached [`LEVEL`].
pub async fn get(ctrlers: &Client, deadline: Duration) -> Result<Leases, ClientError> {
    (ctrlers.call_leader(CHANNEL, &Request::Get, false, deadline)).await
}

/// Turns leases on or off at the controllers, and returns the new setting. It has a new version
/// even if it says the same: an earlier request whose outcome is unknown then cannot take effect.
pub async fn set(ctrlers: &Client, is_on: bool, deadline: Duration) -> Result<Leases, ClientError> {
    let version = get(ctrlers, deadline).await?.version + 1;
    let new = Leases { version, is_on };
    let request = Request::Set(new);
    (ctrlers.call_leader::<()>(CHANNEL, &request, true, deadline)).await?;
    Ok(new)
}

/// One long poll of a member: [`Client::follow_users`], which also keeps the member's leases as the
/// setting has them. `level` returns a level that the cluster has reached.
pub async fn follow_with_users<M: Machine>(
    ctrlers: &Client,
    users: Option<u128>,
    reporter: &Reporter<M>,
    level: impl Fn() -> u32,
) -> Result<Option<News>, ClientError> {
    let Some(known) = users else {
        return ctrlers.follow_users(None, POLL_TIMEOUT).await;
    };
    let risen = async {
        while level() < LEVEL {
            sleep(LEVEL_POLL).await;
        }
    };
    tokio::select! {
        biased;
        () = risen => {}
        news = ctrlers.follow_users(users, POLL_TIMEOUT) => return news,
    }
    loop {
        let before = reporter.leases();
        let poll = ctrlers.follow_users_and_leases(known, before, POLL_TIMEOUT);
        match poll.await {
            Ok((news, present)) if present == before => return Ok(news),
            Ok((_, present)) => {
                reporter.set_leases(present);
                info!(on = present.is_on, "leases are set");
            }
            Err(error) => {
                if before.is_on {
                    world::mark!("lease: off, because no controller answers");
                    reporter.set_leases(Leases::default());
                    info!("leases are off until a controller answers");
                }
                return Err(error);
            }
        }
    }
}
