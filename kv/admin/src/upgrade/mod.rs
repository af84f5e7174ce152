//! Finishes an upgrade: checks the builds of all servers, raises the level of the cluster, and
//! waits until the groups have followed. `kvctl upgrade finish`, `kvctl up` and the simulation call
//! it.

mod obstacles;

use crate::survey::{Survey, Surveyor};
use ctrler_client::{Client, ClientError};
use kv_redis::level::NEWEST;
use std::time::Duration;
use world::Boxed;
use world::clock::Retry;

// The controllers keep the level of the cluster, so they must know each that a group does.
const _: () = assert!(ctrler::machine::LEVEL == NEWEST);

/// Pause between two checks of the groups.
const POLL: Duration = Duration::from_millis(100);
/// How long the leader of the controllers may take to learn the build of one that has just started.
const INTRODUCTION: Duration = Duration::from_secs(2);

/// An upgrade that is finished: the controllers and all groups are at level `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finished {
    /// The level at which the cluster was found.
    pub from: u32,
    /// Its level now.
    pub to: u32,
}

/// Why an upgrade is not finished.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// Servers are older, silent or not converted yet. This call has changed nothing.
    #[error("the upgrade to level {to} cannot be finished yet:\n  {}", obstacles.join("\n  "))]
    Refused {
        /// The level that was to be reached.
        to: u32,
        /// A line for each server or group, with its name.
        obstacles: Vec<String>,
        /// A group of level 1 is converting its data, which ends by itself.
        converts: bool,
    },
    /// The cluster is at the new level, and groups have not followed in time. They do so by
    /// themselves.
    #[error("the cluster is at level {to}, and not all groups have followed yet:\n  {}", behind.join("\n  "))]
    Behind {
        /// The level of the cluster.
        to: u32,
        /// A line for each server or group, with its name.
        behind: Vec<String>,
    },
    /// The controllers have not answered, or have refused. After [`ClientError::Unknown`] the level
    /// may have been raised.
    #[error(transparent)]
    Controllers(#[from] ClientError),
}

/// Raises the cluster to the newest level that this program or one of its servers reads, and waits
/// until every group has followed. To repeat it is safe.
///
/// `deadline` limits each request to the controllers, and the wait for the groups.
pub fn finish(ctrlers: &Client, deadline: Duration) -> Boxed<'_, Result<Finished, UpgradeError>> {
    Box::pin(raise_and_wait(ctrlers, deadline))
}

async fn raise_and_wait(ctrlers: &Client, deadline: Duration) -> Result<Finished, UpgradeError> {
    let from = ctrlers.level(deadline).await?.unwrap_or_default();
    let mut survey = take_survey(ctrlers, deadline).await?;
    let to = obstacles::newest(&survey).max(NEWEST);
    let obstacles = match from < to {
        true => obstacles::to_raising(&survey, to),
        // The step is taken. A silent member does not undo it, but an older one holds its group.
        false => obstacles::older_servers(&survey, to),
    };
    if !obstacles.is_empty() {
        let converts = survey.groups.iter().any(|group| group.converts());
        return Err(UpgradeError::Refused {
            to,
            obstacles,
            converts,
        });
    }
    if from < to {
        raise(ctrlers, to, deadline).await?;
    }
    let retry = Retry::every(POLL).within(deadline);
    loop {
        let behind = obstacles::groups_behind(&survey, to);
        if behind.is_empty() {
            return Ok(Finished { from, to });
        }
        if !retry.again().await {
            return Err(UpgradeError::Behind { to, behind });
        }
        // After an error, the result of the last check stands.
        if let Ok(next) = take_survey(ctrlers, deadline).await {
            survey = next;
        }
    }
}

/// Fails unless the controllers have said which groups there are.
async fn take_survey(ctrlers: &Client, deadline: Duration) -> Result<Survey, ClientError> {
    let survey = Surveyor::glance(ctrlers, &ctrlers.seeds(), 0, deadline).await;
    match survey.config_error {
        Some(why) => Err(ClientError::Unavailable(why)),
        None => Ok(survey),
    }
}

/// Raises the level of a cluster whose controllers were all found to read it.
async fn raise(ctrlers: &Client, to: u32, deadline: Duration) -> Result<u32, ClientError> {
    let retry = Retry::every(POLL).within(INTRODUCTION);
    loop {
        match ctrlers.raise_level(to, deadline).await {
            Err(ClientError::Invalid(_)) if retry.again().await => {}
            answer => return answer,
        }
    }
}
