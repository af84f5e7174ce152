//! Turns leader leases on or off, and waits until the members of all groups act on that.

use crate::survey::Surveyor;
use ctrler::leases::{self, LEVEL, Leases};
use ctrler::report::ask_leases;
use ctrler_client::{Client, ClientError};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use world::Boxed;
use world::clock::Retry;
use world::net::{Hello, HelloSource, Limits, Link};

/// Pause between two questions to a member.
const POLL: Duration = Duration::from_millis(100);
/// Time limit for the answer of a member.
const ASK: Duration = Duration::from_secs(2);

/// Whether the controllers have leases on.
pub async fn are_on(ctrlers: &Client, deadline: Duration) -> Result<bool, ClientError> {
    let has_setting = ctrlers.level(deadline).await? >= Some(LEVEL);
    Ok(has_setting && leases::get(ctrlers, deadline).await?.is_on)
}

/// Changes the setting, and returns the names of the members that have not confirmed it. Followers
/// count too, since any of them may lead next. To repeat it is safe.
///
/// `deadline` limits each request to the controllers, and the wait for the members.
pub fn set(
    ctrlers: &Client,
    is_on: bool,
    deadline: Duration,
) -> Boxed<'_, Result<Vec<String>, ClientError>> {
    Box::pin(set_and_wait(ctrlers, is_on, deadline))
}

async fn set_and_wait(
    ctrlers: &Client,
    is_on: bool,
    deadline: Duration,
) -> Result<Vec<String>, ClientError> {
    match ctrlers.level(deadline).await?.unwrap_or_default() {
        LEVEL.. => {}
        _ if !is_on => return Ok(Vec::new()),
        level => {
            return Err(ClientError::Invalid(format!(
                "the cluster has feature level {level}, and leases need {LEVEL}: upgrade all \
                 servers, then run `kvctl upgrade finish`"
            )));
        }
    }
    let new = leases::set(ctrlers, is_on, deadline).await?;
    // A server that is admitted after this survey starts anew, and so reads the new setting.
    let survey = Surveyor::glance(ctrlers, &ctrlers.seeds(), 0, deadline).await;
    if let Some(why) = &survey.config_error {
        return Err(ClientError::Unknown(format!(
            "the controllers have the setting, but have not said which servers must confirm it: \
             {why}"
        )));
    }
    let cluster = ctrlers.finder().cluster();
    let hello: HelloSource = Arc::new(move || Hello {
        cluster,
        ..Hello::operator()
    });
    let mut waits = Vec::new();
    for group in survey.groups.iter().filter(|group| group.id > 0) {
        for server in &group.servers {
            let (address, name) = (&server.address, group.name_of(server));
            let link =
                ctrler_client::group::link(address, group.id, Limits::default(), hello.clone());
            waits.push(async move { (!confirms(&link, new, deadline).await).then_some(name) });
        }
    }
    Ok(join_all(waits).await.into_iter().flatten().collect())
}

/// Whether a member comes to act on a setting, or on a later one that says the same.
async fn confirms(link: &Link, new: Leases, deadline: Duration) -> bool {
    let retry = Retry::every(POLL).within(deadline);
    loop {
        let known = ask_leases(link, ASK).await;
        if known.is_some_and(|known| known.version >= new.version && known.is_on == new.is_on) {
            return true;
        } else if !retry.again().await {
            return false;
        }
    }
}
